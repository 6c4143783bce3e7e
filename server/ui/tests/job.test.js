// The pages of a job, and the page that runs one.
import assert from "node:assert/strict";
import { api, browse, eventually, inspect, orch, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */

const SLEEPS = 'driver = "mock_driver"\n      config { run_for = "1h" }';

/** @type {(name: string, options?: {job?: string, group?: string, task?: string, memory?: number}) => string} */
const spec = (name, { job = "", group = "", task = SLEEPS, memory = 16 } = {}) => `job "${name}" {
  ${job}
  update { min_healthy_time = "10ms" }

  group "app" {
    ${group}

    task "main" {
      ${task}
      resources {
        cpu    = 10
        memory = ${memory}
      }
    }
  }
}
`;

/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole("main").getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const openTab = (page, name) => page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click();
/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const sees = (page, text) => page.getByText(text).filter({ visible: true }).first().waitFor();

/** @type {(page: Page, name: string, says?: string) => Promise<void>} */
async function confirm(page, name, says) {
  const dialog = page.getByRole("dialog");
  if (says) await dialog.getByText(says).waitFor();
  await dialog.getByRole("button", { name, exact: true }).click();
  await dialog.waitFor({ state: "detached" });
}

/** @type {(job: string, version: number, status?: string) => Promise<unknown>} */
const deployed = (job, version, status = "successful") =>
  eventually(`version ${version} of ${job} is ${status}`, async () => {
    const latest = await api(`/job/${job}/deployment`);
    return latest?.JobVersion === version && latest.Status === status;
  });

browse("a job is restarted one by one, scaled, stopped, started as it was, and purged", async (page) => {
  const job = `ui {
    description = "Sells <b>shoes</b>"
    link {
      label = "Runbook"
      url   = "https://example.com/runbook"
    }
    link {
      label = "Trap"
      url   = "javascript:alert(1)"
    }
  }`;
  await runJob(spec("shop", { job, group: 'count = 2\n service { name = "shop" }' }));
  await deployed("shop", 0);
  await page.goto("jobs/shop@default");
  await page.getByRole("link", { name: /^shop.app\[1\] on .*: running$/ }).waitFor();
  await sees(page, "Sells <b>shoes</b>");
  assert.equal(await page.getByRole("link", { name: "Runbook" }).getAttribute("href"), "https://example.com/runbook");
  assert.equal(await page.getByRole("link", { name: "Trap" }).count(), 0);
  await sees(page, "Deployment completed successfully");
  await inspect(page, "job");

  await press(page, "Restart");
  await confirm(page, "Restart", "2 allocations on 1 node");
  /** @type {{Name: string, TaskStates: {main: {Restarts: number, StartedAt: string, LastRestart: string}}}[]} */
  const allocations = await api("/job/shop/allocations");
  const [first, second] = allocations.sort((a, b) => a.Name.localeCompare(b.Name)).map((it) => it.TaskStates.main);
  assert.deepEqual([first.Restarts, second.Restarts], [1, 1]);
  assert(Date.parse(first.StartedAt) <= Date.parse(second.LastRestart));

  await openTab(page, "Services");
  await page.getByRole("table", { name: "Service instances" }).getByText("passing").nth(1).waitFor();
  await page.getByRole("checkbox", { name: "Select all" }).check();
  await page.locator(".bulk").getByRole("button", { name: "Stop" }).click();
  await confirm(page, "Cancel", "Stops all tasks of 2 allocations");
  await openTab(page, "Overview");
  await page.getByRole("link", { name: "app", exact: true }).click();
  await press(page, "Scale app");
  await page.getByRole("spinbutton", { name: "Count" }).fill("5000");
  await sees(page, /\d+ allocations would wait for a node/);
  await page.getByRole("spinbutton", { name: "Count" }).fill("-1");
  await page.getByText("The count is 2 now.", { exact: true }).waitFor();
  await page.getByRole("spinbutton", { name: "Count" }).fill("3");
  await confirm(page, "Scale", "This adds 1 allocation.");
  await page.getByRole("table", { name: "Scaling events" }).getByText("2 → 3").waitFor();
  await sees(page, "3 / 3 running");
  await inspect(page, "job-group");

  await press(page, "Stop");
  await confirm(page, "Stop", "This stops 3 allocations on 1 node.");
  await press(page, "Start");
  await confirm(page, "Start", "3 × app");
  const started = await api("/job/shop");
  assert.deepEqual([started.Stop, started.Version, started.TaskGroups[0].Count], [false, 3, 3]);
  assert.match((await api("/job/shop/submission?version=3")).Source, /count = 2/);

  await orch(["job", "stop", "-detach", "shop"]);
  await press(page, "Purge");
  assert(await page.getByRole("dialog").getByRole("button", { name: "Purge" }).isDisabled());
  await page.getByLabel("Type shop to confirm").fill("shop");
  await confirm(page, "Purge");
  await assert.rejects(api("/job/shop"), /404/);
});

browse("long names and causes leave the buttons of each row in sight", async (page) => {
  const id = "the-nightly-report-of-all-the-warehouses";
  const task = 'driver = "raw_exec"\n config {\n command = "/opt/reports/a-program-that-is-missing"\n}';
  await runJob(
    spec(id, { job: 'type = "batch"', group: 'restart {\n attempts = 0\n mode = "fail"\n}', task }).replace(
      /update .*/,
      "",
    ),
  );
  const [node] = await api("/nodes");
  for (const [name, path] of Object.entries({ "jobs-long": "jobs", "node-long": `clients/${node.ID}` })) {
    await page.goto(path);
    await page
      .getByRole("row", { name: /warehouses.*is-missing/ })
      .first()
      .waitFor();
    await inspect(page, name);
  }
  await orch(["job", "stop", "-detach", "-purge", id]);
});

browse("a job in trouble says why, and is tried again", async (page) => {
  const group = 'restart {\n attempts = 0\n mode = "fail"\n}\n reschedule {\n attempts = 0\n unlimited = false\n}';
  const batch = 'type = "batch"';
  const fails = spec("crash", {
    job: batch,
    group,
    task: 'driver = "mock_driver"\n config {\n run_for = "1ms"\n exit_code = 3\n}',
  });
  await Promise.all([
    runJob(fails.replace(/update .*/, "")),
    runJob(spec("huge", { group: "count = 600", memory: 4_000_000 })),
  ]);
  await page.goto("jobs/crash");
  assert.match(
    (await page.getByRole("link", { name: "Log of main" }).getAttribute("href")) ?? "",
    /logs\/crash@default\?alloc=.+&task=main/,
  );
  await page.getByRole("link", { name: /: failed$/ }).waitFor();
  const events = page.getByRole("region", { name: "Events" });
  await events.getByRole("row", { name: /app\[0\].*Exited with code 3/ }).waitFor();
  await events.getByText("The job was submitted").waitFor();
  await inspect(page, "job-failing");
  await press(page, "Try again now");
  await confirm(page, "Try again");
  await eventually("the allocation is replaced", async () => (await api("/job/crash/allocations")).length === 2);

  await page.goto("jobs/huge");
  await page.getByRole("region", { name: "Why app is not placed" }).getByText("Nearest miss").waitFor();
  await sees(page, "600 not placed");
  await sees(page, "main 10 MHz and 3.8 TiB");
  assert.equal(await page.locator(".job-cells").count(), 0);
  await page.locator("summary").getByText("not enough memory").click();
  await page
    .getByRole("region", { name: "Why app is not placed" })
    .getByRole("link", { name: (await api("/nodes"))[0].Name, exact: true })
    .waitFor();
  await inspect(page, "job-not-placed");
  await openTab(page, "Evaluations");
  await page.getByRole("table", { name: "Evaluations" }).getByText("Could not place app").first().waitFor();
  await openTab(page, "Variables");
  await api("/var/nomad/jobs/huge/app", { body: { Items: { key: "value" } } });
  await page.getByRole("link", { name: "nomad/jobs/huge/app" }).waitFor();
});

browse("a deployment is paused, promoted and failed, and versions are compared, tagged and reverted", async (page) => {
  /** @param {string} colour */
  const canary = (colour) =>
    spec("api", {
      group: "count = 2\n    update { canary = 1 }",
      task: `${SLEEPS}\n      env { COLOUR = "${colour}" }`,
    });
  await runJob(canary("blue"));
  await deployed("api", 0);
  await runJob(canary("green"));
  await page.goto("");
  await sees(page, /promotion of deployment \w{8}$/);
  await press(page, "Promote api");
  await confirm(page, "Cancel", "Promote version 1?");
  await page.getByRole("region", { name: "What needs you" }).getByRole("link", { name: "api", exact: true }).click();
  await page.getByRole("link", { name: /running, canary$/ }).waitFor();
  await inspect(page, "job-deployment");
  for (const [action, status] of [
    ["Pause", "paused"],
    ["Resume", "running"],
    ["Promote", "successful"],
  ]) {
    await press(page, action);
    await confirm(page, action);
    await deployed("api", 1, status);
  }
  await runJob(canary("red"));
  await page.getByRole("heading", { name: "Deployment of version 2" }).waitFor();
  await press(page, "Fail");
  await confirm(page, "Fail", "Nothing is reverted.");
  await openTab(page, "Deployments");
  await page
    .getByRole("row", { name: /Version 2 failed/ })
    .getByRole("link")
    .click();

  await page.getByRole("group", { name: "Changes of the job" }).getByText("Env[COLOUR]: green → red").waitFor();
  await page.getByRole("combobox", { name: "From" }).selectOption("0");
  await page.getByRole("group", { name: "Changes of the text" }).getByText('COLOUR = "blue"').waitFor();
  await press(page, "Tag version 1");
  await page.getByRole("textbox", { name: "Name" }).fill("good");
  await confirm(page, "Tag");
  await page.getByRole("row", { name: /Version 1 .*good/ }).waitFor();
  await inspect(page, "job-versions");
  await press(page, "Untag version 1");
  await confirm(page, "Remove");
  await press(page, "Revert to version 1");
  await confirm(page, "Revert", "updates 2 allocations in place");
  await page.getByRole("row", { name: /^Version 3 current/ }).waitFor();
  const { Versions } = await api("/job/api/versions");
  assert.deepEqual([Versions[0].TaskGroups[0].Tasks[0].Env.COLOUR, Versions[2].VersionTag], ["green", null]);

  await page.goto(`jobs/api@default/allocations?version=${encodeURIComponent("[0]")}`);
  await page.getByRole("table").waitFor();
  assert.equal(await page.locator("tbody tr").count(), 2);
});

browse("a job is edited with its variables, and a version that changed meanwhile is not overwritten", async (page) => {
  const declared = 'variable "word" { type = string }\nvariable "list" { type = list(string) }\n';
  const source =
    declared + spec("notes", { group: "count = 3", task: `${SLEEPS}\n      env { TEXT = join(var.word, var.list) }` });
  /** @type {(text: string) => Promise<unknown>} */
  const submit = (input) =>
    orch(["job", "run", "-detach", "-var", "word=${x}", "-var", 'list=["a","b"]', "-"], { input });
  await submit(source);
  await deployed("notes", 0);
  await page.goto("jobs/notes/definition");
  assert.equal(await page.getByRole("textbox", { name: "word", exact: true }).inputValue(), "${x}");
  await press(page, "Edit");
  await page.getByRole("button", { name: "Plan" }).waitFor();
  assert.equal(
    await page.getByRole("navigation", { name: "Sections" }).locator("[aria-current]").innerText(),
    "Definition",
  );
  /** @param {string} text */
  const write = async (text) => {
    await page.getByRole("textbox", { name: "Job text" }).press("Control+a");
    await page.keyboard.insertText(text);
  };
  await write(source.replace("cpu ", "cpuu"));
  await page
    .getByRole("alert")
    .getByText(/Line 15, column 9: .*cpu/)
    .waitFor();
  assert.equal(await page.locator(".cm-lintRange-error").innerText(), "cpuu");
  await inspect(page, "job-edit");

  await write(source.replace("memory = 16", "memory = 24"));
  await press(page, "Plan");
  await sees(page, "MemoryMB: 16 → 24");
  await sees(page, "This replaces 1 allocation. As new ones become healthy, it replaces up to 2 more");
  await inspect(page, "job-plan");
  await submit(source.replace("cpu    = 10", "cpu    = 11"));
  await press(page, "Run");
  await confirm(page, "Run");
  await sees(page, "CPU: 10 → 11");
  assert.equal((await api("/job/notes")).Version, 1);

  await submit(source.replace("cpu    = 10", "cpu    = 12"));
  await sees(page, "CPU: 10 → 12");
  await press(page, "Plan");
  await sees(page, "CPU: 12 → 10");

  await press(page, "Back to the text");
  await submit(source.replace("cpu    = 10", "cpu    = 13"));
  await press(page, "Plan");
  await sees(page, "CPU: 12 → 13");
  await press(page, "Plan");
  await sees(page, "CPU: 13 → 10");
  await press(page, "Run");
  await confirm(page, "Run");
  const [task] = (await api("/job/notes")).TaskGroups[0].Tasks;
  assert.deepEqual([task.Resources.MemoryMB, task.Env.TEXT], [24, "a${x}b"]);
  assert.match((await api("/job/notes/submission?version=4")).Source, /memory = 24/);
});

browse("an edit keeps the values that the job has from the environment", async (page) => {
  const declared = 'variable "db" { default = "test" }\nvariable "zones" {\n  type = list(string)\n}\n';
  const source = declared + spec("ledger", { task: `${SLEEPS}\n      env { TEXT = join(var.db, var.zones) }` });
  const environment = { ORCH_VAR_db: "prod", NOMAD_VAR_zones: '["<", ">"]' };
  await orch(["job", "run", "-detach", "-"], { input: source, environment });
  await page.goto("jobs/ledger/definition");
  await press(page, "Edit");
  await page.getByRole("button", { name: "Plan" }).waitFor();
  await page.getByRole("textbox", { name: "Job text" }).press("Control+a");
  await page.keyboard.insertText(source.replace("memory = 16", "memory = 24"));
  await press(page, "Plan");
  await press(page, "Run");
  await confirm(page, "Run");
  const [task] = (await api("/job/ledger")).TaskGroups[0].Tasks;
  assert.deepEqual([task.Resources.MemoryMB, task.Env.TEXT], [24, "<prod>"]);
  const { VariableFlags } = await api("/job/ledger/submission?version=1");
  assert.deepEqual(VariableFlags, { db: "prod", zones: '["<", ">"]' });
  await api("/job/ledger?purge=true", { method: "DELETE" });
});

browse(
  "an example runs as a template, with an action, a periodic job runs now, and an uploaded one is dispatched",
  async (page) => {
    await page.goto("jobs/run");
    await page.getByRole("button", { name: "Web server", pressed: true }).waitFor();
    await inspect(page, "job-run");
    const run = async () => {
      await press(page, "Plan");
      await press(page, "Run");
      await confirm(page, "Run");
    };
    assert.equal(await page.getByRole("button", { name: "Container" }).count(), 0, "no node has an engine");
    await run();
    const address = page.getByRole("link", { name: /^(http:\/\/)?127\.[\d.]+:\d+/ }).first();
    await eventually("the example answers", async () => {
      const answer = await fetch((await address.getAttribute("href")) ?? "").catch(() => undefined);
      return (await answer?.text()) === "Hello, this is your job\n";
    });
    await page.goto("jobs/run");
    await press(page, "Program");
    await press(page, "Save as a template");
    await page.getByLabel("Name", { exact: true }).fill("greeter");
    await confirm(page, "Save");
    const { template } = (await api("/var/nomad/job-templates/greeter")).Items;
    const action =
      'action "greet" {\n command = "/bin/sh"\n args = ["-c", "echo from-$NOMAD_TASK_NAME; exit 4"]\n}\n resources {';
    await api("/var/nomad/job-templates/greeter", {
      body: { Items: { template: template.replace("resources {", action) } },
    });
    await page.getByRole("combobox", { name: "Template" }).selectOption({ label: "greeter" });
    await sees(page, 'action "greet"');
    await run();
    await sees(page, "1 / 1 running");
    await press(page, "Run greet");
    await page.getByRole("dialog").getByRole("button", { name: "Run" }).click();
    const output = page.getByRole("dialog", { name: "Output of greet" });
    await output.getByText("from-main").waitFor();
    await output.getByText("exit code 4").waitFor();
    await inspect(page, "job-action");
    await confirm(page, "Close");
    await api("/job/hello", { method: "DELETE" });

    await page.goto("jobs/run");
    await press(page, "Periodic job");
    await run();
    await press(page, "Run now");
    await confirm(page, "Run now");
    await page
      .getByRole("link", { name: /^hello-periodic, \d{4}-/ })
      .first()
      .waitFor();
    await inspect(page, "job-periodic");

    await page.goto("jobs/run");
    const job =
      'type = "batch"\n parameterized {\n payload = "required"\n meta_required = ["file"]\n meta_optional = ["size"]\n}';
    const file = {
      name: "convert.hcl",
      mimeType: "text/plain",
      buffer: Buffer.from(spec("convert", { job }).replace(/update .*/, "")),
    };
    await page.locator("input[type=file]").setInputFiles(file);
    await sees(page, "meta_required");
    await run();
    await press(page, "Dispatch");
    await page.getByRole("textbox", { name: "file" }).fill("cat.png");
    await page.getByRole("textbox", { name: "Payload" }).fill("grüß");
    await confirm(page, "Dispatch");
    const child = await api(`/job/${await page.getByRole("heading", { name: /^convert\/dispatch-/ }).innerText()}`);
    assert.deepEqual([child.Meta, Buffer.from(child.Payload, "base64").toString()], [{ file: "cat.png" }, "grüß"]);
  },
);

browse("a job with too many allocations for cells counts them by state and version", async (page) => {
  for (const memory of [16, 17]) await runJob(spec("large", { memory }));
  await page.route("**/v1/orch/job/large/why?*", async (route) => {
    const json = await api("/orch/job/large/why");
    const counts = [
      [1, "running", 1200],
      [1, "pending", 50],
      [0, "running", 750],
    ];
    Object.assign(json.Groups[0], {
      Desired: 2000,
      Counts: counts.map(([JobVersion, ClientStatus, Count]) => ({ JobVersion, ClientStatus, Count })),
    });
    await route.fulfill({ json });
  });
  await page.goto("jobs/large@default");
  for (const text of [/^1,200 running$/, /^50 pending$/, /^750 running, version 0$/]) await sees(page, text);
  assert.equal(await page.locator("a.job-cell").count(), 0);
  await inspect(page, "job-large");
  await openTab(page, "Evaluations");
  await sees(page, "Nothing is left to place");
  await page.locator("tbody time").first().hover();
  await page.locator("tbody time[title*=':']").waitFor();
});

browse("the list of jobs waits for no script that the page does not name", async (page) => {
  await page.goto("jobs");
  await page.getByRole("table", { name: "Jobs" }).waitFor();
  const named = await page
    .locator("link, script")
    .evaluateAll((all) => all.map((/** @type {any} */ it) => it.href ?? it.src));
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map((it) => it.name));
  assert.deepEqual(
    loaded.filter((it) => it.endsWith(".js") && !named.includes(it) && !/(palette|worker)\.js$/.test(it)),
    [],
  );
});

browse("the graph of a job follows its groups and another job, and failed groups are retried", async (page) => {
  /** @type {(name: string, dependency?: string, code?: number) => string} */
  const group = (name, dependency, code = 0) => `group "${name}" {
    ${dependency ? `depends_on {\n${dependency}\n}` : ""}
    restart {\n attempts = 0\n mode = "fail"\n}
    reschedule {\n attempts = 0\n unlimited = false\n}
    task "main" {\n driver = "mock_driver"\n config {\n run_for = "1ms"\n exit_code = ${code}\n}\n}
  }\n`;
  const groups =
    group("load", 'job = "source"\n condition = "completed"', 3) +
    group("report", 'group = "load"\n condition = "completed"');
  await runJob(`job "etl" {\n type = "batch"\n ${groups}}`);
  await page.goto("jobs/etl");
  const graph = page.getByRole("group", { name: "Graph of the groups" });
  await graph.getByRole("link", { name: "load waiting 0 / 1" }).waitFor();
  assert.match(
    (await graph.getByRole("link", { name: "source whole job" }).getAttribute("href")) ?? "",
    /jobs\/source@default$/,
  );
  assert.equal(await page.getByRole("button", { name: /^Retry/ }).count(), 0);

  await runJob(`job "source" {\n type = "batch"\n ${group("main")}}`);
  await graph.getByRole("link", { name: "report skipped" }).waitFor();
  await press(page, "1 failed");
  await graph.getByRole("link", { name: "load failed" }).and(page.locator(":focus")).waitFor();
  await inspect(page, "job-graph");
  await press(page, "Show as table");
  await page.getByRole("row", { name: /^report skipped.*load completed \(not met\)/ }).waitFor();
  await press(page, "Retry 2 groups");
  await confirm(page, "Retry", "load, report");
  await eventually("the group runs again", async () => (await api("/job/etl/allocations")).length === 2);
});

browse("an autoscaled group shows its checks, and a canary analysis its steps", async (page) => {
  /** @type {(colour: string) => string} */
  const scaled = (colour) =>
    spec("scaled", {
      group: `service { name = "scaled" }
      scaling {\n min = 1\n max = 4\n policy {\n evaluation_interval = "1s"
        check "cpu" {\n source = "orch"\n query = "avg_cpu"\n strategy "target-value" { target = 90 }\n}
      }\n}
      update {\n canary = 1\n auto_revert = true\n analysis {\n steps = ["10%", "50%"]\n interval = "1s"\n}\n}`,
      task: `${SLEEPS}\n env { COLOUR = "${colour}" }`,
    });
  await runJob(scaled("blue"));
  await deployed("scaled", 0);
  await runJob(scaled("green"));
  await page.goto("jobs/scaled");
  const autoscaling = page.getByRole("region", { name: "Autoscaling of app" });
  await autoscaling.getByText("1 to 4").waitFor();
  await autoscaling.getByRole("row", { name: /cpu.*avg_cpu/ }).waitFor();
  await autoscaling.getByRole("figure", { name: "Check cpu" }).waitFor();
  // Without requests, the first step lasts until the progress deadline.
  await sees(page, "Step 1: running");
  await sees(page, "Step 2: waiting");
  await inspect(page, "job-analysis");
});

browse("a recommendation is dismissed, and another applied", async (page) => {
  await runJob(spec("sized"));
  const recommendation = {
    JobID: "sized",
    Group: "app",
    Task: "main",
    Stats: { max: 28 },
    Meta: { reason: "seen in a <b>load test</b>" },
  };
  for (const Resource of ["CPU", "MemoryMB"])
    await api("/recommendation", { body: { ...recommendation, Resource, Value: 32 } });
  await page.goto("jobs/sized");
  await sees(page, "seen in a <b>load test</b>");
  await inspect(page, "job-sizes");
  await press(page, "Dismiss 32 MHz for main");
  await confirm(page, "Dismiss");
  await press(page, "Apply 32 MiB for main");
  await confirm(page, "Apply", "new version of sized");
  await page.getByRole("region", { name: "Task sizes" }).waitFor({ state: "detached" });
  const { CPU, MemoryMB } = (await api("/job/sized")).TaskGroups[0].Tasks[0].Resources;
  assert.deepEqual([CPU, MemoryMB], [10, 32]);
  assert.match((await api("/job/sized/submission?version=1")).Source, /^job "sized"/);
});
