// Writes the types of the HTTP API to `generated/openapi.d.ts`, from the OpenAPI document of the binary at ORCH_BIN.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import openapiTS, { astToString } from "openapi-typescript";

/** @import {OpenAPI3} from "openapi-typescript" */

/**
 * The schema of an object, as far as this script changes it.
 * @typedef {object} ObjectSchema
 * @property {Record<string, {type?: string | string[], anyOf?: {type?: string}[]}>} [properties]
 * @property {string[]} [required]
 */

/** @typedef {Record<string, ObjectSchema & {"x-always-in-responses"?: string[]}>} Schemas */

const REPOSITORY = fileURLToPath(new URL("../..", import.meta.url));
const GENERATED = fileURLToPath(new URL("generated", import.meta.url));
const AGENT_TIMEOUT_MS = 120_000;

/** A server without a client needs no root, and this server has no peer to contact. Port 0 is any free port. */
const AGENT_CONFIG = `
bind_addr = "127.0.0.1"
log_level = "ERROR"
ports {
  http = 0
  rpc  = 0
}
server {
  enabled          = true
  bootstrap_expect = 1
}
`;

/**
 * An empty value is sent as `null` or left out, so the document allows that for these fields. They are never empty,
 * or are sent as `[]`.
 * @type {Record<string, string[]>}
 */
const NEVER_EMPTY = {
  Allocation: ["ID", "Name", "Namespace", "JobID", "Job", "TaskGroup", "NodeID", "CreateTime"],
  AnalysisState: ["Steps"],
  App: ["Jobs", "Services", "Warnings", "Data", "DataLosses"],
  AppChange: ["Warnings", "DataLosses"],
  AuditPage: ["Rows", "Searched", "WithoutLog", "Silent"],
  AutopilotHealth: ["Servers"],
  Curves: ["CPU", "MemoryMB", "Restarts", "Requests", "Errors", "MedianMs", "P95Ms"],
  Deployment: ["TaskGroups"],
  Evaluation: ["ID", "Namespace", "JobID", "Priority", "TriggeredBy", "CreateIndex", "CreateTime"],
  GitSource: ["DataLosses", "Jobs", "Services", "Warnings"],
  GroupCurves: ["Versions"],
  HostVolumeWriteResponse: ["Volume"],
  Job: ["TaskGroups"],
  JobPlanResponse: ["Annotations"],
  JobScaleStatus: ["TaskGroups"],
  JobVersionsResponse: ["Versions"],
  OneTimeTokenExchangeResponse: ["Token"],
  ServiceDiff: ["Notes"],
  ServiceRoute: ["URLs"],
  SourceDiff: ["Jobs", "Services"],
  SourceJobDiff: ["Notes"],
  SourceSettings: ["Policies"],
  Stats: ["Groups", "Changes", "Missing"],
  Task: ["Resources"],
  TaskGroup: ["Tasks"],
  VariablePolicy: ["Capabilities"],
};

function findBinary() {
  const { ORCH_BIN, CARGO_TARGET_DIR, INIT_CWD = "." } = process.env;
  // npm runs scripts in this directory. `INIT_CWD` is where the user called it.
  const target = CARGO_TARGET_DIR ? resolve(INIT_CWD, CARGO_TARGET_DIR) : join(REPOSITORY, "target");
  const binary = ORCH_BIN ? resolve(INIT_CWD, ORCH_BIN) : join(target, "debug/orch");
  if (existsSync(binary)) return binary;
  console.error(
    `The types of the API come from ${binary}, which does not exist. Run \`cargo build\`, or set ORCH_BIN.`,
  );
  process.exit(1);
}

/**
 * Reads the address of the HTTP API from the banner of a starting agent.
 * @param {import("node:stream").Readable} output
 */
async function httpAddress(output) {
  const lines = [];
  for await (const line of createInterface(output)) {
    const address = /^\s*HTTP: (\S+)$/.exec(line)?.[1];
    if (address) return address;
    lines.push(line);
  }
  throw new Error(`The agent ended without the address of its API:\n${lines.join("\n")}`);
}

/**
 * Starts a temporary server, and reads its OpenAPI document.
 * @param {string} binary
 * @returns {Promise<OpenAPI3 & {components: {schemas: Schemas}}>}
 */
async function readDocument(binary) {
  const directory = mkdtempSync(join(tmpdir(), "orch-ui-types-"));
  writeFileSync(join(directory, "agent.hcl"), AGENT_CONFIG);
  const agent = spawn(binary, ["agent", `-config=${directory}/agent.hcl`, `-data-dir=${directory}/data`], {
    // The user's variables, such as a join token, must not configure this agent.
    env: {},
    stdio: ["ignore", "pipe", "inherit"],
    timeout: AGENT_TIMEOUT_MS,
    killSignal: "SIGKILL",
  });
  const exited = once(agent, "exit");
  try {
    const response = await fetch(`${await httpAddress(agent.stdout)}/v1/openapi.json`);
    assert(response.ok, `GET /v1/openapi.json has status ${response.status}`);
    return await response.json();
  } finally {
    agent.kill("SIGKILL");
    await exited.finally(() => rmSync(directory, { recursive: true }));
  }
}

/**
 * Narrows the schemas, which also describe requests, to what responses hold.
 * @param {Schemas} schemas
 */
function narrowToResponses(schemas) {
  for (const schema of Object.values(schemas)) schema.required ??= schema["x-always-in-responses"];
  for (const [name, fields] of Object.entries(NEVER_EMPTY)) {
    const { properties, required } = schemas[name] ?? {};
    for (const field of fields) {
      const property = properties?.[field];
      assert(property, `The API has no field ${name}.${field}`);
      if (!required?.includes(field)) required?.push(field);
      if (Array.isArray(property.type)) property.type = property.type.filter((type) => type !== "null");
      property.anyOf &&= property.anyOf.filter((choice) => choice.type !== "null");
    }
  }
}

const document = await readDocument(findBinary());
narrowToResponses(document.components.schemas);
const types = await openapiTS(document, { rootTypes: true, rootTypesNoSchemaPrefix: true, rootTypesKeepCasing: true });
mkdirSync(GENERATED, { recursive: true });
writeFileSync(join(GENERATED, "openapi.d.ts"), astToString(types));
