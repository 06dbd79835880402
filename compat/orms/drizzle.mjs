// drizzle-kit generates a migration, drizzle applies it, and a push must find no change. Then relational queries.
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { drizzle } from "drizzle-orm/node-postgres";
import { migrate } from "drizzle-orm/node-postgres/migrator";
import * as schema from "./drizzle_schema.mjs";

const kit = (command) => execSync(`node_modules/.bin/drizzle-kit ${command} --dialect postgresql --schema drizzle_schema.mjs`).toString();
const db = drizzle(process.env.DATABASE_URL, { schema });
kit("generate");
await migrate(db, { migrationsFolder: "drizzle" });
assert.match(kit("push --verbose --url $DATABASE_URL"), /No changes detected/);
await db.transaction(async (tx) => {
  const [{ id }] = await tx.insert(schema.people).values({ mail: "a", data: { n: 1 } }).returning();
  await tx.transaction((inner) => inner.insert(schema.orders).values([{ person: id }, { person: id, price: "2.5" }]));
});
await db.insert(schema.people).values({ mail: "a" }).onConflictDoUpdate({ target: schema.people.mail, set: { mood: "sad" } });
const { orders } = await db.query.people.findFirst({ with: { orders: { with: { buyer: true }, orderBy: schema.orders.id } } });
assert.deepEqual(orders.map((o) => [+o.price, o.buyer.mood]), [[1, "sad"], [2.5, "sad"]]);
await db.$client.end();
