// The pages of sources. The repository at REPOSITORY has the job `web`, and a broken file on the branch `broken`.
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
  await page.getByText("The cluster is as in git").waitFor();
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
  await act(page, "Resume");
  await becomes("failed");
});
