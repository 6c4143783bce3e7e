// The memory that serving the web UI adds to a fresh server without jobs.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { browse, env, eventually } from "../harness.js";
import { downloadAll, figure, open } from "./shared.js";

/** Time for the agent to finish its work, and for its allocator to return freed memory. */
const SETTLE_MS = 3000;

/** @param {number | undefined} pid */
async function mebibytes(pid) {
  await sleep(SETTLE_MS);
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  const field = (/** @type {string} */ name) => Number(new RegExp(`^${name}: +(\\d+) kB`, "m").exec(text)?.[1]) / 1024;
  return { RSS: field("Rss"), anonymous: field("Anonymous") };
}

browse("memory of the agent", async (page) => {
  const directory = mkdtempSync(join(tmpdir(), "orch-"));
  writeFileSync(join(directory, "open.hcl"), "acl { enabled = false }");
  const flags = [
    `-config=${join(directory, "open.hcl")}`,
    "-server",
    "-bootstrap-expect=1",
    `-bind=${env("PEER_IP")}`,
    `-data-dir=${join(directory, "data")}`,
  ];
  const server = spawn(env("ORCH_BIN"), ["agent", ...flags], { stdio: "ignore" });
  const exited = once(server, "exit");
  const origin = `http://${env("PEER_IP")}:4646`;
  try {
    await eventually("the agent answers", () =>
      fetch(`${origin}/v1/jobs`).then(
        (answer) => answer.ok,
        () => false,
      ),
    );
    const before = await mebibytes(server.pid);
    for (const path of ["topology", "jobs", "clients", "servers"]) await open(page, `${origin}/ui/${path}`);
    await downloadAll(page);
    await page.close();
    const after = await mebibytes(server.pid);
    for (const kind of /** @type {const} */ (["RSS", "anonymous"])) {
      const measured = `${before[kind].toFixed(1)} / ${after[kind].toFixed(1)} MiB`;
      figure(`memory of a server before / after serving all files: ${kind}`, measured, "≤ +1 MiB");
    }
  } finally {
    server.kill("SIGKILL");
    await exited;
  }
});
