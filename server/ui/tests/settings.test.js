// The `ui` block of the agent's configuration, behind a proxy that serves the agent at /orch.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after } from "node:test";
import { agent, api, browse, navigate, eventually, runJob } from "./harness.js";
import { meshEdge, reportCalls } from "./mesh_calls.js";

let streams = 0;
const proxy = createServer((asked, answer) => {
  if (!asked.url?.startsWith("/orch/")) return void answer.writeHead(404).end();
  const passed = request(
    agent + asked.url.slice("/orch".length),
    { method: asked.method, headers: asked.headers },
    (response) => {
      response.pipe(answer.writeHead(response.statusCode ?? 502, response.headers));
      if (asked.url?.includes("/event/stream")) streams++;
    },
  );
  asked.pipe(passed.on("error", () => answer.destroy()));
  answer.on("close", () => passed.destroy());
}).listen(0, new URL(agent).hostname);
await once(proxy, "listening");
after(() => proxy.close().closeAllConnections());
const front = `http://${new URL(agent).hostname}:${/** @type {import("node:net").AddressInfo} */ (proxy.address()).port}`;

const JOB = `job "web" {
  group "main" {
    task "app" {
      driver = "mock_driver"
      config { run_for = "1h" }
    }
  }
}`;

browse("label, links, policy and path are those of the configuration, and nothing can be changed", async (page) => {
  await eventually("the node is there", async () => (await api("/nodes")).length);
  const response = await page.goto(`${front}/orch/`);
  assert.equal(page.url(), `${front}/orch/ui/`);
  const policy = response?.headers()["content-security-policy"] ?? "";
  for (const name of [
    "connect-src",
    "default-src",
    "form-action",
    "frame-ancestors",
    "img-src",
    "script-src",
    "style-src",
  ]) {
    assert.match(policy, new RegExp(`${name} ('self' )?https://${name.split("-")[0]}.example;`));
  }
  const colours = await page
    .getByText("<b>production</b>")
    .evaluate((label) => [getComputedStyle(label).backgroundColor, getComputedStyle(label).color]);
  assert.deepEqual(colours, ["rgb(127, 29, 29)", "rgb(255, 255, 255)"]);
  assert.equal(await page.getByRole("link", { name: "Consul" }).getAttribute("href"), "https://consul.example/ui");
  assert.equal(await page.getByRole("link", { name: "Vault" }).getAttribute("href"), "https://vault.example/ui");

  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await page.getByRole("heading", { name: "Jobs", level: 1 }).waitFor();
  await page.getByText("No jobs yet").waitFor();
  await eventually("the page follows the cluster", async () => streams);
  // As a proxy does after its timeout.
  proxy.closeAllConnections();
  await runJob(JOB);
  await page.getByRole("link", { name: "Log of web" }).waitFor();
  assert.equal(
    await page
      .getByRole("button", { name: /Stop|Restart / })
      .or(page.getByRole("link", { name: "Run a job" }))
      .count(),
    0,
  );

  await reportCalls(page, [meshEdge("web", "db")]);
  await navigate(page, "Mesh");
  await page.getByRole("table", { name: "Calls" }).waitFor();
  assert.deepEqual(await page.getByRole("main").getByRole("button").allInnerTexts(), []);
});
