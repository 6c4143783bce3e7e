// Prints the figures of the web UI; `tests/benches/ui.rs` starts its cluster. With ORCH_PEERS, also those of Nomad's.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { agent, api, browse, env, eventually, inspect } from "./harness.js";

/** @import {Page} from "playwright-core" */

const ROUNDS = 5;

/** @type {(name: string, measured: string, target?: string) => void} */
const figure = (name, measured, target = "none") => console.log(`${name.padEnd(60)} ${measured.padEnd(24)} target ${target}`);
/** @param {number[]} times */
const median = (times) => Math.round(times.toSorted((a, b) => a - b)[times.length >> 1] ?? NaN);

await eventually("all allocations run", async () => (await api("/orch/overview?nodes=false")).Jobs.healthy === 50);

/**
 * Milliseconds from the start of the navigation until a job is in the list: without cached files, then with them.
 * @param {Page} first Only for its browser.
 * @param {string} origin
 * @param {number} latency
 */
async function visit(first, origin, latency) {
  const page = await /** @type {import("playwright-core").Browser} */ (first.context().browser()).newPage();
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  await session.send("Network.emulateNetworkConditions", { offline: false, latency, downloadThroughput: -1, uploadThroughput: -1 });
  const times = [];
  while (times.length < 2) {
    await page.goto("about:blank");
    await page.goto(`${origin}/ui/jobs`, { waitUntil: "commit" });
    const shown = await page.waitForFunction(() => document.querySelector("tbody a[href*='/jobs/job-']") && performance.now());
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
  writeFileSync(join(dir, "agent.hcl"), `disable_update_check = true\nadvertise {\n${advertised}\n}\n${client}\n${consul}\n`);
  const flags = ["-server", "-bootstrap-expect=1", `-bind=${ip}`, `-data-dir=${dir}`, `-config=${dir}/agent.hcl`];
  const process = spawn(join(env("ORCH_PEERS"), "nomad"), ["agent", ...flags], { stdio: "ignore" });
  const origin = `http://${ip}:4646`;
  await eventually("Nomad answers", () => fetch(`${origin}/v1/jobs`).then((answer) => answer.ok, () => false));
  for (const { ID } of await api("/jobs")) {
    const answer = await fetch(`${origin}/v1/jobs`, { method: "PUT", body: JSON.stringify({ Job: await api(`/job/${ID}`) }) });
    if (!answer.ok) throw new Error(await answer.text());
  }
  return { origin, stop: () => (process.kill("SIGKILL"), once(process, "exit")) };
}

browse("sizes", async (page) => {
  await page.goto("jobs");
  await page.locator("tbody tr").first().waitFor();
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map((it) => it.name).filter((it) => it.endsWith(".js")));
  const assets = loaded[0]?.replace(/(\/assets\/\w+\/).*/, "$1");
  const own = readdirSync(new URL("../web", import.meta.url), { recursive: true, encoding: "utf8" }).filter((it) => /^(?!lib).*\.js$/.test(it));
  /** @param {string[]} addresses */
  const size = async (addresses) => {
    const lengths = await Promise.all(addresses.map(async (it) => Number((await fetch(it)).headers.get("content-length"))));
    return `${Math.round(lengths.reduce((sum, length) => sum + length) / 1000)} KB`;
  };
  figure("JavaScript of the list of jobs, gzipped", await size([...new Set(loaded)]), "≤ 40 KB");
  figure("JavaScript of all own pages, gzipped", await size(own.map((it) => assets + it)), "≤ 120 KB");
});

browse("first view", async (page) => {
  const nomad = process.env.ORCH_PEERS ? await startNomad() : null;
  const cases = [
    { name: "orch", origin: agent, latency: 0, target: "≤ 400 / 200 ms" },
    ...(nomad ? [{ name: "Nomad", origin: nomad.origin, latency: 0, target: "≥ 3 × orch" }] : []),
    { name: "orch, 80 ms away", origin: agent, latency: 80, target: "≤ 1000 / 500 ms" },
  ].map((it) => ({ ...it, times: /** @type {number[][]} */ ([]) }));
  try {
    for (let round = 0; round < ROUNDS; round++) for (const it of cases) it.times.push(await visit(page, it.origin, it.latency));
  } finally {
    await nomad?.stop();
  }
  for (const { name, times, target } of cases) {
    figure(`jobs visible, first / later visit: ${name}`, `${[0, 1].map((at) => median(times.map((it) => it[at] ?? NaN))).join(" / ")} ms`, target);
  }
});

browse("changes", async (page) => {
  await page.goto("jobs?sort=name");
  await page.locator("tbody tr").first().waitFor();
  const times = [];
  for (let count = 201; count <= 200 + 2 * ROUNDS; count++) {
    // Changes come at most once a second, and this measures one in a quiet cluster.
    await page.waitForTimeout(2500);
    const shown = page.waitForFunction((text) => document.querySelector("tbody tr")?.textContent?.includes(text) && Date.now(), `/ ${count}`);
    const begun = Date.now();
    await api("/job/job-0/scale", { body: { Count: count, Target: { Group: "main" } } });
    times.push(Number(await (await shown).jsonValue()) - begun);
  }
  figure("from a change until it is in the list, median / longest", `${median(times)} / ${Math.max(...times)} ms`, "≤ 300 / 1500 ms");
});

browse("pages with 10,000 allocations", async (page) => {
  for (const path of ["topology", "jobs", "jobs/job-1@default", "jobs/job-1@default/allocations", "clients", "evaluations"]) {
    await page.goto(path);
    await page.locator("main .card").first().waitFor();
    await page.locator(".loading").first().waitFor({ state: "detached" });
    await inspect(page, `large-${path.replace(/\W+/g, "-")}`);
  }
});
