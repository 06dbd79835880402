// With an adapter Prisma uses the engine in its own package, and downloads none.
import { PrismaPg } from "@prisma/adapter-pg";
import pg from "pg";

// The adapter does not know "char" and name, whichever server sends them: they pass as text.
const { addFields } = pg.Result.prototype;
pg.Result.prototype.addFields = function (fields) {
  for (const field of fields) field.dataTypeID = { 18: 25, 19: 25, 1003: 1009 }[field.dataTypeID] ?? field.dataTypeID;
  addFields.call(this, fields);
};

export default { experimental: { adapter: true }, adapter: async () => new PrismaPg({ connectionString: process.env.DATABASE_URL, idleTimeoutMillis: 500 }) };
