// Kills the writer, and prints the instance on which each client's next write succeeds.
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { AwsMySQLClient } from "aws-advanced-nodejs-wrapper/mysql";
import mysql from "mysql2/promise";

const login = JSON.parse(process.env.LOGIN);
const clients = { mysql2: mysql.createPool(login) };
for (const plugins of ["failover", "failover2"]) {
  const options = { plugins, clusterId: plugins, clusterInstanceHostPattern: "?" };
  clients[plugins] = new AwsMySQLClient({ ...login, ...options, failoverTimeoutMs: 60_000 });
  await clients[plugins].connect();
}

async function write(client) {
  await client.query({ sql: "insert into sales values (default)" });
  const [[{ id }]] = await client.query({ sql: "select @@aurora_server_id as id" });
  return id;
}

async function follow([name, client]) {
  for (;;) {
    try {
      const writer = await write(client);
      if (writer !== former) return [name, writer];
    } catch (error) {
      if (error.constructor.name === "FailoverFailedError") throw error;
      await sleep(100);
    }
  }
}

const [former] = await Promise.all(Object.values(clients).map(write));
const [boreal, ...options] = JSON.parse(process.env.KILL);
// They write all the while, so that they notice the loss before the control plane does.
execFile(boreal, [...options, former]);
const found = Object.fromEntries(await Promise.all(Object.entries(clients).map(follow)));
console.log(JSON.stringify(found));
process.exit(0);
