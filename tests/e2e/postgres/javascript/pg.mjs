// Prints what node-postgres gets at $DSN from prepared statements, COPY and a cancellation.
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import pg from "pg";
import copy from "pg-copy-streams";

const options = { connectionString: process.env.DSN };
const clients = [new pg.Client(options), new pg.Client(options)];
await Promise.all(clients.map((each) => each.connect()));
const [first, second] = clients;
const found = [];

const lines = Array.from({ length: 5000 }, (_, n) => `${n}\tlabel ${n}\n`);
await pipeline(Readable.from(lines), first.query(copy.from("copy items from stdin")));
for (let n = 0; n < 20; n++) {
  // One name, and another statement in each client.
  const queries = clients.map((each, at) =>
    each.query({ name: "s", text: `select ${at}, label from items where n = $1`, values: [n] }),
  );
  found.push((await Promise.all(queries)).map((each) => each.rows));
}
found.push(await text(second.query(copy.to("copy (select * from items order by n) to stdout"))));
await first.query("truncate items");

const sleep = new pg.Query("select pg_sleep(1000)");
const cancelling = setInterval(() => new pg.Client(options).cancel(first, sleep), 100);
found.push(await new Promise((resolve) => first.query(sleep).on("error", (e) => resolve(e.code))));
clearInterval(cancelling);

await Promise.all(clients.map((each) => each.end()));
console.log(JSON.stringify(found));
