// An ordinary CDK application: a serverless cluster that pauses, and two functions.
const cdk = require("aws-cdk-lib");
const ec2 = require("aws-cdk-lib/aws-ec2");
const lambda = require("aws-cdk-lib/aws-lambda");
const rds = require("aws-cdk-lib/aws-rds");

const stack = new cdk.Stack(new cdk.App(), "Shop");
const withReader = stack.node.tryGetContext("reader") === "yes";

const cluster = new rds.DatabaseCluster(stack, "Database", {
  clusterIdentifier: "shop",
  vpc: new ec2.Vpc(stack, "Network", { maxAzs: 2 }),
  engine: rds.DatabaseClusterEngine.auroraPostgres({
    version: rds.AuroraPostgresEngineVersion.of("17.5", "17", {
      serverlessV2AutoPauseSupported: true,
    }),
  }),
  writer: rds.ClusterInstance.serverlessV2("writer"),
  readers: withReader ? [rds.ClusterInstance.serverlessV2("reader")] : [],
  serverlessV2MinCapacity: 0,
  serverlessV2MaxCapacity: withReader ? 4 : 2,
  parameters: { work_mem: withReader ? "16384" : "8192" },
  defaultDatabaseName: "shop",
  enableDataApi: true,
});

function queryFunction(functionName) {
  return new lambda.Function(stack, functionName, {
    functionName,
    runtime: lambda.Runtime.PYTHON_3_14,
    code: lambda.Code.fromAsset("function"),
    handler: "index.handler",
    timeout: cdk.Duration.minutes(1),
    environment: { CLUSTER_ARN: cluster.clusterArn, SECRET_ARN: cluster.secret.secretArn },
  });
}

cluster.grantDataApiAccess(queryFunction("granted"));
queryFunction("ungranted");
new cdk.CfnOutput(stack, "Endpoint", { value: cluster.clusterEndpoint.socketAddress });
