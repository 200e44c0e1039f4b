// Reads [[event name, payload], ...] from standard input and prints a list of schema violations for each.
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";
import Ajv from "ajv";
import addFormats from "ajv-formats";

const require = createRequire(import.meta.url);
const ajv = addFormats(new Ajv({ strict: false, allErrors: true }));
ajv.addSchema(require("@octokit/webhooks-schemas"), "octokit");
ajv.addSchema(require("@octokit/openapi-webhooks/generated/api.github.com.json"), "openapi");

function violations([name, payload]) {
  const pointers = { octokit: `/definitions/${name}$event`, openapi: `/components/schemas/webhook-${name}` };
  return Object.entries(pointers).flatMap(([schema, pointer]) => {
    const validate = ajv.getSchema(`${schema}#${pointer}`);
    if (validate(payload)) return [];
    return validate.errors.map(({ instancePath, message, params }) =>
      `${schema} ${name}: ${instancePath} ${message} ${params.additionalProperty ?? ""}`.trim(),
    );
  });
}

console.log(JSON.stringify((await json(process.stdin)).map(violations)));
