// An alarm on DatabaseConnections calls this program; Performance Insights and the exported log
// show its slow statement. Usage: node monitoring.mjs CLUSTER DBI_RESOURCE_ID, with DATABASE_URL.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

import { CloudWatch, ResourceNotFound } from "@aws-sdk/client-cloudwatch";
import { CloudWatchLogs } from "@aws-sdk/client-cloudwatch-logs";
import { PI } from "@aws-sdk/client-pi";
import { SNS } from "@aws-sdk/client-sns";
import pg from "pg";
import MessageValidator from "sns-validator";

const [cluster, resourceId] = process.argv.slice(2);
const [cloudwatch, logs, pi, sns] = [new CloudWatch(), new CloudWatchLogs(), new PI(), new SNS()];

async function until(condition) {
  while (!(await condition())) await setTimeout(250);
}

// AWS's validator takes certificates only over HTTPS, and a local service has no TLS.
const validator = new MessageValidator(/^127\.0\.0\.1:\d+$/);
const validate = promisify(validator.validate.bind(validator));
https.get = (url, callback) => http.get(url.replace("https:", "http:"), callback);

const states = [];
const server = http.createServer(async (request, response) => {
  const message = await json(request);
  await validate({ ...message, SigningCertURL: message.SigningCertURL.replace("http:", "https:") });
  if (message.Type === "SubscriptionConfirmation") assert.ok((await fetch(message.SubscribeURL)).ok);
  else states.push(JSON.parse(message.Message).NewStateValue);
  response.end();
});
await once(server.listen(0, "127.0.0.1"), "listening");

const { TopicArn } = await sns.createTopic({ Name: "javascript" });
const Endpoint = `http://127.0.0.1:${server.address().port}/`;
await sns.subscribe({ TopicArn, Protocol: "http", Endpoint });
await until(
  async () => (await sns.getTopicAttributes({ TopicArn })).Attributes.SubscriptionsConfirmed === "1",
);

const AlarmName = "javascript";
await cloudwatch.putMetricAlarm({
  AlarmName,
  Namespace: "AWS/RDS",
  MetricName: "DatabaseConnections",
  Dimensions: [{ Name: "DBClusterIdentifier", Value: cluster }],
  Statistic: "Maximum",
  Period: 10,
  EvaluationPeriods: 1,
  ComparisonOperator: "GreaterThanOrEqualToThreshold",
  Threshold: 10,
  AlarmActions: [TopicArn],
  OKActions: [TopicArn],
});

const clients = Array.from({ length: 10 }, () => new pg.Client(process.env.DATABASE_URL));
await Promise.all(clients.map((client) => client.connect()));
const StartTime = new Date();
await clients[0].query("do $$ begin raise warning 'from JavaScript'; end $$");
await clients[0].query("select pg_sleep(5)");
await until(() => states.at(-1) === "ALARM");
await Promise.all(clients.map((client) => client.end()));
await until(() => states.at(-1) === "OK");
assert.deepEqual(states.slice(states.indexOf("ALARM")), ["ALARM", "OK"]);

const [alarm] = (await cloudwatch.describeAlarms({ AlarmNames: [AlarmName] })).MetricAlarms;
assert.equal(alarm.StateValue, "OK");
assert.ok(alarm.StateUpdatedTimestamp > StartTime);

const { Keys } = await pi.describeDimensionKeys({
  ServiceType: "RDS",
  Identifier: resourceId,
  Metric: "db.load.avg",
  GroupBy: { Group: "db.sql_tokenized" },
  StartTime,
  EndTime: new Date(),
  PeriodInSeconds: 1,
});
assert.match(Keys[0].Dimensions["db.sql_tokenized.statement"], /pg_sleep/);

const logGroupName = `/aws/rds/cluster/${cluster}/postgresql`;
const { events } = await logs.filterLogEvents({ logGroupName, filterPattern: '"from JavaScript"' });
assert.match(events[0].message, /WARNING/);

await cloudwatch.deleteAlarms({ AlarmNames: [AlarmName] });
await assert.rejects(
  cloudwatch.setAlarmState({ AlarmName, StateValue: "OK", StateReason: "deleted" }),
  ResourceNotFound,
);
await sns.deleteTopic({ TopicArn });
server.close();
