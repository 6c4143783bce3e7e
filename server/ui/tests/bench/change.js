// Time from a change in the cluster until it is on the screen.
import { api, browse } from "../harness.js";
import { figure, percentile } from "./shared.js";

const CHANGES = 10;

browse("changes", async (page) => {
  await page.goto("jobs?sort=name");
  await page.locator("tbody tr").first().waitFor();
  const times = [];
  for (let count = 201; count <= 200 + CHANGES; count++) {
    // Changes come at most once a second, and this measures one in a quiet cluster.
    await page.waitForTimeout(2500);
    const shown = page.waitForFunction(
      (text) => document.querySelector("tbody tr")?.textContent?.includes(text) && Date.now(),
      `/ ${count}`,
    );
    const begun = Date.now();
    await api("/job/job-0/scale", { body: { Count: count, Target: { Group: "main" } } });
    times.push(Number(await (await shown).jsonValue()) - begun);
  }
  figure(
    "from a change until it is in the list, median / longest",
    `${percentile(times, 50)} / ${Math.max(...times)} ms`,
    "≤ 300 / 1500 ms",
  );
});
