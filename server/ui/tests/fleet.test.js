// The page of the fleet, the stages of a deployment and holds, on a server with the nodes c1 and c2. NODE is the process ID of c2.
import assert from "node:assert/strict";
import { api, browse, env, eventually, inspect, navigate, orch, pollOften, runJob } from "./harness.js";

/** @import {Locator, Page} from "playwright-core" */

/** A value of the label `ring` that would be an element if it were taken for HTML. */
const RING = "<b>test</b>";

/** @param {string} minHealthyTime A long one keeps the rollout in its first stage. */
const job = (minHealthyTime) => `job "sensor" {
  type = "system"
  update {
    stage_label       = "ring"
    stages            = ["${RING}"]
    max_parallel      = "50%"
    min_healthy_time  = "${minHealthyTime}"
    healthy_deadline  = "20m"
    progress_deadline = "30m"
  }
  group "main" {
    task "read" {
      driver = "mock_driver"
      config { run_for = "1h" }
      env { SETTLE = "${minHealthyTime}" }
    }
  }
}`;

/** @type {(page: Page, name: string) => Locator} */
const table = (page, name) => page.getByRole("table", { name, exact: true });

/** @type {(table: Locator, ...cells: (string | number)[]) => Promise<unknown>} Waits for a row that begins with these cells. */
const hasRow = (table, ...cells) =>
  eventually(`a row begins with ${cells.join(", ")}`, async () => {
    const rows = await table
      .locator("tbody tr")
      .evaluateAll((all) => all.map((row) => [...row.children].map((cell) => cell.textContent?.trim())));
    return rows.some((row) => cells.every((cell, index) => row[index] === String(cell)));
  });

/** @type {{ID: string, Name: string}[]} */
const nodes = await api("/nodes");
const first = nodes.find((it) => it.Name === "c1") ?? assert.fail("there is no node c1");
await api(`/client/metadata?node_id=${first.ID}`, { body: { Meta: { ring: RING } } });
await eventually("the server knows the label", async () => (await api(`/node/${first.ID}`)).Meta?.ring);

browse("the fleet counts nodes by the label and in the pool that the address names", async (page) => {
  await page.goto("");
  await navigate(page, "Fleet");
  await hasRow(table(page, "Nodes by pool"), "default", 2, 0);
  await page.getByText("not known yet").waitFor();

  await page.getByRole("combobox", { name: "Label" }).selectOption("ring");
  await page.getByRole("combobox", { name: "Pool" }).selectOption("default");
  await page.waitForURL("fleet?label=ring&pool=default");
  await page.reload();
  await hasRow(table(page, "Nodes by value"), RING, 1, 0);
  await hasRow(table(page, "Nodes by value"), "no such label", 1, 0);

  await table(page, "Nodes with the most traffic").getByRole("link", { name: "c1" }).click();
  await page.waitForURL(`clients/${first.ID}`);
  await page.goto("fleet?pool=absent");
  await page.getByText("No nodes in the pool absent").waitFor();
});

browse("the fleet and the job show the stages of a rollout", async (page) => {
  await runJob(job("10ms"));
  await eventually(
    "the first version is deployed",
    async () => (await api("/job/sensor/deployment"))?.Status === "successful",
  );
  await runJob(job("10m"));
  /** @param {Locator} stages Its numbers are done, failed, away, updating and waiting. */
  const isInFirstStage = async (stages) => {
    await hasRow(stages, RING, "", 0, 0, 0, 1, 0);
    await hasRow(stages, "all other nodes", "", 0, 0, 0, 0, 1);
  };
  await page.goto("fleet?label=ring");
  await isInFirstStage(table(page, "Stages of main in sensor@default"));
  await page.getByText("1 on version 1, 1 on version 0").waitFor();
  await inspect(page, "fleet");

  await page.getByRole("link", { name: "sensor" }).click();
  await isInFirstStage(table(page, "Stages of main"));
  await inspect(page, "job-stages");
});

browse("a hold shows its reason and its latest end until it is released", async (page) => {
  /** @type {(it: {ClientStatus: string, JobVersion: number}) => boolean} */
  const isUpdated = (it) => it.ClientStatus === "running" && it.JobVersion === 1;
  const { ID } = await eventually("the new version runs", async () =>
    (await api("/job/sensor/allocations")).find(isUpdated),
  );
  await orch(["alloc", "hold", "-reason=<i>milling</i>", "-for=150m", ID]);
  await page.goto("jobs/sensor/allocations");
  await page
    .getByRole("row")
    .filter({ has: page.getByText("hold", { exact: true }) })
    .getByRole("link", { name: ID.slice(0, 8), exact: true })
    .click();
  const notice = page.locator(".notice", { hasText: "Task read holds off restarts and updates" });
  await notice.getByText("<i>milling</i>").waitFor();
  await notice.getByText("in 2 h").waitFor();
  await inspect(page, "hold");
  await orch(["alloc", "hold", "-release", ID]);
  await notice.waitFor({ state: "detached" });
});

browse("the open page counts a lost node as away", async (page) => {
  await pollOften(page);
  await page.goto("fleet");
  await hasRow(table(page, "Nodes by pool"), "default", 2, 0);
  process.kill(Number(env("NODE")), "SIGKILL");
  await hasRow(table(page, "Nodes by pool"), "default", 1, 1);
  await hasRow(table(page, "Stages of main in sensor@default"), "all other nodes", "", 0, 0, 1, 0, 0);
});

browse("the fleet names servers that do not answer", async (page) => {
  await page.route("**/v1/orch/fleet*", async (route) =>
    route.fulfill({ json: { ...(await api("/orch/fleet")), SilentServers: ["s2", "s3"] } }),
  );
  await page.goto("fleet");
  await page.getByText("2 servers do not answer: s2, s3").waitFor();
});
