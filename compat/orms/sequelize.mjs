// Sequelize makes a schema, alters it with rows in it, and reads and writes through its models.
import assert from "node:assert/strict";
import { DataTypes as T, Op, Sequelize, UniqueConstraintError } from "sequelize";

const db = new Sequelize(process.env.DATABASE_URL, { logging: false });
const Person = db.define("Person", {
  mail: { type: T.STRING(80), unique: true, allowNull: false },
  mood: { type: T.ENUM("sad", "glad"), defaultValue: "glad" },
  tags: T.ARRAY(T.TEXT),
  data: T.JSONB,
  stay: T.RANGE(T.INTEGER),
}, { indexes: [{ fields: ["data"], using: "gin" }] });
const Order = db.define("Order", { price: T.DECIMAL(8, 2) }, { paranoid: true });
Person.hasMany(Order, { onDelete: "CASCADE" });

await db.sync({ force: true });
await Person.create({ mail: "a", tags: ["x"], data: { n: { m: 1 } }, stay: [1, 5], Orders: [{ price: 1.5 }, { price: 2 }] }, { include: Order });
await db.sync({ alter: true });
const where = { "data.n.m": 1, tags: { [Op.contains]: ["x"] }, stay: { [Op.contains]: 2 } };
assert.equal((await Person.findOne({ where, include: Order })).Orders.length, 2);
await assert.rejects(Person.create({ mail: "a" }), UniqueConstraintError);
assert.equal((await Person.upsert({ mail: "a", mood: "sad" }))[0].id, 1);
await db.transaction((transaction) => Order.increment("price", { where: {}, transaction }));
assert.equal(await Order.sum("price"), 5.5);
const schema = db.getQueryInterface();
assert.deepEqual((await schema.describeTable("People")).mood.special, ["sad", "glad"]);
assert.equal((await schema.getForeignKeyReferencesForTable("Orders"))[0].referencedTableName, "People");
assert.equal((await Person.findOrCreate({ where: { mail: "b" } }))[1], true);
await db.drop({});
assert.deepEqual(await schema.showAllTables(), []);
await db.close();
