// kysely-data-api on the Data API. Run by test_data_api_clients.py, in an empty database.
import assert from "node:assert/strict";
import { RDSData } from "@aws-sdk/client-rds-data";
import { Kysely, Migrator, sql } from "kysely";
import { DataApiDialect } from "kysely-data-api";

const [resourceArn, secretArn, database] = process.argv.slice(2);
const driver = { client: new RDSData({}), resourceArn, secretArn, database };
const db = new Kysely({ dialect: new DataApiDialect({ mode: "postgres", driver }) });

const migrations = {
  "1-pets": {
    up: (db) =>
      db.schema
        .createTable("pets")
        .addColumn("id", "serial", (column) => column.primaryKey())
        .addColumn("name", "varchar(20)", (column) => column.notNull().unique())
        .addColumn("seen", "timestamptz")
        .addColumn("photo", "bytea")
        .addColumn("about", "jsonb")
        .execute(),
  },
  "2-weight": {
    up: (db) => db.schema.alterTable("pets").addColumn("weight", "float8").execute(),
    down: (db) => db.schema.alterTable("pets").dropColumn("weight").execute(),
  },
};
const migrator = new Migrator({ db, provider: { getMigrations: async () => migrations } });
for (const [step, count] of [["migrateToLatest", 2], ["migrateDown", 1], ["migrateToLatest", 1]]) {
  const { error, results } = await migrator[step]();
  assert.ifError(error);
  assert.equal(results.length, count);
}
const [table] = await db.introspection.getTables();
assert.deepEqual([table.name, table.columns.length], ["pets", 6]);

const rex = { name: "Rex", seen: new Date("2026-04-01T10:20:30.123Z"), weight: 7.5 };
const about = { typeHint: "JSON", value: { stringValue: '{"legs": 4}' } };
assert.deepEqual(
  await db
    .insertInto("pets")
    .values({ ...rex, about, photo: Buffer.from([0, 255]) })
    .returningAll()
    .execute(),
  [{ id: 1, ...rex, about: { legs: 4 }, photo: new Uint8Array([0, 255]) }],
);
await db.insertInto("pets").values([{ name: "Tom", seen: null }, { name: "Kit" }]).execute();
const updated = await db.updateTable("pets").set({ weight: 3 }).where("id", ">", 1).executeTakeFirst();
assert.equal(updated.numUpdatedRows, 2n);

const pets = db.selectFrom("pets").select("name").orderBy("id");
assert.deepEqual(await pets.where("name", "in", ["Tom", "Kit"]).limit(1).offset(1).execute(), [
  { name: "Kit" },
]);
const raw = await sql`select (array[${4}, null, ${6}])[1:2] as slice`.execute(db);
assert.deepEqual(raw.rows, [{ slice: [4, null] }]);

await db.transaction().execute((tx) => tx.deleteFrom("pets").where("name", "=", "Kit").execute());
await assert.rejects(
  db.transaction().execute(async (tx) => {
    await tx.insertInto("pets").values({ name: "Lost" }).execute();
    await tx.insertInto("pets").values({ name: "Rex" }).execute();
  }),
  /23505/,
);
assert.deepEqual(await pets.execute(), [{ name: "Rex" }, { name: "Tom" }]);
