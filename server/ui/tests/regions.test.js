// The agent is the server of the region west, which is joined to east. Each has a client.
import assert from "node:assert/strict";
import { browse, inspect, orch, runJob } from "./harness.js";

/** @type {(name: string, region: string) => string} */
const job = (name, region) => `job "${name}" {
  region = "${region}"
  task "talk" {
    driver = "raw_exec"
    config {
      command = "/bin/sh"
      args    = ["-c", "echo hello from $NOMAD_REGION; exec sleep 600"]
    }
  }
}`;

browse("pages, their changes and their buttons are those of the chosen region", async (page) => {
  await runJob(job("sunset", "west"));
  await page.goto("jobs");
  await page.getByRole("link", { name: "sunset", exact: true }).waitFor();
  await page.getByLabel("Region").selectOption("east");
  await page.waitForURL("**/ui/@east/jobs");
  await page.getByRole("link", { name: "sunset", exact: true }).waitFor({ state: "detached" });

  // Only the event stream of east tells the page of this job.
  await runJob(job("sunrise", "east"));
  await page.getByRole("link", { name: "sunrise", exact: true }).click();
  await page.waitForURL("**/ui/@east/jobs/sunrise@default");
  await page.getByText("1 / 1 running").first().waitFor();
  await inspect(page, "region");
  await page.goto("logs/sunrise@default?region=east");
  await page.getByText("hello from east").waitFor();

  await page.getByRole("link", { name: "Servers" }).click();
  await page.getByRole("link", { name: "s-east" }).waitFor();
  assert.equal(await page.getByRole("link", { name: "s-west" }).count(), 0);
  await page.getByLabel("Region").selectOption("west");
  await page.getByRole("link", { name: "s-west" }).waitFor();
  assert.doesNotMatch(await orch(["job", "status"]), /sunrise/);
});
