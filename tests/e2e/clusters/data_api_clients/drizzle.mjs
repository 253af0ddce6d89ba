// drizzle-orm on the Data API. Run by test_data_api_clients.py, in an empty database.
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { RDSDataClient } from "@aws-sdk/client-rds-data";
import { and, count, eq, gt, inArray, like, relations, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/aws-data-api/pg";
import { migrate } from "drizzle-orm/aws-data-api/pg/migrator";
import * as pg from "drizzle-orm/pg-core";

const [resourceArn, secretArn, database, mode] = process.argv.slice(2);

const mood = pg.pgEnum("mood", ["glad", "sad"]);
const users = pg.pgTable("users", {
  id: pg.serial().primaryKey(),
  name: pg.text().notNull().unique(),
  key: pg.uuid(),
  active: pg.boolean(),
  balance: pg.numeric({ precision: 10, scale: 2 }),
  score: pg.doublePrecision(),
  profile: pg.jsonb(),
  joined: pg.timestamp({ withTimezone: true }),
  born: pg.date(),
  marks: pg.integer().array(),
  mood: mood(),
});
const posts = pg.pgTable("posts", { id: pg.serial(), author: pg.integer(), title: pg.text() });
const schema = {
  users,
  posts,
  usersRelations: relations(users, ({ many }) => ({ posts: many(posts) })),
  postsRelations: relations(posts, ({ one }) => ({
    user: one(users, { fields: [posts.author], references: [users.id] }),
  })),
};
const db = drizzle(new RDSDataClient({}), { resourceArn, secretArn, database, schema });

const migrations = [
  `create type mood as enum ('glad', 'sad');
   --> statement-breakpoint
   create table users (id serial primary key, name text not null unique, key uuid, active boolean,
     balance numeric(10, 2), score double precision, profile jsonb, joined timestamptz, born date,
     marks integer[], mood mood);`,
  `create table posts (id serial primary key, author integer, title text);
   --> statement-breakpoint
   do $$ begin alter table posts add foreign key (author) references users; end $$;`,
];
mkdirSync("drizzle/meta", { recursive: true });
const entries = migrations.map((text, idx) => {
  writeFileSync(`drizzle/${idx}.sql`, text);
  return { idx, tag: `${idx}`, when: 1700000000000 + idx, breakpoints: true };
});
writeFileSync("drizzle/meta/_journal.json", JSON.stringify({ entries }));
await migrate(db, { migrationsFolder: "drizzle" });
await migrate(db, { migrationsFolder: "drizzle" }); // finds nothing to do

const ada = {
  name: "Ada :1 'L'",
  key: "11111111-2222-3333-4444-555555555555",
  active: true,
  balance: "12.50",
  score: 0.5,
  profile: { tags: ["a b", null] },
  joined: new Date("2026-04-01T10:20:30.123Z"),
  born: "1815-12-10",
  marks: [1, null, 3],
  mood: null,
};
assert.deepEqual(await db.insert(users).values(ada).returning(), [{ id: 1, ...ada }]);
await db.insert(users).values([{ name: "Bob" }, { name: "Cy" }]);
await db.insert(posts).values({ author: 1, title: "Notes" });

const names = async (where) =>
  (await db.select().from(users).where(where).orderBy(users.id)).map((user) => user.name);
assert.deepEqual(await names(and(eq(users.key, ada.key), gt(users.joined, new Date(0)))), [ada.name]);
assert.deepEqual(await names(inArray(users.id, [2, 3])), ["Bob", "Cy"]);
assert.deepEqual(await names(like(users.name, "B%")), ["Bob"]);
assert.deepEqual(
  await db.select({ id: users.id }).from(users).orderBy(users.id).limit(1).offset(1),
  [{ id: 2 }],
);
assert.deepEqual(
  await db.query.users.findFirst({
    where: eq(users.id, 1),
    columns: { id: true },
    with: { posts: { columns: { title: true }, limit: 5 } },
  }),
  { id: 1, posts: [{ title: "Notes" }] },
);
const raw = await db.execute(sql`select marks[1:2] as slice, marks[${3}] as third,
  marks[${2}:${3}] as rest, int8range(${1}, ${5}) as span from users where id = ${1}`);
assert.deepEqual(raw.rows, [{ slice: [1, null], third: 3, rest: [null, 3], span: "[1,5)" }]);

await db
  .insert(users)
  .values({ name: "Bob" })
  .onConflictDoUpdate({ target: users.name, set: { score: 2 } });
const byScore = db.select().from(users).where(eq(users.score, sql.placeholder("score"))).prepare();
assert.equal((await byScore.execute({ score: 2 }))[0].name, "Bob");

// drizzle sends an enum's value as a plain string, which AWS types as text.
const setMood = async () => db.update(users).set({ mood: "glad" }).where(eq(users.id, 1));
if (mode === "strict") {
  await assert.rejects(setMood, ({ cause }) => /expression is of type text/.test(cause.message));
} else {
  assert.equal((await setMood()).numberOfRecordsUpdated, 1);
}

await db.transaction(
  async (tx) => {
    await tx.delete(users).where(eq(users.name, "Cy"));
    await assert.rejects(tx.transaction((inner) => inner.insert(users).values({ name: "Bob" })));
    await tx.insert(users).values({ name: "Di" });
  },
  { isolationLevel: "serializable" },
);
// The program swallows the error. CommitTransaction then rolls back and answers "Rollback Complete"
// with status 200, which drizzle does not read.
await db.transaction(async (tx) => {
  await tx.insert(users).values({ name: "Lost" });
  await assert.rejects(async () => tx.insert(users).values({ name: "Bob" }));
});
assert.deepEqual(await names(), [ada.name, "Bob", "Di"]);
assert.deepEqual(await db.select({ n: count() }).from(posts), [{ n: 1 }]);
