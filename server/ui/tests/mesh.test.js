// The page of the mesh, on a cluster whose node can run groups in the mesh.
import assert from "node:assert/strict";
import { api, browse, eventually, inspect, navigate, pollOften, runJob } from "./harness.js";
import { meshEdge, reportCalls } from "./mesh_calls.js";

/** @import {Locator, Page} from "playwright-core" */

/** A group without a service has the name of its job, which may be any text. */
const JOB = "<b>a/b</b>";
const CALLER = `job:${JOB}`;

/** @type {(id: string, script: string, service?: string) => string} */
const job = (id, script, service = "") => `job "${id}" {
  group "main" {
    network { mode = "mesh" }
    ${service}
    task "app" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", ${JSON.stringify(script)}]
      }
    }
  }
}`;

/** @type {(page: Page, name: string) => Locator} */
const button = (page, name) => page.getByRole("button", { name, exact: true });
/** @param {Page} page */
const graphOf = (page) => page.getByRole("group", { name: "Graph of the calls" });

/** @type {(outcome: string) => Promise<unknown>} */
const lastCallIs = (outcome) =>
  eventually(`the last call is ${outcome}`, async () => {
    const { ID } = (await api("/allocations")).find((/** @type {{JobID: string}} */ it) => it.JobID === JOB);
    return (await api(`/client/fs/cat/${ID}?path=app/local/outcome`)) === outcome;
  });

browse("real calls appear, and one click denies or allows them", async (page) => {
  await pollOften(page);
  await page.goto("");
  await navigate(page, "Mesh");
  await page.getByText("No calls in the last minute").waitFor();
  await inspect(page, "mesh-empty");

  const call = `curl -fs --noproxy '*' -o /dev/null db:5432 && outcome=answered || outcome=refused`;
  await runJob(job("db", "touch local/index.html; exec busybox httpd -f -p 5432 -h local", 'service { name = "db" }'));
  await runJob(job(JOB, `while echo \\"$outcome\\" > local/outcome; sleep 0.2; do ${call}; done`));
  const row = page.getByRole("row").filter({ hasText: CALLER });
  await row.getByText(/[1-9]\d* conn\/s/).waitFor();
  assert.deepEqual(await graphOf(page).getByRole("link").allInnerTexts(), [CALLER, "db"]);
  await lastCallIs("answered");

  await button(page, `Deny ${CALLER} → db`).click();
  await page.getByRole("status").getByText("Calls are denied by the intention").waitFor();
  await lastCallIs("refused");
  await row.getByRole("cell", { name: "deny", exact: true }).waitFor();
  await graphOf(page)
    .getByText(/\d denied/)
    .waitFor();
  await inspect(page, "mesh");

  await page.keyboard.press("Shift+Tab");
  await page.keyboard.press("Enter");
  await row.getByRole("cell", { name: "allow", exact: true }).waitFor();
  await lastCallIs("answered");
});

browse("intentions are created, replaced only on request, and deleted", async (page) => {
  /** @param {string} action */
  const create = async (action) => {
    await button(page, "Create an intention").click();
    const fields = { Caller: "*", Callee: "default/db", Ports: "443, 80", Description: "<i>no web</i>" };
    for (const [name, text] of Object.entries(fields)) await page.getByRole("textbox", { name }).fill(text);
    await page.getByRole("combobox", { name: "Action" }).selectOption(action);
    await button(page, "Create").click();
  };
  await page.goto("mesh/intentions");
  await button(page, "Create an intention").click();
  await page.getByRole("textbox", { name: "Caller" }).fill("mistyped");
  await page.getByRole("textbox", { name: "Callee" }).fill("db");
  await button(page, "Create").click();
  await page.getByRole("dialog").getByText("No group in the mesh is named default/mistyped").waitFor();
  await button(page, "Close").click();
  await create("deny");
  await page.getByRole("row", { name: "* db deny on 80, 443 <i>no web</i>" }).waitFor();
  await inspect(page, "intentions");
  await create("allow");
  await page.getByRole("dialog").getByRole("alert").getByText("exists").waitFor();
  await inspect(page, "intention-create");
  await page.getByRole("checkbox", { name: "Replace" }).check();
  await button(page, "Create").click();
  await page.getByRole("row", { name: "* db allow on 80, 443" }).waitFor();
  for (const pair of ["mistyped → db", "* → db on 80, 443", `${CALLER} → db`]) {
    await button(page, `Delete ${pair}`).click();
    await button(page, "Delete").click();
  }
  await page.getByText("No intentions").waitFor();
});

browse("deleting the row for all ports keeps the denial of one port", async (page) => {
  const pair = { Source: { Name: "shop" }, Destination: { Name: "till" } };
  await api("/intentions", { body: { ...pair, Action: "allow" } });
  await api("/intentions", { body: { ...pair, Action: "deny", Ports: [8000] } });
  await page.goto("mesh/intentions");
  await button(page, "Delete shop → till").click();
  await button(page, "Delete").click();
  await button(page, "Delete shop → till").waitFor({ state: "detached" });
  assert.equal((await api("/intentions/check?source=shop&destination=till&port=8000")).Allowed, false);
  await button(page, "Delete shop → till on 8000").click();
  await button(page, "Delete").click();
  await page.getByText("No intentions").waitFor();
});

browse(
  "of 1,000 pairs, the graph draws the failing and the busiest, or those of one name, also in a cycle",
  async (page) => {
    const Edges = Array.from({ length: 996 }, (_, n) =>
      meshEdge(`app-${n % 199}`, `store-${n % 7}`, { Requests: 100 + 60 * n }),
    );
    Edges.push(
      meshEdge("web", "orders", { Requests: 90, Errors: 7 }),
      meshEdge("orders", "web", { Denials: 3 }),
      meshEdge("orders", "orders"),
      { ...meshEdge("orders", ""), Destination: { Namespace: "accounting", Name: "ledger-".repeat(8) + "db" } },
    );
    await reportCalls(page, Edges, ["<b>n7</b>"]);
    await page.goto("mesh");
    const figures = graphOf(page).locator("text");
    await page.getByText("20 of 1,000 pairs").waitFor();
    await page.getByText("1–50 of 1,000").waitFor();
    await page.getByText("No figures came from <b>n7</b>").waitFor();
    assert.equal(await figures.count(), 20);
    assert.equal(await figures.getByText(/^(7 errors|3 denied|997 req\/s)$/).count(), 3);
    await inspect(page, "mesh-large");

    await graphOf(page).getByRole("link", { name: "orders" }).first().press("Enter");
    await page.getByText("From and to default/orders").waitFor();
    assert.deepEqual((await figures.allTextContents()).sort(), ["1 conn/s", "1 conn/s", "3 denied", "7 errors"]);
    await inspect(page, "mesh-cycle");
    await button(page, "Show all").click();
    await page.getByRole("searchbox").fill("denied");
    await eventually("one pair is left", async () => (await figures.allTextContents()).join() === "3 denied");
  },
);

browse("the button under the mouse stays that of its pair", async (page) => {
  const edges = [meshEdge("api", "db"), meshEdge("batch", "db"), meshEdge("web", "db")];
  await reportCalls(page, edges);
  await pollOften(page);
  await page.goto("mesh");
  await button(page, "Deny batch → db").hover();
  edges.shift();
  // The page sends the second request only after it has the answer to the first.
  await page.waitForRequest("**/v1/orch/mesh?*");
  await page.waitForRequest("**/v1/orch/mesh?*");
  assert.equal(await page.locator("tbody tr").count(), 3);
  await page.mouse.move(0, 0);
  await button(page, "Deny api → db").waitFor({ state: "detached" });
});
