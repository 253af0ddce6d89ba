// The resolvers of schema.graphql, and a client that subscribes, mutates and queries.
const { randomUUID } = require("node:crypto");
const { on, once } = require("node:events");
const WebSocket = require("ws");
const { serve } = require("./simulator");

const rows = (index) => `
  #if($ctx.error) $util.error($ctx.error.message) #end
  #set($results = $util.parseJson($util.rds.toJsonString($ctx.result)))
  $util.toJson($results${index})`;

const resolvers = [
  {
    typeName: "Query",
    fieldName: "notes",
    requestMappingTemplate: `{
      "version": "2018-05-29",
      "statements": ["select id, text from notes order by id"]
    }`,
    responseMappingTemplate: rows("[0]"),
  },
  {
    typeName: "Mutation",
    fieldName: "addNote",
    requestMappingTemplate: `{
      "version": "2018-05-29",
      "statements": ["insert into notes (text) values (:text) returning id, text"],
      "variableMap": {":text": $util.toJson($ctx.args.text)}
    }`,
    responseMappingTemplate: rows("[0][0]"),
  },
];

const headers = { "x-api-key": randomUUID(), "content-type": "application/json" };

async function post(host, query) {
  const body = JSON.stringify({ query });
  const response = await fetch(`http://${host}/graphql`, { method: "POST", headers, body });
  const { data, errors } = await response.json();
  if (errors) throw new Error(JSON.stringify(errors));
  return JSON.stringify(data);
}

// Speaks AppSync's real-time protocol. Returns a function that waits for the next event.
async function subscribe(host, query) {
  const header = encodeURIComponent(btoa(JSON.stringify(headers)));
  const socket = new WebSocket(`ws://${host}/graphql/realtime?header=${header}`, "graphql-ws");
  const messages = on(socket, "message", { signal: AbortSignal.timeout(120_000) });
  socket.on("close", (code) => socket.emit("error", new Error(`closed with code ${code}`)));
  async function next(type) {
    const message = JSON.parse((await messages.next()).value[0]);
    if (message.type === "ka") return next(type);
    if (message.type !== type) throw new Error(JSON.stringify(message));
    return JSON.stringify(message.payload?.data);
  }
  await once(socket, "open");
  socket.send(JSON.stringify({ type: "connection_init" }));
  await next("connection_ack");
  const payload = { data: JSON.stringify({ query }), extensions: { authorization: headers } };
  socket.send(JSON.stringify({ type: "start", id: randomUUID(), payload }));
  await next("start_ack");
  return () => next("data");
}

async function main() {
  const host = await serve(headers["x-api-key"], resolvers);
  const nextNote = await subscribe(host, "subscription { noteAdded { id text } }");
  console.log(await post(host, `mutation { addNote(text: "it's stored") { id text } }`));
  console.log(await nextNote());
  console.log(await post(host, "{ notes { id text } }"));
}

main().then(() => process.exit());
