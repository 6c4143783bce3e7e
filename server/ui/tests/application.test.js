// An application's address, charts and last deployment; mending a cause with a button; notifiers.
import assert from "node:assert/strict";
import { api, browse, eventually, inspect, navigate, orch, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */

/** @type {(name: string, group: string, task: string) => string} */
const spec = (name, group, task) => `job "${name}" {
  update { min_healthy_time = "10ms" }
  group "web" {
    ${group}
    task "app" {
      driver = "mock_driver"
      config { run_for = "1h" }
      ${task}
    }
  }
}`;

/** @type {(page: Page, name: string) => Promise<void>} */
const confirm = (page, name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

browse("a job's page has its address, what its last deployment has changed, and its past", async (page) => {
  const routed = `network {\n port "http" {}\n}
    service {\n port = "http"\n tags = ["traefik.http.routers.notes.rule=Host(\`notes.localhost\`)"]\n}`;
  await runJob(spec("notes", routed, ""));
  await runJob(spec("notes", routed, 'env { COLOUR = "green" }'));
  // A node measures every 30 seconds, and this is about the drawing.
  const stats = await api("/orch/job/notes/stats");
  const curve = stats.Total.CPU.map(() => 42);
  const Missing = [{ ID: "1", Name: "<b>far</b>", Reason: "is down" }];
  const json = { ...stats, Total: { ...stats.Total, CPU: curve, Requests: curve }, Missing };
  await page.route("**/job/notes/stats?*", (route) => route.fulfill({ json }));
  await page.goto("jobs/notes");
  const link = page.getByRole("link", { name: "http://notes.localhost:8081" });
  assert.equal(await link.getAttribute("href"), "http://notes.localhost:8081/");
  await page.getByText("v1: env COLOUR").waitFor();
  await page.getByRole("figure", { name: "CPU" }).getByText("42 MHz").waitFor();
  await page.getByText("Node <b>far</b> is down.").waitFor();
  await inspect(page, "application");
  await Promise.all([page.waitForRequest(/stats.*since=7d/), page.getByRole("button", { name: "7d" }).click()]);
});

browse("a missing variable is created from the overview", async (page) => {
  const template = `template {\n destination = "local/x"\n data = "{{ nomadVar \\"nomad/jobs/mailer\\" }}"\n}`;
  await runJob(spec("mailer", "", template));
  await page.goto("");
  await page.getByText("Variable missing").waitFor();
  await page.getByRole("link", { name: "Create the variable" }).click();
  assert.equal(await page.getByRole("textbox", { name: "Path" }).inputValue(), "nomad/jobs/mailer");
});

browse("memory is raised from the page of a job that was killed for it", async (page) => {
  await runJob(spec("hungry", "", "resources { memory = 32 }"));
  const { ID } = await eventually("it has an allocation", async () => (await api("/job/hungry/allocations"))[0]);
  // The mock driver has no limit on memory.
  const Cause = { Allocation: ID, Task: "app", Text: "OOM killed", MemoryLimitMB: 32 };
  const json = { ...(await api("/orch/job/hungry/why")), Health: "failing", Title: "Out of memory", Cause };
  await page.route("**/job/hungry/why?*", (route) => route.fulfill({ json }));
  await page.goto("jobs/hungry");
  await page.getByRole("button", { name: "Raise memory to 48 MiB" }).click();
  await confirm(page, "Raise");
  await eventually(
    "the job has more memory",
    async () => (await api("/job/hungry")).TaskGroups[0].Tasks[0].Resources.MemoryMB === 48,
  );
  await page.goto("jobs/hungry/definition?isEditing=true");
  await page.getByText("The job differs from its text").waitFor();
  await page.getByText("MemoryMB: 48 → 32").waitFor();
  await inspect(page, "job-differs");
});

browse("a notifier is added, muted and deleted, and its URL is not shown", async (page) => {
  await page.goto("");
  await navigate(page, "Notifiers");
  await page.getByRole("button", { name: "Add a notifier" }).first().click();
  await page.getByRole("dialog").getByLabel("Name", { exact: true }).fill("team");
  await page.getByRole("dialog").getByLabel("URL").fill("http://127.0.0.1:9/s3cret");
  await confirm(page, "Add");
  await page.getByRole("button", { name: "Mute team" }).click();
  await confirm(page, "Mute");
  await page.getByRole("button", { name: "Unmute team" }).waitFor();
  assert.match(await orch(["notify", "list"]), /muted until/);
  assert(!(await page.content()).includes("s3cret"));
  await inspect(page, "notifiers");
  await page.getByRole("button", { name: "Delete team" }).click();
  await confirm(page, "Delete");
  await eventually("it is deleted", async () => (await api("/orch/notifiers")).length === 0);
});
