// One open page while a cluster of three servers and a node falls apart. The environment has their process IDs.
import { api, browse, env, eventually, pollOften, runJob } from "./harness.js";

/** @param {string} id */
const job = (id) => `job "${id}" {
  group "main" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["300"]
      }
    }
  }
}`;

/** @param {string} name */
const kill = (name) => process.kill(Number(env(name)), "SIGKILL");

browse("the page goes on with a new leader, and says what is lost", async (page) => {
  await pollOften(page);
  await runJob(job("first"));
  await page.goto("servers");
  await page
    .getByRole("cell", { name: /iB free$/ })
    .nth(2)
    .waitFor();
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByText("1 allocation running").waitFor();

  const leader = await api("/status/leader");
  kill("LEADER");
  await eventually("another server leads", async () => ![leader, ""].includes(await api("/status/leader")));
  await runJob(job("second"));
  await page.getByText("2 allocations running").waitFor();

  const problems = page.getByRole("region", { name: "What needs you" }).getByRole("listitem");
  await problems.filter({ hasText: "If one more voter fails" }).getByText("unhealthy", { exact: true }).waitFor();

  kill("NODE");
  await problems
    .filter({ has: page.getByRole("link", { name: "c1", exact: true }) })
    .getByText("down", { exact: true })
    .waitFor();
  await problems.filter({ hasText: "Down since" }).locator("time").waitFor();
  await page
    .getByRole("region", { name: "Last changes" })
    .getByText("Lost, because its node is down")
    .first()
    .waitFor();

  kill("OTHER");
  await page.getByRole("status").getByText("The cluster has no leader").waitFor();
  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await page.getByRole("link", { name: "Overview" }).click();
  await problems.locator(".bad").getByText("no leader", { exact: true }).waitFor();

  kill("OWN");
  await page.getByRole("status").getByText("No connection to the agent").waitFor();
  await page.getByRole("link", { name: "second", exact: true }).first().waitFor();
});
