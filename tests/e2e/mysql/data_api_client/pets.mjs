// data-api-client on Aurora MySQL. The endpoint and the keys are those of `boreal aws-env`.
import assert from "node:assert/strict";
import dataApiClient from "data-api-client";

const [resourceArn, secretArn] = process.argv.slice(2);
const data = dataApiClient({
  resourceArn,
  secretArn,
  database: "boreal",
  engine: "mysql",
  options: { endpoint: process.env.AWS_ENDPOINT_URL },
});
const insert = "insert into pets (name, born, tame) values (:name, :born, :tame)";
const pet = (name) => ({ name, born: new Date("2020-02-03T04:05:06Z"), tame: true });

await data.query(
  "create table pets (id int auto_increment primary key, name varchar(9) unique, born datetime, tame bool)",
);
assert.equal((await data.query(insert, pet("Rex"))).insertId, 1);
const { records } = await data.query("select ::column, born, tame from pets where id = :id", {
  column: "name",
  id: 1,
});
assert.deepEqual(records, [pet("Rex")]);

const batch = await data.query(insert, [[pet("Tom")], [pet("Max")]]);
assert.deepEqual(batch.updateResults, [{ insertId: 2 }, { insertId: 3 }]);

await data
  .transaction()
  .query(insert, pet("Kit"))
  .query((last) => ["delete from pets where id = :id - 1", { id: last.insertId }])
  .commit();
await assert.rejects(
  data.transaction().query(insert, pet("Bob")).query(insert, pet("Rex")).commit(),
  /Duplicate entry/,
);
