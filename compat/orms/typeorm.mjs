// TypeORM synchronizes two versions of a model. After each it must find nothing left to change.
import assert from "node:assert/strict";
import { DataSource, EntitySchema, ILike } from "typeorm";

const model = (later) => [
  {
    name: "person",
    columns: {
      id: { type: "uuid", primary: true, generated: "uuid" },
      mail: { type: "varchar", length: 80, unique: true, nullable: later, comment: "where to write" },
      mood: { type: "enum", enum: later ? ["sad", "calm", "glad"] : ["sad", "glad"], default: "glad" },
      tags: { type: "text", array: true, default: "{}" },
      data: { type: "jsonb", default: {} },
      made: { type: "timestamptz", createDate: true },
      ...(later && { visits: { type: "bigint", default: 0 } }),
    },
    relations: { orders: { type: "one-to-many", target: "order", inverseSide: "person", cascade: true } },
    indices: [{ columns: ["made"], where: "mail <> ''" }],
  },
  {
    name: "order",
    columns: { id: { type: "int", primary: true, generated: true }, price: { type: "numeric", precision: 8, scale: 2, default: 1 } },
    relations: { person: { type: "many-to-one", target: "person", onDelete: "CASCADE" } },
    checks: [{ expression: "price > 0" }],
  },
].map((entity) => new EntitySchema(entity));

for (const later of [false, true]) {
  const db = await new DataSource({ type: "postgres", url: process.env.DATABASE_URL, entities: model(later), synchronize: true }).initialize();
  assert.deepEqual((await db.driver.createSchemaBuilder().log()).upQueries, []);
  const people = db.getRepository("person");
  await people.save({ mail: `m${later}`, orders: [{ price: 2 }, {}] });
  await people.upsert({ mail: "mfalse", mood: "sad" }, ["mail"]);
  const [[first], count] = await people.findAndCount({ where: { mail: ILike("M%") }, relations: ["orders"], order: { mail: "ASC" }, take: 1 });
  assert.deepEqual([first.mood, first.orders.length, count], ["sad", 2, 1 + later]);
  if (later) await db.dropDatabase();
  await db.destroy();
}
