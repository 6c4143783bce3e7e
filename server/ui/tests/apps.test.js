// Applications: on the first page, in their list, and the revisions of one.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { api, browse, eventually, inspect, navigate, orch, runJob } from "./harness.js";

/** @import {Locator, Page} from "playwright-core" */

const PACK = fileURLToPath(new URL("../../../examples/pack", import.meta.url));
/** The name of a pack deployment from a registry can have `/`, `:` and `@`. */
const NAME = "shop/notes:prod@eu <b>?";
const ROUTE = `/app/${encodeURIComponent(NAME)}?kind=pack`;
const ADDRESS = `applications/pack/${encodeURIComponent(NAME)}@default`;

/** @type {(id: string, group: string, task?: string) => string} */
const spec = (id, group, task = "") => `job "${id}" {
  update { min_healthy_time = "10ms" }
  group "main" {
    ${group}
    task "app" {
      driver = "mock_driver"
      config { run_for = "1h" }
      ${task}
    }
  }
}`;

/** @type {(Subject: string, volume: string, colour: string) => Promise<unknown>} Submits a revision of `NAME`. */
async function submit(Subject, volume, colour) {
  // The mock driver refuses the mount, which does not matter here: revisions are judged by their text.
  const JobHCL = spec(
    "notes",
    `volume "data" {\n type = "host"\n source = "${volume}"\n}`,
    `volume_mount {\n volume = "data"\n destination = "/data"\n}\n env { COLOUR = "${colour}" }`,
  );
  const Job = await api("/jobs/parse", { body: { JobHCL } });
  await api(ROUTE, { body: { Subject, Jobs: [{ Job }], Confirm: true } });
  return eventually("the revision is written", async () => !(await api(ROUTE)).Pending);
}

/** @type {(page: Page, name: string) => Locator} */
const row = (page, name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
/** @type {(page: Page, name: string) => Locator} */
const section = (page, name) => page.getByRole("region", { name, exact: true });
/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole("button", { name, exact: true }).last().click();
const currentRevision = async () => (await api(ROUTE)).Revision.Number;

browse("the first page shows applications and problems, and a plain job leads to its own page", async (page) => {
  await page.goto("");
  await page.getByRole("link", { name: "Run a first job" }).waitFor();
  await orch(["pack", "run", "-detach", "-name", "prod", PACK]);
  await runJob(spec("reports", "", "resources { memory = 4000000 }"));
  await section(page, "What needs you").getByRole("link", { name: "reports", exact: true }).waitFor();
  await row(page, "pack:prod").filter({ hasText: "1 of 1" }).getByText("pack run").waitFor();
  await inspect(page, "overview-applications");
  await section(page, "Applications").getByRole("link", { name: "reports" }).click();
  await page.waitForURL("**/jobs/reports@default");
});

browse("the pages of a pack deployment and of its job link to each other", async (page) => {
  await page.goto("jobs/hello");
  await page.getByRole("link", { name: "pack:prod" }).click();
  await page.getByText("pack deployment in default").waitFor();
  await section(page, "Jobs").getByRole("link", { name: "hello" }).click();
  await page.waitForURL("**/jobs/hello@default");
});

browse("the list has pages and a filter, and the first page links to it", async (page) => {
  const Job = await api("/jobs/parse", { body: { JobHCL: spec("idle", "count = 0") } });
  const ids = Array.from({ length: 50 }, (_, number) => `idle-${number}`);
  for (const ID of ids) await api("/jobs", { body: { Job: { ...Job, ID, Name: ID } } });
  await page.goto("");
  await section(page, "Applications").getByRole("link", { name: "Show all" }).click();
  await press(page, "Next");
  await row(page, "reports").waitFor();
  await inspect(page, "applications");
  await page.getByRole("searchbox", { name: "Filter applications" }).fill("PACK healthy");
  await row(page, "reports").waitFor({ state: "detached" });
  await row(page, "pack:prod").waitFor();
  for (const id of ids) await api(`/job/${id}?purge=true`, { method: "DELETE" });
});

browse("an application shows its data and revisions as text, and is reverted", async (page) => {
  for (const name of ["old", "new"]) {
    const input = `type = "host"
      name = "${name}"
      plugin_id = "mkdir"
      capability {
        access_mode     = "single-node-writer"
        attachment_mode = "file-system"
      }`;
    await orch(["volume", "create", "-"], { input });
  }
  await submit("<i>first</i>", "old", "red");
  await submit("second", "old", "green");
  await page.goto("");
  await navigate(page, "Applications");
  await page.getByRole("link", { name: NAME }).click();
  await page.getByRole("heading", { name: NAME, level: 1 }).waitFor();
  await section(page, "Data")
    .getByRole("row", { name: /notes.*\/data.*host volume.*old/ })
    .waitFor();
  await section(page, "Revisions").getByText("<i>first</i>").waitFor();
  assert.equal(await page.getByRole("button", { name: "Revert to revision 2" }).count(), 0);
  await inspect(page, "app");
  await press(page, "Revert to revision 1");
  await press(page, "Revert");
  await section(page, "Revisions")
    .getByRole("row", { name: /3 current.*revert to 1/ })
    .waitFor();
});

browse("a revert does not overwrite a revision that has arrived while its dialog was open", async (page) => {
  await page.goto(ADDRESS);
  await press(page, "Revert to revision 2");
  await submit("meanwhile", "old", "blue");
  await press(page, "Revert");
  await page.getByRole("dialog").getByRole("alert").waitFor();
  assert.equal(await currentRevision(), 4);
});

browse("a revert that starts a task without its data asks again", async (page) => {
  await submit("another volume", "new", "blue");
  await page.goto(ADDRESS);
  await press(page, "Revert to revision 4");
  await press(page, "Revert");
  await page.getByRole("dialog").getByText('Task "app" of job "notes" starts without its data').waitFor();
  assert.equal(await currentRevision(), 5);
  await inspect(page, "app-revert-confirm");
  await press(page, "Revert without the data");
  await section(page, "Data").getByRole("cell", { name: "old" }).waitFor();
  assert.equal(await currentRevision(), 6);
});

browse("the address of an application that does not exist says so", async (page) => {
  await page.goto("applications/compose/gone@default");
  await page.getByText("Cannot find the application").waitFor();
});
