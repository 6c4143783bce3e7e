// The pages of a client agent that loses its only server. SERVER is the process ID of that server.
import assert from "node:assert/strict";
import { api, browse, env, eventually, inspect, pollOften, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */

const JOB = `job "till" {
  group "main" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", "echo '<b>paper low</b>' >&2; echo 42 > local/total; for n in $(seq 300); do echo receipt $n; sleep 1; done"]
      }
    }
  }
}`;

/** @param {Page} page */
const banner = (page) => page.getByRole("status").getByText("This node has no connection to a server");
/** @param {Page} page */
const ownRow = (page) => page.getByRole("table", { name: "Allocations" }).getByRole("row", { name: /till.*running/ });

browse("an open page changes to the allocations of the node when its server is lost", async (page) => {
  await pollOften(page);
  await runJob(JOB);
  await page.goto("");
  await page.getByText("1 allocation running").waitFor();
  assert.equal(await banner(page).count(), 0);
  process.kill(Number(env("SERVER")), "SIGKILL");
  await banner(page).waitFor();
  await ownRow(page).waitFor();
});

browse("a new visit reaches the log and the files of an allocation", async (page) => {
  await pollOften(page);
  await page.goto("");
  await banner(page).waitFor();
  await ownRow(page).waitFor();
  await inspect(page, "cut-off");

  await ownRow(page)
    .getByRole("link", { name: /^Log of/ })
    .click();
  const output = page.getByRole("group", { name: "Output" });
  const before = await output.filter({ hasText: "receipt 1" }).innerText();
  await eventually("the log has grown", async () => (await output.innerText()).length > before.length);
  await inspect(page, "cut-off-log");
  await page.getByRole("combobox", { name: "Stream" }).selectOption("stderr");
  await output.getByText("<b>paper low</b>").waitFor();

  await page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name: "Files" }).click();
  for (const name of ["app/", "local/", "total"]) await page.getByRole("link", { name, exact: true }).click();
  await page.getByRole("group", { name: "Content" }).getByText("42").waitFor();
});

browse("pages that need a server say so, and show no error", async (page) => {
  const [{ ID }] = await api("/allocations");
  const pages = {
    fleet: "Only a server knows the fleet",
    applications: "Allocations on this node",
    jobs: "Allocations on this node",
    "jobs/till": "About",
    [`allocations/${ID}`]: "Tasks",
  };
  for (const [address, text] of Object.entries(pages)) {
    await page.goto(address);
    await banner(page).waitFor();
    await page.locator("h1, h2, .empty").getByText(text, { exact: true }).waitFor();
    assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [], address);
  }
});
