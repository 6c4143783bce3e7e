// The pages of allocations, logs and terminals.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { api, browse, eventually, inspect, orch, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */
/** @import {AllocListStub} from "../web/core/api_types.js" */

const MARKUP = "<img src=x onerror=alert(1)>";
const PIXEL = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==";

/** @type {(name: string, script: string) => string} */
const task = (name, script) => `task "${name}" {
  driver = "raw_exec"
  config {
    command = "/bin/sh"
    args    = ["local/run.sh"]
  }
  template {
    destination = "local/run.sh"
    data        = <<SCRIPT
${script}
SCRIPT
  }
  resources {
    cpu    = 50
    memory = 32
  }
}`;

// The server prints what is appended to its file `say`.
const SERVER = String.raw`trap 'echo reloading' HUP
: > say
echo ${PIXEL} | base64 -d > local/dot.png
echo 'listening, ${MARKUP}'
printf '\033[31mERROR\033[0m \033[1;33mslow\033[0m query, \033[38;2;0;0;40mnavy \033[97mwhite \033[42mon green\033[0m\n' >&2
tail -n +1 -f say &
while :; do wait; done`;

const SHOP = `job "shop" {
  group "web" {
    count = 2
    network {
      port "http" {}
    }
    service {
      name     = "shop"
      provider = "nomad"
      port     = "http"
      check {
        name     = "accepts"
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    ${task("server", SERVER)}
    ${task("metrics", "echo scraping; exec sleep 3600")}
  }
}`;

const CRASH = `job "crash" {
  type = "batch"
  group "work" {
    restart {
      attempts = 1
      delay    = "100ms"
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    ${task("import", "echo 'no such table: orders' >&2; exit 3")}
  }
}`;

/** @type {(job: string, status: string, count: number) => Promise<AllocListStub[]>} */
const allocations = (job, status, count) =>
  eventually(`${job} has ${count} ${status}`, async () => {
    /** @type {AllocListStub[]} */
    const all = await api(`/job/${job}/allocations`);
    const found = all.filter(
      (it) =>
        it.ClientStatus === status && Object.values(it.TaskStates ?? {}).every((task) => task.State !== "pending"),
    );
    return found.length === count && found;
  });

let [first, second] = ["", ""];
/** @type {(id: string, command: string) => Promise<string>} */
const say = (id, command) =>
  orch(["alloc", "exec", "-i=false", "-t=false", "-task=server", id, "/bin/sh", "-c", `${command} >> say`]);
/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const confirm = (page, name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const see = (page, text) => page.getByRole("main").getByText(text, { exact: true }).first().waitFor();

/** @param {Page} page */
async function download(page) {
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  return readFileSync(await file.path(), "utf8");
}

/** @type {(page: Page, hidden: boolean) => Promise<boolean>} */
const setHidden = (page, hidden) =>
  page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    return document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);

browse("a job's log merges its allocations, and is searched, followed and saved", async (page) => {
  // The later tests use these jobs too. A hook would start them before the tests of the frame.
  await Promise.all([runJob(SHOP), runJob(CRASH)]);
  [first, second] = (await allocations("shop", "running", 2)).map((it) => it.ID);
  await page.goto("logs/shop@default");
  const log = page.getByRole("log");
  await see(page, "6 lines");
  assert.equal(await log.getByText(`listening, ${MARKUP}`).count(), 2);
  assert.equal(await log.getByText("ERROR slow query, navy white on green").count(), 2);
  await inspect(page, "log");

  await page.getByLabel("Search the log").fill("error slow");
  await see(page, "2 of 6 lines");
  assert.equal((await log.locator("mark").allTextContents()).join(""), "ERROR slowERROR slow");
  await press(page, "Regex");
  await page.getByLabel("Search the log").fill("(");
  await page.getByRole("alert").getByText("Invalid regular expression").waitFor();
  await page.getByLabel("Search the log").fill("(?i)^(listen|scrap)ing");
  await page.getByLabel("Hide lines with").fill("img");
  await see(page, "2 of 6 lines");
  assert.match(await download(page), /^# orch: only the lines .*\n(\S+Z [\da-f]{8} metrics stdout scraping\n){2}$/);

  // The nodes search the same text as the browser, without its colours.
  await page.goto("logs/shop@default?search=error+slow&since=all");
  await see(page, "2 lines");

  // Lines that were written together share their time, and these also share their text.
  await page.goto("logs/shop@default");
  await say(first, "yes again | head -n 3");
  await see(page, "9 lines");
  const closed = page.waitForEvent("requestfailed", (request) => request.url().includes("/job-logs"));
  await say(first, "printf half");
  await see(page, "half");
  await setHidden(page, true);
  await closed;
  await say(first, "printf '%s\\n' -done again");
  await setHidden(page, false);
  await say(first, "echo back");
  await see(page, "back");
  await see(page, "12 lines");
  assert.match(await download(page), /( again\n.*){3} half-done\n.* again\n.* back\n$/);

  await say(second, "seq 1 2000");
  await see(page, "2000");
  assert((await log.getByRole("link").count()) < 200, "only the visible lines are drawn");
  await log.press("Home");
  await see(page, "paused");
  await see(page, "scraping");
  await say(second, "echo later");
  await press(page, "1 new line");
  await see(page, "later");

  // The first lines are no longer among the last 1,000.
  await page.goto(`logs/shop@default?search=LISTENING&alloc=${second.slice(0, 8)}`);
  await see(page, "No match in the last lines");
  await press(page, "Search all kept lines");
  await see(page, "1 line");
});

browse("an allocation shows its tasks, ports, checks and files", async (page) => {
  await page.goto(`allocations/${first.slice(0, 8)}`);
  await page.waitForURL(`**/allocations/${first}`);
  await page
    .getByRole("row", { name: /B \/ \d+ MiB/ })
    .first()
    .waitFor();
  await page.getByRole("row", { name: /accepts shop failing .*refused/i }).waitFor();
  const [port] = (await api(`/allocation/${first}`)).AllocatedResources.Shared.Ports;
  assert.equal(
    await page.getByRole("region", { name: "Ports" }).getByRole("link").getAttribute("href"),
    `http://${port.HostIP}:${port.Value}`,
  );
  await inspect(page, "allocation");

  await page.getByRole("link", { name: "server", exact: true }).click();
  await page.getByRole("heading", { name: "Task server" }).waitFor();
  await press(page, "Signal");
  await confirm(page, "Send");
  await see(page, "Signaling");
  await page.keyboard.press("l");
  await see(page, "reloading");

  await page.getByRole("link", { name: "Files" }).click();
  await page.getByRole("link", { name: "local/" }).click();
  await page.getByRole("link", { name: "run.sh" }).waitFor();
  await inspect(page, "files");
  await page.getByRole("link", { name: "dot.png" }).click();
  const image = page.getByRole("img", { name: "dot.png" });
  assert.equal(await image.evaluate((/** @type {HTMLImageElement} */ it) => it.decode().then(() => it.width)), 1);
  await page.goto(`allocations/${first}/fs/server/say`);
  await press(page, "Follow");
  await say(first, `echo '${MARKUP}'`);
  await page.getByRole("group", { name: "Content" }).getByText(MARKUP).waitFor();
  assert((await download(page)).endsWith(`${MARKUP}\n`));
});

browse("a terminal falls back to a shell that exists, and can be left by keyboard", async (page) => {
  await page.addInitScript(() => localStorage.setItem("orch.shell", "/missing/zsh"));
  await page.goto(`exec/shop/web/server?allocation=${second.slice(0, 8)}&namespace=default`);
  await see(page, "connected");
  assert.equal(await page.getByLabel("Command").inputValue(), "bash");
  await page.keyboard.type(String.raw`printf '\033[38;2;255;160;0m%s ü\033[0m\n' $NOMAD_ALLOC_ID` + "\n");
  await page.locator(`[style*="color: rgb(255, 160, 0)"]`).getByText(second).waitFor();
  await page.getByText(`${second} ü`).waitFor();
  await inspect(page, "shell");
  await page.keyboard.type("exit 7\n");
  await see(page, "exit code 7");
  await page.keyboard.press("Control+Shift+X");
  await page.keyboard.press("Control+A");
  await page.keyboard.type(`sh -c "echo task $NOMAD_TASK_NAME"\n`);
  await see(page, "task server");
  await press(page, "Add a terminal");
  await page
    .getByRole("group", { name: `Terminal in server of ${first.slice(0, 8)}` })
    .getByText("connected", { exact: true })
    .waitFor();
});

browse("ticked allocations are restarted, and a stopped one leads to its replacement", async (page) => {
  await page.goto("jobs/shop@default/allocations");
  await page.getByLabel("Select all").check();
  await page.getByText("2 selected").locator("..").getByRole("button", { name: "Restart" }).click();
  await confirm(page, "Restart");
  for (const id of [first, second])
    await eventually("it restarts", async () => (await api(`/allocation/${id}`)).TaskStates.server.Restarts === 1);

  await page.getByRole("link", { name: first.slice(0, 8), exact: true }).click();
  await page.getByRole("heading", { name: `Allocation ${first.slice(0, 8)}` }).waitFor();
  await press(page, "Stop");
  await confirm(page, "Stop");
  await see(page, "stopped");
  await page.getByRole("link", { name: "Open the replacement" }).click();
  await page.waitForURL(`**/allocations/${(await api(`/allocation/${first}`)).NextAllocation}`);
  await see(page, "Previous allocation");
});

browse("pages say so if nodes do not answer", async (page) => {
  const lines = [12, 2, 3, 4].map((number) =>
    JSON.stringify({ Error: `node n${number} does not answer: connection reset`, SilentNode: `n${number}` }),
  );
  let live = "";
  await page.route("**/v1/orch/job-logs?*", (route) => route.fulfill({ body: `${lines.join("\n")}\n{}\n${live}` }));
  await page.goto("logs/shop@default");
  await see(page, "4 nodes do not answer: n2, n3, n4 and 1 more.");
  assert(await page.getByText("connection reset").first().isHidden());
  await page.getByText("What the agent says").click();
  await see(page, "node n12 does not answer: connection reset");
  live = '{"ReturnedNode": "n2"}\n{"Allocation": "a", "Task": "t", "Stream": "stdout", "Text": "late"}\n';
  await see(page, "3 nodes do not answer: n3, n4, n12.");
  assert.match(
    await download(page),
    /^(# orch: node n(3|4|12) does not answer.*\n){3}(# orch: .*\n)?- a t stdout late\n/,
  );

  const [{ ID }] = (await api("/job/shop/allocations")).filter(
    (/** @type {AllocListStub} */ it) => it.ClientStatus === "running",
  );
  await page.route("**/stats?*", (route) => route.fulfill({ status: 500, body: "no path to the node" }));
  await page.goto(`allocations/${ID}`);
  await see(page, "CPU and memory are not known");
  assert.equal(await page.getByRole("figure").count(), 0);
  await page.route("**/v1/client/fs/**", (route) =>
    route.fulfill({ status: 404, headers: { "X-Orch-Error": "no_path_to_node" }, body: "No path to node" }),
  );
  await page.getByRole("link", { name: "Files" }).first().click();
  await see(page, "The node does not answer");
});

browse("a failed allocation says why, and its log outlives it", async (page) => {
  const [{ ID }] = await allocations("crash", "failed", 1);
  await page.goto(`allocations/${ID}`);
  await see(page, /^Task "import": .*3/);
  await inspect(page, "allocation-failed");
  await page.getByRole("link", { name: "Read its log" }).click();
  await see(page, "no such table: orders");
  await press(page, "Replace now");
  await confirm(page, "Replace");
  await allocations("crash", "failed", 2);

  await eventually("the job is collected", async () => {
    await api("/system/gc", { method: "PUT" });
    return (await api("/jobs?prefix=crash")).length === 0;
  });
  await page.goto("logs/crash@default");
  await see(page, /^The servers do not know this job/);
  await see(page, "4 lines");
});
