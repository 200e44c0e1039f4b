// Verifies webhooks with the Standard Webhooks library. Usage: WEBHOOK_SECRET=whsec_... node verify.js PORT

import { createServer } from "node:http";
import { Webhook } from "standardwebhooks";

const BODY_BYTES_MAX = 5 * 1024 * 1024;
const webhook = new Webhook(process.env.WEBHOOK_SECRET);

// Returns the status of the response.
function receive(body, headers) {
  try {
    webhook.verify(body, headers);
  } catch {
    return 401;
  }
  // A real receiver stores the id and queues the work here.
  console.log("verified", headers["webhook-id"]);
  return 202;
}

createServer((request, response) => {
  const length = request.headers["content-length"];
  if (length === undefined || Number(length) > BODY_BYTES_MAX) {
    response.writeHead(413).end();
    return;
  }
  const chunks = [];
  request.on("data", (chunk) => chunks.push(chunk));
  request.on("end", () => response.writeHead(receive(Buffer.concat(chunks), request.headers)).end());
}).listen(Number(process.argv[2]), "127.0.0.1");
