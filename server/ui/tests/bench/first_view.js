// Time until the list of jobs is visible. With ORCH_PEERS, also in Nomad's web UI.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { agent, api, browse, env, eventually } from "../harness.js";
import { browserOf, figure, percentile } from "./shared.js";

/** @import {Page} from "playwright-core" */

const ROUNDS = 5;

/**
 * Milliseconds from the start of the navigation until a job is in the list: without cached files, then with them.
 * @param {Page} first Only for its browser.
 * @param {string} origin
 * @param {number} latency
 */
async function visit(first, origin, latency) {
  const page = await browserOf(first).newPage();
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  await session.send("Network.emulateNetworkConditions", {
    offline: false,
    latency,
    downloadThroughput: -1,
    uploadThroughput: -1,
  });
  const times = [];
  while (times.length < 2) {
    await page.goto("about:blank");
    await page.goto(`${origin}/ui/jobs`, { waitUntil: "commit" });
    const shown = await page.waitForFunction(
      () => document.querySelector("tbody a[href*='/jobs/job-']") && performance.now(),
    );
    times.push(Number(await shown.jsonValue()));
    await page.waitForLoadState();
  }
  await page.close();
  return times;
}

/** A server of Nomad with the same jobs. It has no nodes, so its page has less to show. */
async function startNomad() {
  const [ip, dir] = [env("PEER_IP"), mkdtempSync(join(tmpdir(), "nomad-"))];
  const advertised = ["http", "rpc", "serf"].map((port) => `${port} = "${ip}"`).join("\n");
  const client = `client {\n options = { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }\n}`;
  const consul = `consul {\n address = "${ip}:8500"\n auto_advertise = false\n server_auto_join = false\n}`;
  writeFileSync(
    join(dir, "agent.hcl"),
    `disable_update_check = true\nadvertise {\n${advertised}\n}\n${client}\n${consul}\n`,
  );
  const flags = ["-server", "-bootstrap-expect=1", `-bind=${ip}`, `-data-dir=${dir}`, `-config=${dir}/agent.hcl`];
  const process = spawn(join(env("ORCH_PEERS"), "nomad"), ["agent", ...flags], { stdio: "ignore" });
  const origin = `http://${ip}:4646`;
  await eventually("Nomad answers", () =>
    fetch(`${origin}/v1/jobs`).then(
      (answer) => answer.ok,
      () => false,
    ),
  );
  for (const { ID } of await api("/jobs")) {
    const answer = await fetch(`${origin}/v1/jobs`, {
      method: "PUT",
      body: JSON.stringify({ Job: await api(`/job/${ID}`) }),
    });
    if (!answer.ok) throw new Error(await answer.text());
  }
  return { origin, stop: () => (process.kill("SIGKILL"), once(process, "exit")) };
}

/** Serves a page that is nothing but one such link: its time is the browser's own. */
async function startBarePage() {
  const html = "<!doctype html><table><tbody><tr><td><a href='/ui/jobs/job-0'>job-0</a></table>";
  const server = createServer((_, response) => response.writeHead(200, { "Content-Type": "text/html" }).end(html));
  await once(server.listen(0, env("PEER_IP")).unref(), "listening");
  return `http://${env("PEER_IP")}:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
}

browse("first view", async (page) => {
  const nomad = process.env.ORCH_PEERS ? await startNomad() : null;
  const cases = [
    { name: "orch", origin: agent, latency: 0, target: "≤ 400 / 200 ms" },
    { name: "a page of one link", origin: await startBarePage(), latency: 0, target: "none" },
    ...(nomad ? [{ name: "Nomad", origin: nomad.origin, latency: 0, target: "≥ 3 × orch" }] : []),
    { name: "orch, 80 ms away", origin: agent, latency: 80, target: "≤ 1000 / 500 ms" },
  ].map((it) => ({ ...it, times: /** @type {number[][]} */ ([]) }));
  try {
    for (let round = 0; round < ROUNDS; round++)
      for (const it of cases) it.times.push(await visit(page, it.origin, it.latency));
  } finally {
    await nomad?.stop();
  }
  for (const { name, times, target } of cases) {
    const medians = [0, 1].map((at) =>
      Math.round(
        percentile(
          times.map((it) => it[at] ?? NaN),
          50,
        ),
      ),
    );
    figure(`jobs visible, first / later visit: ${name}`, `${medians.join(" / ")} ms`, target);
  }
});
