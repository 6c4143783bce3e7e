// The pages about nodes, servers, services, variables, volumes and evaluations, on an agent without access control.
// Its ingress listens on port 8081.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { agent, api, browse, eventually, inspect, navigate, orch, pollOften, runJob } from "./harness.js";

/** @import {Page} from "playwright-core" */

const CERTIFICATE = `-----BEGIN CERTIFICATE-----
MIIBrTCCAVOgAwIBAgIUWHuHMxHhGW/888kY/JKJ8EO1K5owCgYIKoZIzj0EAwIw
FTETMBEGA1UEAwwKRXhhbXBsZS1DQTAgFw0yNjEyMjcwNDM4NTlaGA8yMTI2MTIw
MzA0Mzg1OVowFTETMBEGA1UEAwwKRXhhbXBsZS1DQTBZMBMGByqGSM49AgEGCCqG
SM49AwEHA0IABEGKBmzu524BmdiO4oQQSWrMlEC6TXwHUj7JSxQqf5P35pqm2bfG
ZhMkb6HeyXRoQvnkDvl0zlOp2nsY96kfItCjfzB9MB0GA1UdDgQWBBRvAKUF0O1C
6xnPKXKgYB6xGmt8+TAfBgNVHSMEGDAWgBRvAKUF0O1C6xnPKXKgYB6xGmt8+TAP
BgNVHRMBAf8EBTADAQH/MCoGA1UdEQQjMCGCEHNob3AuZXhhbXBsZS5jb22CDSou
ZXhhbXBsZS5vcmcwCgYIKoZIzj0EAwIDSAAwRQIhAN2fmf7RcRoTxTcz4wDzOsyS
qKf0HXSnQfzeGISVM+FDAiAGJy4HvhNg/POpq056huYCmc3monzdFhrr55/nuvjC
Yg==
-----END CERTIFICATE-----`;

/** @type {(name: string, group: string, memory?: number) => string} */
const job = (name, group, memory = 32) => `job "${name}" {
  group "main" {
    ${group}
    task "main" {
      driver = "mock_driver"
      config { run_for = "1h" }
      resources { memory = ${memory} }
    }
  }
}`;

/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole("main").getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const follow = (page, name) => page.getByRole("main").getByRole("link", { name, exact: true }).click();
/** @type {(page: Page, text: string | RegExp) => import("playwright-core").Locator} */
const row = (page, text) => page.getByRole("row").filter({ hasText: text });

/** @type {(page: Page, name: string) => Promise<void>} */
async function confirm(page, name) {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** The status of a request through the ingress; 0 while that does not listen. */
const visitCart = () =>
  fetch(`http://${new URL(agent).hostname}:8081/cart`).then(
    (response) => response.status,
    () => 0,
  );

const node = await eventually("the node is ready", async () =>
  (await api("/nodes")).find((/** @type {{Status: string}} */ it) => it.Status === "ready"),
);
await runJob(
  job(
    "shop",
    `count = 2
    network {
      port "http" {}
    }
    service {
      name     = "shop"
      provider = "nomad"
      port     = "http"
      tags     = [
        "public",
        "traefik.http.routers.shop.rule=Host(\`shop.example.com\`)",
        "traefik.http.routers.shop.tls=true",
        "traefik.http.routers.cart.rule=PathPrefix(\`/cart\`)",
      ]
    }`,
  ),
);
await runJob(job("huge", "", 10_000_000));

browse("services show their instances, routes and certificates", async (page) => {
  await api("/var/ingress/certificates/shop", { body: { Items: { certificate: CERTIFICATE } } });
  await api("/var/ingress/certificates/broken", {
    body: { Items: { certificate: "-----BEGIN CERTIFICATE-----\nMIIB" } },
  });
  await page.goto("services");
  await row(page, "0 of 2").waitFor();
  // An instance without checks is ready once its port accepts connections.
  const [ready, other] = await api("/service/shop");
  createServer((_, response) => response.writeHead(507, { Connection: "close" }).end())
    .listen(ready.Port, ready.Address)
    .unref();
  await row(page, "1 of 2").getByText(`:${ready.Port}`).waitFor();
  // A later test finds this request, so that none waits for the proxy's report.
  await eventually("the ingress reaches the shop", async () => (await visitCart()) === 507);
  await page.getByRole("searchbox").fill("private");
  await page.getByText("The filter hides all services").waitFor();
  await page.getByRole("searchbox").fill("SHO public");
  await row(page, "1 of 2").waitFor();
  await follow(page, "Routes");
  await row(page, "Host(`shop.example.com`)").getByText("no entry point with TLS").waitFor();
  await row(page, "/cart").getByRole("link", { name: "shop", exact: true }).first().click();
  await row(page, `:${ready.Port}`).getByText("passing").waitFor();
  await row(page, `:${other.Port}`).getByText("starting").waitFor();
  await follow(page, "Services");
  await follow(page, "Certificates");
  const expires = new Date(new X509Certificate(CERTIFICATE).validTo).toISOString().slice(0, 10);
  await row(page, "shop.example.com, *.example.org")
    .filter({ hasText: /days.*Example-CA/ })
    .getByText(expires)
    .waitFor();
  await row(page, "broken").getByText("has no certificate in PEM").waitFor();
});

browse("a variable is created, hides its values, and asks about a value that was changed meanwhile", async (page) => {
  const stored = async () => (await api("/var/apps/shop/db")).Items;
  await page.goto("variables");
  await follow(page, "Create a variable");
  await page.getByLabel("Path").and(page.getByRole("textbox")).fill("apps/shop/db");
  await page.getByLabel("Key 1", { exact: true }).fill("password");
  await page.getByLabel("Value 1").fill("first\nsecret");
  await press(page, "Save");
  await confirm(page, "Save");
  await row(page, "password").getByRole("img", { name: "hidden" }).waitFor();
  assert.deepEqual(await stored(), { password: "first\nsecret" });
  assert(!(await page.content()).includes("first\nsecret"));
  await press(page, "Show values");
  await page.getByText("first secret").waitFor();

  await follow(page, "Edit");
  await page.getByLabel("Value 1").fill("mine");
  await api("/var/apps/shop/db", { body: { Items: { password: "theirs", user: "ann" } } });
  await press(page, "Show values");
  await press(page, "Save");
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.getByRole("radio", { name: "Write mine: mine" }).waitFor();
  await inspect(page, "variable-conflict");
  await dialog.getByRole("radio", { name: "Keep the stored value: theirs" }).check();
  await confirm(page, "Save");
  assert.deepEqual(await stored(), { password: "theirs", user: "ann" });

  await api("/var/apps/shop/db", { body: { Items: { ini: "a\r\nb\r\n" }, Readers: ["web"] } });
  await follow(page, "Edit");
  await page.getByLabel("Value 1").fill("a\nb\nc\n");
  await api("/var/apps/shop/db", { method: "DELETE" });
  await press(page, "Save");
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.getByRole("checkbox", { name: "Create it again" }).check();
  await confirm(page, "Save");
  const { Items, Readers } = await api("/var/apps/shop/db");
  assert.deepEqual([Items, Readers], [{ ini: "a\r\nb\r\nc\r\n" }, ["web"]]);

  await follow(page, "Variables");
  // Folders come with more than 20 variables.
  await row(page, "apps/shop/db").waitFor();
  for (let number = 0; number < 20; number++) await api(`/var/many/${number}`, { body: { Items: { a: "b" } } });
  await page.reload();
  await row(page, "apps/").getByText("1 variable").waitFor();
  await page.getByRole("searchbox").fill("SHOP db");
  await follow(page, "apps/shop/db");
  await press(page, "Delete");
  await confirm(page, "Delete");
  assert.deepEqual(await api("/vars?prefix=apps"), []);
});

browse("a hidden value is not drawn, and is cut and pasted as it is", async (page) => {
  await api("/var/moved", { body: { Items: { a: "two\nlines", b: "old" } } });
  await page.goto("variables/var/moved@default");
  await follow(page, "Edit");
  const [first, second] = [page.getByLabel("Value 1"), page.getByLabel("Value 2")];
  /** @param {string} text */
  const pictures = async (text) => {
    await second.fill(text);
    const plain = await second.screenshot();
    await second.press("Control+a");
    return Buffer.concat([plain, await second.screenshot()]);
  };
  assert((await pictures("1234")).equals(await pictures("4321")), "the value can be read");

  await first.press("Control+a");
  await first.press("Control+x");
  await second.press("Control+a");
  await second.press("Control+v");
  await press(page, "Save");
  await confirm(page, "Save");
  assert.deepEqual((await api("/var/moved")).Items, { a: "", b: "two\nlines" });
  await api("/var/moved", { method: "DELETE" });
});

browse("the traffic of a service is shown in the list, in charts and by router", async (page) => {
  await pollOften(page);
  // The first request may be older than the minute that counts.
  await visitCart();
  await page.goto("services");
  await row(page, /shop.*\/s.*100 %.*\d m?s/).waitFor();
  await inspect(page, "services");
  await follow(page, "Routes");
  await row(page, /cart.*100 %/)
    .getByRole("link", { name: "shop" })
    .first()
    .click();
  await page.getByRole("figure", { name: "Requests" }).getByText(/\d\/s/).first().waitFor();
  await page.getByRole("table", { name: "Traffic by router" }).getByText("cart").waitFor();
  await inspect(page, "service");
});

browse("an evaluation says what it could not place, and leads to the one that waits", async (page) => {
  await page.goto("evaluations?search=huge");
  await row(page, "Could not place main").filter({ hasText: "job-register" }).getByRole("link").first().click();
  await page.getByText("1 node without room: memory").waitFor();
  await inspect(page, "evaluation");
  await row(page, "waits for room").getByRole("link").click();
  await row(page, "led to this").waitFor();
  await row(page, "this one").locator(".branch").waitFor();
  await navigate(page, "Evaluations");
  await page.getByRole("combobox", { name: "Status" }).selectOption("blocked");
  await row(page, "job-register").first().waitFor({ state: "detached" });
  await row(page, "huge").getByText("blocked", { exact: true }).waitFor();
});

browse("the queue shows what waits, and a parent's children are held and cancelled", async (page) => {
  const parent = job("render", "", 10_000_000).replace("group", 'type = "batch"\n  parameterized {}\n  group');
  await runJob(parent);
  await orch(["job", "dispatch", "-detach", "render"]);
  await page.goto("queue");
  await row(page, "render/dispatch-")
    .getByText(/memory/)
    .waitFor();
  await inspect(page, "queue");
  await press(page, "Hold render");
  await confirm(page, "Hold");
  await row(page, "render/dispatch-").getByText("the queue of its parent is held").waitFor();
  await press(page, "Cancel the children of render");
  await confirm(page, "Cancel children");
  await row(page, "render/dispatch-").waitFor({ state: "detached" });
});

browse("a volume is created, freed of its claim, deleted, restored and erased", async (page) => {
  await page.goto("storage");
  await press(page, "Create a volume");
  await page.getByLabel("Name", { exact: true }).fill("notes");
  await confirm(page, "Create");
  await page.getByRole("heading", { name: "notes" }).waitFor();
  await runJob(
    job(
      "notes",
      `volume "data" {
      type   = "host"
      source = "notes"
      sticky = true
    }`,
    ),
  );
  await row(page, "running").waitFor();
  await page.getByRole("table", { name: "Claims" }).waitFor();
  await inspect(page, "volume");
  await press(page, "Delete");
  await page.getByRole("dialog").getByText("notes is in use").waitFor();
  await page.keyboard.press("Escape");
  await api("/job/notes", { method: "DELETE" });
  await page.getByText("No allocation uses it").waitFor();
  await press(page, "Free the claim of notes");
  await confirm(page, "Free");
  assert.deepEqual(await api("/volumes/claims"), []);
  await follow(page, "Volumes");
  await row(page, node.Name).getByRole("link", { name: "notes" }).click();
  const [{ ID }] = await api("/volumes?type=host");
  writeFileSync(join((await api(`/volume/host/${ID}`)).HostPath, "note"), "kept");
  const moveToTrash = async () => {
    await press(page, "Delete");
    await page.getByLabel("to confirm").fill("notes");
    await confirm(page, "Delete");
    assert.deepEqual(await api("/volumes?type=host"), []);
    await follow(page, "Trash");
  };
  await moveToTrash();
  await row(page, "notes").waitFor();
  await inspect(page, "trash");
  await press(page, "Restore notes");
  await confirm(page, "Restore");
  assert.equal(readFileSync(join((await api(`/volume/host/${ID}`)).HostPath, "note"), "utf8"), "kept");

  await moveToTrash();
  await press(page, "Erase notes");
  await page.getByLabel("to confirm").fill("notes");
  await confirm(page, "Erase");
  await page.getByText("Nothing in the trash").waitFor();
});

browse("a CSI volume shows why it is not attached", async (page) => {
  await pollOften(page);
  const store = mkdtempSync(join(tmpdir(), "orch-csi-"));
  after(() => rmSync(store, { recursive: true }));
  mkdirSync(join(store, "faults"));
  writeFileSync(join(store, "faults/ControllerPublishVolume"), "INTERNAL <b>the array</b> is offline");
  const python = execFileSync("python3", ["-c", "import sys; print(sys.executable, end='')"]);
  const repository = new URL("../../..", import.meta.url).pathname;
  await orch([
    "job",
    "run",
    "-detach",
    `-var=repository=${repository}`,
    `-var=python=${python}`,
    `-var=store=${store}`,
    `${repository}examples/csi/plugin.hcl`,
  ]);
  await page.goto("storage/plugins");
  await row(page, "strict.test").getByText("1 of 1").first().waitFor();
  await orch(["volume", "create", `${repository}examples/csi/volume.hcl`]);
  await runJob(
    job(
      "stores",
      `volume "data" {
      type            = "csi"
      source          = "pgdata"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }`,
    ),
  );
  await follow(page, "CSI volumes");
  await follow(page, "pgdata");
  await row(page, "<b>the array</b> is offline").getByText("orch plugin status strict").waitFor();
  await inspect(page, "csi-volume");
  for (const name of ["stores", "plugin"]) await api(`/job/${name}?purge=true`, { method: "DELETE" });
});

browse("servers show their leader and log, and give a backup", async (page) => {
  await page.goto("servers");
  await row(page, "leader").getByText("healthy").waitFor();
  await page.getByText("If it fails, tasks keep running").waitFor();
  assert.equal(await page.getByRole("columnheader", { name: "Entries behind" }).count(), 0);
  await inspect(page, "servers");
  await press(page, "Download a backup");
  const [download] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download")]);
  assert.equal(readFileSync(await download.path()).readUInt16BE(), 0x1f8b, "a backup is gzipped");
  await follow(page, "Log");
  await page.getByRole("log").getByText("Following at level info").waitFor();
  await api("/client/metadata", { body: { Meta: { room: "cellar" } } });
  await page.getByRole("log").getByText("node metadata changed").waitFor();
  await page.goto("settings/tokens");
  await page.getByText("Access control is off").waitFor();
});

test("`orch ui` finds a node by its name", async () => {
  assert.match(await orch(["ui", "-show-url", node.Name]), new RegExp(`/ui/clients/${node.ID}`));
});

browse("a node shows its use, takes metadata, and is drained after a preview", async (page) => {
  const stored = () => api(`/node/${node.ID}`);
  await page.goto("clients");
  await follow(page, node.Name);
  await page.getByRole("figure", { name: "Memory" }).waitFor();
  await row(page, "shop").first().waitFor();
  await inspect(page, "node");
  await follow(page, "Metadata");
  await press(page, "Add metadata");
  await page.getByLabel("Name", { exact: true }).fill("rack");
  await page.getByLabel("Value").fill("<b>r1</b>");
  await confirm(page, "Save");
  await row(page, "<b>r1</b>").waitFor();
  assert.equal((await api("/client/metadata")).Meta.rack, "<b>r1</b>");
  await press(page, "Remove rack");
  await confirm(page, "Remove");
  await row(page, "rack").waitFor({ state: "detached" });
  await press(page, "Make ineligible");
  await confirm(page, "Make ineligible");
  assert.equal((await stored()).SchedulingEligibility, "ineligible");
  await press(page, "Make eligible");
  await confirm(page, "Make eligible");

  await follow(page, "Nodes");
  await row(page, "mock_driver").waitFor();
  await inspect(page, "nodes");
  await page.getByRole("checkbox", { name: `Select ${node.Name}` }).check();
  await press(page, "Drain");
  await page
    .getByRole("dialog")
    .getByRole("row")
    .filter({ hasText: "shop" })
    .getByText("cannot move", { exact: true })
    .waitFor();
  await inspect(page, "drain");
  assert.equal((await stored()).DrainStrategy, null);
  await page.getByLabel("Deadline").selectOption("4 hours");
  await confirm(page, "Drain");
  // The shop has nowhere to go, so the drain lasts.
  assert.equal((await stored()).DrainStrategy.Deadline, 4 * 3600e9);
  await press(page, `Cancel drain of ${node.Name}`);
  await confirm(page, "End the drain");
  const { DrainStrategy, SchedulingEligibility } = await stored();
  assert.deepEqual([DrainStrategy, SchedulingEligibility], [null, "eligible"]);

  await press(page, "Add a node");
  await page.getByRole("button", { name: "Create a join token" }).click();
  await page.getByText(/^ORCH_JOIN_TOKEN=orch1\.\S+ orch agent -client .* -servers=\S+:\d+$/).waitFor();
});

browse(
  "the first page asks for a node if there is none; of many, it counts the full ones and draws boxes that open them",
  async (page) => {
    const overview = await api("/orch/overview");
    let nodes = 0;
    await page.route("**/v1/orch/overview?*", (route) => {
      const Nodes = Array.from({ length: nodes }, (_, index) => ({
        ...overview.Nodes[0],
        ID: `id-${index}`,
        Name: `node-${index}`,
      }));
      const Problems = Nodes.slice(0, 40).map(({ ID, Name }) => ({ Kind: "node", ID, Name, State: "full" }));
      return route.fulfill({ json: { ...overview, Nodes, Problems } });
    });
    await page.goto("");
    await page.locator(".page-head + *").getByRole("link", { name: "Add a node" }).waitFor();
    nodes = 100;
    await page.reload();
    const boxes = page.getByRole("img", { name: /^100 nodes/ }).and(page.locator("[height]"));
    await page
      .getByRole("region", { name: "What needs you" })
      .getByRole("listitem")
      .getByRole("link", { name: "40 nodes" })
      .waitFor();
    await boxes.click({ position: { x: 75, y: 40 } });
    await page.waitForURL("**/clients/id-1");
  },
);
