// AWS's AppSync simulator, with the relational data source that it lacks.
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { AmplifyAppSyncSimulator, addDataLoader } = require("@aws-amplify/amplify-appsync-simulator");
const { RDSData } = require("@aws-sdk/client-rds-data");

const dataApi = new RDSData({ endpoint: process.env.AWS_ENDPOINT_URL });

function field(value) {
  if (value === null) return { isNull: true };
  if (typeof value === "boolean") return { booleanValue: value };
  if (typeof value === "string") return { stringValue: value };
  if (typeof value !== "number") throw new Error("variableMap takes no lists or objects");
  return Number.isInteger(value) ? { longValue: value } : { doubleValue: value };
}

class RelationalDatabase {
  async load({ statements, variableMap = {} }) {
    const sqlStatementResults = [];
    for (const sql of statements) {
      const result = await dataApi.executeStatement({
        resourceArn: process.env.CLUSTER_ARN,
        secretArn: process.env.SECRET_ARN,
        sql,
        parameters: Object.entries(variableMap).map(([name, value]) => ({
          name: name.replace(/^:/, ""),
          value: field(value),
        })),
        includeResultMetadata: true,
      });
      sqlStatementResults.push(result);
    }
    return JSON.stringify({ sqlStatementResults });
  }
}
addDataLoader("RELATIONAL_DATABASE", RelationalDatabase);

// Serves schema.graphql with these VTL resolvers, and returns HOST:PORT.
exports.serve = async function serve(apiKey, resolvers) {
  const simulator = new AmplifyAppSyncSimulator();
  simulator.init({
    appSync: {
      name: "notes",
      apiKey,
      defaultAuthenticationType: { authenticationType: "API_KEY" },
      additionalAuthenticationProviders: [],
    },
    schema: { content: readFileSync(`${__dirname}/schema.graphql`, "utf8") },
    dataSources: [{ name: "aurora", type: "RELATIONAL_DATABASE" }],
    resolvers: resolvers.map((each) => ({ kind: "UNIT", dataSourceName: "aurora", ...each })),
  });
  // Its own start() would listen on every interface.
  const { _httpServer: http, _realTimeSubscriptionServer: subscriptions } = simulator._server;
  await subscriptions.start();
  await once(http.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${http.address().port}`;
};
