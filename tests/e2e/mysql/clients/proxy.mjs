// Prints what mysql2 gets at $DSN from prepared statements, LOAD DATA and a cancellation.
import { Readable } from "node:stream";
import mysql from "mysql2/promise";

const options = { uri: process.env.DSN, multipleStatements: true };
const [first, second] = await Promise.all([0, 1].map(() => mysql.createConnection(options)));
const found = [];

await first.query({
  sql: "load data local infile 'rows' into table items (label)",
  infileStreamFactory: () => Readable.from([Buffer.from("a\nb\n".repeat(5000))]),
});
const counts = [1, 2, 3].map((n) => second.query("select count(*), ? from items; select 2", [n]));
found.push((await Promise.all(counts)).map(([rows]) => rows));
await second.query("truncate items");
for (let n = 0; n < 5; n++) found.push((await first.execute("select ? + 1, ?", [n, "ü"]))[0]);

const cancelling = setInterval(() => second.query(`kill query ${first.threadId}`), 100);
found.push((await first.query("select sleep(1000) as interrupted"))[0]);
clearInterval(cancelling);

await Promise.all([first.end(), second.end()]);
console.log(JSON.stringify(found));
