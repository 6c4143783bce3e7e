// The pages of sources. The repository at REPOSITORY has the job `web`, and a broken file on the branch `broken`.
import assert from "node:assert/strict";
import { api, browse, env, eventually, inspect, navigate, orch } from "./harness.js";

/** @import {Locator, Page} from "playwright-core" */

/** @type {(page: Page, name: string) => Promise<void>} Presses a button, and then that of its dialog. */
async function act(page, name) {
  await page.getByRole("button", { name, exact: true }).click();
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
}

/** @type {(page: Page, status: string) => Locator} */
const rowWith = (page, status) => page.getByRole("row").filter({ hasText: status });

browse("drift is shown, compared and undone", async (page) => {
  await page.goto("");
  await navigate(page, "Sources");
  await page.getByText("No sources").waitFor();
  await orch(["gitops", "apply", "shop", env("REPOSITORY")]);
  await rowWith(page, "synced").waitFor();
  await inspect(page, "sources");

  await page.goto("jobs/web@default");
  await page.getByText("v0: change", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Stop", exact: true }).click();
  await page.getByRole("dialog").getByText("web.nomad.hcl").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Stop", exact: true }).click();
  await page.getByRole("link", { name: "shop", exact: true }).click();
  await rowWith(page, "drifted").getByText("The job was stopped").waitFor();
  await inspect(page, "source");
  await page.getByRole("link", { name: "Differences" }).click();
  await page.getByRole("heading", { name: "web", exact: true }).waitFor();
  await inspect(page, "source-diff");

  await act(page, "Sync");
  await page.getByText("The cluster is as in the applied commit").waitFor();
});

browse("a refused commit names its file, and a source is paused and resumed", async (page) => {
  await orch(["gitops", "apply", "-ref", "broken", "shop", env("REPOSITORY")]);
  await page.goto("sources/shop@default");
  await page.getByText("broken.nomad.hcl:1").waitFor();
  await inspect(page, "source-failed");
  /** @type {(status: string) => Promise<unknown>} */
  const becomes = (status) =>
    eventually(`the source is ${status}`, async () => (await api("/gitops/source/shop")).Status === status);
  await act(page, "Pause");
  await becomes("paused");
  await page.getByRole("button", { name: "Resume" }).click();
  await page.getByRole("dialog").getByText("The newest commit cannot be compared").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Resume" }).click();
  await becomes("failed");
});

browse("a source is an application whose revision has the subject of its commit", async (page) => {
  const { Revision } = await api("/app/shop?kind=git");
  await page.goto("");
  const applications = page.getByRole("region", { name: "Applications" });
  await applications.getByRole("row").filter({ hasText: Revision.Subject }).getByRole("link", { name: "shop" }).click();
  await page.getByText("broken.nomad.hcl:1").waitFor();
  await page.getByRole("region", { name: "Revisions" }).getByText(Revision.Commit.slice(0, 12)).waitFor();
  assert.equal(await page.getByRole("button", { name: /^Revert/ }).count(), 0);
  await inspect(page, "app-git");
  await page.getByRole("link", { name: "Open the source" }).click();
  await page.waitForURL("**/sources/shop@default");
});

browse("a commit that leaves data behind is confirmed in the dialog of a sync", async (page) => {
  const loss = 'Task "db" of job "web" starts without its data, which is in the host volume "<b>old</b>".';
  const Error = `${loss}\nTo start anyway, which deletes nothing: orch gitops sync -confirm shop`;
  const json = { ...(await api("/gitops/source/shop")), Error, DataLosses: [loss] };
  await page.route("**/v1/gitops/source/shop?*", (route) => route.fulfill({ json }));
  await page.goto("sources/shop@default");
  await page.getByText("The revision waits for a confirmation").waitFor();
  assert.equal(await page.getByText(loss).innerText(), Error);
  await page.getByRole("button", { name: "Sync" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(loss).waitFor();
  await dialog.getByRole("checkbox", { name: "Start these tasks anyway" }).check();
  await inspect(page, "source-confirm");
  await Promise.all([page.waitForRequest(/sync\?confirm=true/), dialog.getByRole("button", { name: "Sync" }).click()]);
});
