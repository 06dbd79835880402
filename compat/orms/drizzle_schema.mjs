import { relations, sql } from "drizzle-orm";
import * as pg from "drizzle-orm/pg-core";

export const mood = pg.pgEnum("mood", ["sad", "glad"]);
export const people = pg.pgTable("people", {
  id: pg.serial().primaryKey(),
  mail: pg.varchar({ length: 80 }).notNull().unique(),
  mood: mood().default("glad"),
  key: pg.uuid().defaultRandom(),
  data: pg.jsonb(),
  made: pg.timestamp({ precision: 3 }).defaultNow(),
}, (t) => [pg.index("by_made").on(t.made.desc())]);
export const orders = pg.pgTable("orders", {
  id: pg.integer().primaryKey().generatedAlwaysAsIdentity(),
  person: pg.integer().references(() => people.id, { onDelete: "cascade" }),
  price: pg.numeric({ precision: 8, scale: 2 }).default("1"),
}, (t) => [pg.check("positive", sql`${t.price} > 0`)]);
export const ofPeople = relations(people, ({ many }) => ({ orders: many(orders) }));
export const ofOrders = relations(orders, ({ one }) => ({ buyer: one(people, { fields: [orders.person], references: [people.id] }) }));
