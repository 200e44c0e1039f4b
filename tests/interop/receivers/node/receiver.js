// Serves @octokit/webhooks and github-webhook-handler. test_parsers.py describes the output.
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { Webhooks, createNodeMiddleware } from "@octokit/webhooks";
import createHandler from "github-webhook-handler";

const { PORT: port, SECRET: secret, EVENTS: events } = process.env;
const octokit = new Webhooks({ secret });
const handler = createHandler({ path: "/handler", secret });
handler.on("error", console.error);

function record(event, payload, ...fields) {
  appendFileSync(events, `${event} ${payload.repository.full_name} ${fields.join(" ")}\n`);
}

for (const emitter of [octokit, handler]) {
  emitter.on("push", ({ payload }) => record("push", payload, payload.ref, payload.after, payload.head_commit?.id));
  for (const event of ["create", "delete"]) {
    emitter.on(event, ({ payload }) => record(event, payload, payload.ref_type, payload.ref));
  }
}

const middleware = createNodeMiddleware(octokit, { path: "/octokit" });
createServer((request, response) => {
  const notFound = () => response.headersSent || response.writeHead(404).end();
  middleware(request, response, () => handler(request, response, notFound));
}).listen(Number(port), "127.0.0.1");
