// The overview, the list of jobs, the palette and the keys.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { agent, api, browse, eventually, inspect, orch, pollOften, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */

const MARKUP = "<img src=x onerror=alert(1)>";

/** @type {(id: string, script: string, more?: {task?: string, group?: string, memory?: number}) => string} */
const job = (id, script, { task = "", group = "", memory = 16 } = {}) => `job ${JSON.stringify(id)} {
  group "main" {
    restart {
      attempts = 1
      delay    = "1h"
      interval = "24h"
    }
    update { min_healthy_time = "0s" }
    ${group}
    task "app" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", ${JSON.stringify(script)}]
      }
      resources {
        cpu    = 10
        memory = ${memory}
      }
      ${task}
    }
  }
}`;

const FAILING_CHECK = `network {
  port "http" {}
}
service {
  provider = "nomad"
  name     = "store"
  port     = "http"
  check {
    type     = "http"
    path     = "/helth"
    interval = "1s"
    timeout  = "1s"
  }
}`;
const MISSING_VARIABLE = `template {
  destination = "local/password"
  data        = "{{ with nomadVar \\"nomad/jobs/billing\\" }}{{ .password }}{{ end }}"
}`;

/** @type {(page: Page, name: string) => import("playwright-core").Locator} */
const problem = (page, name) =>
  page
    .getByRole("region", { name: "What needs you" })
    .getByRole("listitem")
    .filter({ has: page.getByRole("link", { name, exact: true }) });
/** @type {(page: Page, name: string) => import("playwright-core").Locator} */
const row = (page, name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });

browse("an empty cluster offers a first job, and shows one as soon as it runs", async (page) => {
  await page.goto("/");
  await page.getByRole("link", { name: "Run a first job" }).waitFor();
  await inspect(page, "overview-empty");
  await runJob(job("web", "exec sleep 900", { group: "count = 2" }));
  await page.getByText("Nothing needs you").waitFor();
  await page.getByText("2 allocations running").waitFor();
});

browse("the first page names the cause of each trouble, and the log is one click away", async (page) => {
  await pollOften(page);
  await page.goto("");
  await Promise.all([
    runJob(job("mailer", `echo 'fatal: ${MARKUP}' >&2; exit 3`)),
    runJob(job("reports", "exec sleep 900", { memory: 4_000_000 })),
    runJob(job("billing", "exec sleep 900", { task: MISSING_VARIABLE })),
    runJob(job("resizer", "exec tail /dev/zero")),
    runJob(
      job("store", "exec python3 -m http.server -d local -b $NOMAD_IP_http $NOMAD_PORT_http", {
        group: FAILING_CHECK,
        memory: 64,
      }),
    ),
  ]);
  await problem(page, "mailer")
    .getByText(/exit.* 3/i)
    .waitFor();
  await problem(page, "reports")
    .getByText(/memory/)
    .waitFor();
  await problem(page, "billing").getByText("nomad/jobs/billing").first().waitFor();
  await problem(page, "resizer").getByText("OOM killed at 16 MiB").waitFor();
  await problem(page, "store")
    .getByText(/helth.*404/)
    .waitFor();
  const changes = page.getByRole("region", { name: "Last changes" });
  await changes.getByRole("row", { name: /mailer.*Exited with code 3/ }).waitFor();
  await changes.getByRole("row", { name: /resizer.*OOM killed/ }).waitFor();
  await page
    .getByRole("region", { name: "Map" })
    .getByText(/MiB used, .* reserved/)
    .waitFor();
  await inspect(page, "overview");
  for (const [word, shown] of [
    ["nothing", "The filter hides all nodes"],
    ["mail", "1 node"],
  ]) {
    await page.getByRole("searchbox", { name: "Filter the map" }).fill(word);
    await page.getByRole("region", { name: "Map" }).getByText(shown).waitFor();
  }
  await page.getByRole("link", { name: "Log of mailer" }).click();
  await page.getByText(`fatal: ${MARKUP}`).waitFor();
});

browse("jobs are filtered and sorted in the address, and opened by keyboard", async (page) => {
  await pollOften(page);
  await page.goto("jobs");
  await row(page, "web").getByText("2 / 2").waitFor();
  await page.getByRole("button", { name: "Memory", exact: true }).click();
  await page
    .locator("tbody tr")
    .first()
    .filter({ hasText: /store.*\d MiB/ })
    .waitFor();
  await inspect(page, "jobs");
  await page.getByRole("button", { name: "Job", exact: true }).click();
  await page.locator("tbody tr").first().getByRole("link", { name: "billing", exact: true }).waitFor();
  await page.keyboard.press("Shift+F");
  await page.keyboard.type("we healthy");
  await row(page, "billing").waitFor({ state: "detached" });
  await page.waitForURL("**/jobs?sort=name&search=we+healthy");
  await page.keyboard.press("Escape");
  await eventually("one row is left", async () => (await page.locator("tbody tr").count()) === 1);
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "web", level: 1 }).waitFor();
  await page.keyboard.type("gc");
  await page.getByRole("button", { name: "Memory used" }).click();
  await page.getByRole("cell", { name: /^[\d.]+ MiB$/ }).waitFor();
  await page.locator("tbody").getByRole("link").click();
  await page.getByRole("button", { name: "Memory", exact: true }).click();
  await page
    .locator("tbody tr")
    .first()
    .filter({ hasText: /store.*\d MiB/ })
    .waitFor();
  await page.goto(`jobs?filter=${encodeURIComponent('ID == "none"')}`);
  await page.getByText("The filter hides all jobs").waitFor();
  await page.getByRole("button", { name: "Save the filter" }).click();
  await page.goto("jobs");
  await page.getByRole("button", { name: 'ID == "none"' }).click();
  await page.getByText("The filter hides all jobs").waitFor();
  await page.getByRole("button", { name: "Forget the filter" }).click();
  await page.getByRole("button", { name: 'ID == "none"' }).waitFor({ state: "detached" });
});

browse("the palette finds an allocation by its ID, and stops a job only after asking", async (page) => {
  const [{ ID }] = await api("/job/web/allocations");
  await page.goto("jobs");
  await row(page, "web").waitFor();
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Find anything" }).fill(ID.slice(0, 7));
  await page.getByRole("option", { name: ID.slice(0, 8) }).waitFor();
  await page.keyboard.press("Enter");
  await page.waitForURL(`**/allocations/${ID}`);
  await page.keyboard.press("/");
  await page.getByRole("combobox", { name: "Find anything" }).fill("stop repo");
  await page.getByRole("option", { name: "Stop reports" }).waitFor();
  await inspect(page, "palette");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Cancel" }).and(page.locator(":focus")).waitFor();
  assert.equal((await api("/job/reports")).Stop, false);
  await page.getByRole("dialog").getByRole("button", { name: /^Stop/ }).click();
  await eventually("the job is stopped", async () => (await api("/job/reports")).Stop);
});

browse("`orch ui` names the page of a job, whose ID stays text", async (page) => {
  const id = "<b>a/b@c?</b>";
  await runJob(job(id, "exec sleep 900", { group: "count = 0" }));
  const address = (await orch(["ui", "-show-url", "<b>"])).trim().replace("URL for web UI: ", "");
  assert(address.startsWith(`${agent}/ui/jobs/`), address);
  await page.goto(address);
  await page.getByRole("heading", { name: id, level: 1 }).waitFor();
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Jobs" }).click();
  await row(page, id).waitFor();
  for (const command of [["job", "status"], ["status"]]) {
    const shown = await orch([...command, "-ui", id], { browser: "/missing" });
    assert(shown.includes(`Open this address: ${address}`), shown);
  }
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Find anything" }).fill("log gone");
  await page.keyboard.press("Enter");
  await page.waitForURL("**/logs/gone@default");
  await page.goto("jobs/gone");
  await page.getByRole("link", { name: "Kept log" }).waitFor();
  await page.goto("no/such/page");
  await page.getByText("There is no page at this address").waitFor();
});

browse("a long name does not push the buttons out of the list, whose rows go on below the window", async (page) => {
  const ids = Array.from({ length: 12 }, (_, number) => `a-rather-long-name-of-a-nightly-job-${number}`);
  for (const id of ids) await runJob(job(id, "exec sleep 900", { group: "count = 0" }));
  await page.setViewportSize({ width: 1360, height: 300 });
  await page.goto("jobs?search=rather&sort=name");
  await row(page, ids[11] ?? "").waitFor();
  assert(await page.getByRole("group", { name: "Jobs" }).evaluate((table) => table.scrollWidth <= table.clientWidth));
  for (const id of ids) await api(`/job/${id}?purge=true`, { method: "DELETE" });
});

// A browser has six connections to one host, for all its tabs.
browse("seven tabs follow the cluster", async (page) => {
  const tabs = [page];
  while (tabs.length < 7) tabs.push(await page.context().newPage());
  for (const tab of tabs)
    await tab.goto("jobs?search=late").then(() => tab.getByText("The filter hides all jobs").waitFor());
  await runJob(job("late", "exec sleep 900"));
  for (const tab of tabs) await row(tab, "late").waitFor();
});

browse("a browser without shared workers follows the cluster too", async (page) => {
  await page.addInitScript(() => Reflect.deleteProperty(globalThis, "SharedWorker"));
  await page.goto("jobs");
  await row(page, "late").getByText("healthy").waitFor();
  await orch(["job", "stop", "-detach", "late"]);
  await row(page, "late").getByText("stopped").waitFor();
});

browse("a tab whose shared worker never answers follows the cluster too", async (page) => {
  await page.addInitScript(() =>
    Reflect.set(
      globalThis,
      "SharedWorker",
      class {
        port = new MessageChannel().port1;
      },
    ),
  );
  await page.clock.install();
  await page.goto("jobs");
  await row(page, "late").getByText("stopped").waitFor();
  // The tab waits this long for its worker.
  await page.clock.fastForward(10_000);
  await orch(["job", "stop", "-detach", "-purge", "late"]);
  await row(page, "late").waitFor({ state: "detached" });
});

browse("the examples of the demo are a failure and a periodic job", async (page) => {
  for (const name of ["broken", "clock"])
    await orch(["job", "run", "-detach", fileURLToPath(new URL(`../../../examples/${name}.hcl`, import.meta.url))]);
  await orch(["job", "periodic", "force", "-detach", "clock"]);
  await page.goto("jobs?search=clock&children=true");
  await page
    .getByRole("row")
    .filter({ hasText: /clock, \d{4}-/ })
    .getByText("complete")
    .first()
    .waitFor();
  await page.goto("");
  await page.getByRole("link", { name: "Log of broken" }).click();
  await page.getByText("fatal: SMTP_HOST is not set").first().waitFor();
});
