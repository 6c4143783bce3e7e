// Signing in, and the pages about access control. The agent has access control and an audit log, and is not bootstrapped.
import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { agent, api, browse, eventually, inspect, navigate, orch, runJob } from "./harness.js";
import { meshEdge, reportCalls } from "./mesh_calls.js";

/** @import {Page} from "playwright-core" */

const root = (await api("/acl/bootstrap", { method: "PUT" })).SecretID;
process.env.ORCH_TOKEN = root;
const READ_ONLY = `namespace "*" {\n  policy = "read"\n}\nnode {\n  policy = "read"\n}\n`;
await api("/acl/policy/look", { body: { Name: "look", Rules: READ_ONLY } });

const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });

/** @param {object} claims */
function jwt(claims) {
  const now = Math.floor(Date.now() / 1000);
  const parts = [
    { alg: "RS256", kid: "one" },
    { aud: "orch", sub: "ann", iat: now, exp: now + 3600, ...claims },
  ];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
}

/** A provider of OpenID Connect that lets everybody in. Returns its address. */
async function startProvider() {
  let nonce = "";
  const server = createServer((request, response) => {
    const {
      pathname,
      searchParams: query,
      origin: issuer,
    } = new URL(request.url ?? "", `http://${request.headers.host}`);
    if (pathname === "/authorize") {
      nonce = query.get("nonce") ?? "";
      response
        .writeHead(302, { Location: `${query.get("redirect_uri")}?code=the-code&state=${query.get("state")}` })
        .end();
      return;
    }
    const answer = {
      "/keys": { keys: [{ ...publicKey.export({ format: "jwk" }), kid: "one", alg: "RS256" }] },
      "/token": { access_token: "unused", token_type: "Bearer", id_token: jwt({ iss: issuer, nonce }) },
    }[pathname] ?? {
      issuer,
      authorization_endpoint: `${issuer}/authorize`,
      token_endpoint: `${issuer}/token`,
      jwks_uri: `${issuer}/keys`,
    };
    response.writeHead(200, { "Content-Type": "application/json", Connection: "close" }).end(JSON.stringify(answer));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  server.unref();
  return `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
}

/** @type {(Name: string, Type: string, Config: object) => Promise<void>} */
async function addMethod(Name, Type, Config) {
  await api("/acl/auth-method", {
    body: { Name, Type, TokenLocality: "local", MaxTokenTTL: "2h", Config: { BoundAudiences: ["orch"], ...Config } },
  });
  await api("/acl/binding-rule", { body: { AuthMethod: Name, BindType: "policy", BindName: "look" } });
}

await addMethod("ci", "JWT", { JWTValidationPubKeys: [publicKey.export({ type: "spki", format: "pem" })] });
const AllowedRedirectURIs = [`${agent}/ui/settings/tokens`];
await addMethod("sso", "OIDC", {
  OIDCDiscoveryURL: await startProvider(),
  OIDCClientID: "orch",
  OIDCClientSecret: "secret",
  AllowedRedirectURIs,
});

/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole("main").getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const follow = (page, name) => page.getByRole("main").getByRole("link", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const confirm = (page, name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const heading = (page, name) => page.getByRole("heading", { name, exact: true }).waitFor();
/** @type {(page: Page) => Promise<{local: string, session: string, cookie: string}>} */
const storage = (page) =>
  page.evaluate(() => ({
    local: JSON.stringify(localStorage),
    session: JSON.stringify(sessionStorage),
    cookie: document.cookie,
  }));

/** @type {(page: Page, secret: string) => Promise<void>} */
async function signIn(page, secret) {
  await page.getByLabel("Secret ID of a token").fill(secret);
  await press(page, "Sign in with the token");
}

browse(
  "a token that may only read is checked, returns to the page, changes nothing, and is stored nowhere",
  async (page) => {
    const { SecretID } = await api("/acl/token", {
      body: { Name: "reader", Type: "client", Policies: ["look"], ExpirationTTL: "2h" },
    });
    /** @type {string[]} */
    const addresses = [];
    page.on("request", (request) => addresses.push(request.url()));
    page.on("framenavigated", (frame) => addresses.push(frame.url()));
    await page.goto("clients?sort=name");
    await page.getByLabel("Remember in this tab").uncheck();
    await signIn(page, "11111111-2222-3333-4444-555555555555");
    await page.getByRole("alert").getByText("You are not signed in").waitFor();
    await inspect(page, "sign-in");
    await signIn(page, SecretID);
    await page.waitForURL(`${agent}/ui/clients?sort=name`);

    await page.getByRole("button", { name: /^Drain / }).click();
    await page.getByRole("dialog").getByText("Your token may not read the preview").waitFor();
    await confirm(page, "Drain");
    await page.getByRole("dialog").getByText("Your token may not do this").waitFor();
    await confirm(page, "Cancel");
    assert.equal((await api("/nodes"))[0].Drain, false);
    await reportCalls(page, [meshEdge("web", "db")]);
    await navigate(page, "Mesh");
    await press(page, "Deny web → db");
    await page.getByRole("dialog", { name: "Cannot deny web → db" }).getByText("Your token may not do this").waitFor();
    await confirm(page, "Close");
    await page.getByRole("link", { name: "Access" }).click();
    await follow(page, "Tokens");
    await page.getByText("Your token may not read tokens").waitFor();

    await page.getByRole("link", { name: "reader" }).click();
    await page.getByRole("region", { name: "Policy look" }).getByText('policy = "read"').waitFor();
    const rights = page.getByRole("table", { name: "Rights" });
    await rights
      .getByRole("row", {
        name: "every namespace list jobs · read jobs and their allocations · read volumes",
        exact: true,
      })
      .waitFor();
    await rights.getByRole("row", { name: "nodes read", exact: true }).waitFor();
    await page.getByText(/^in (1|2) h$/).waitFor();
    await inspect(page, "token");
    assert(!JSON.stringify([addresses, await storage(page), await page.content()]).includes(SecretID));
    await press(page, "Sign out");
    await heading(page, "Sign in");
    await page.goto("mesh/intentions?namespace=default");
    await heading(page, "Sign in");
  },
);

browse("a token signs in while only stale reads are answered", async (page) => {
  await page.route(
    (url) => url.pathname.startsWith("/v1/") && !url.searchParams.has("stale"),
    (route) => route.fulfill({ status: 500, body: "No cluster leader" }),
  );
  await page.goto("settings/tokens");
  await page.getByLabel("JWT", { exact: true }).waitFor();
  await signIn(page, root);
  await heading(page, "Your token");
});

browse(
  "a remembered token stays in the tab's storage until it signs out, and `back` does not lead out of the UI",
  async (page) => {
    await page.goto("settings/tokens?back=/ui/../v1/jobs");
    await page.getByLabel("Remember in this tab").check();
    await signIn(page, root);
    await heading(page, "Your token");
    assert.equal(new URL(page.url()).pathname, "/ui/settings/tokens");
    await page.reload();
    await page.getByText("This token may do everything").waitFor();
    const { local, session } = await storage(page);
    assert.deepEqual([local.includes(root), session.includes(root)], [false, true]);
    await press(page, "Sign out");
    await heading(page, "Sign in");
    assert(!(await storage(page)).session.includes(root));
  },
);

/**
 * Signs a tab in, opens a second one, and takes the first to a page outside of the UI. Returns the second.
 * @param {Page} page
 */
async function leaveSignedIn(page) {
  await page.goto("settings/tokens");
  await signIn(page, root);
  await heading(page, "Your token");
  const other = await page.context().newPage();
  await other.goto("settings/tokens?back=/ui/settings/tokens");
  await heading(other, "Your token");
  await page.goto("about:blank");
  return other;
}

for (const closesOther of [false, true]) {
  browse(`a tab that was away follows the sign-out of ${closesOther ? "a closed" : "an open"} tab`, async (page) => {
    const other = await leaveSignedIn(page);
    await press(other, "Sign out");
    await heading(other, "Sign in");
    if (closesOther) await other.close();
    await page.goBack();
    await page.getByLabel("Secret ID of a token").waitFor();
    assert(!(await storage(page)).session.includes(root));
    if (!closesOther) await heading(other, "Sign in");
  });
}

browse("a tab that was away takes the token with which another has signed in meanwhile", async (page) => {
  const { SecretID } = await api("/acl/token", { body: { Name: "next", Type: "client", Policies: ["look"] } });
  const other = await leaveSignedIn(page);
  await signIn(other, SecretID);
  await other.getByRole("link", { name: "next", exact: true }).waitFor();
  await page.goBack();
  await page.getByRole("link", { name: "next", exact: true }).waitFor();
  assert(!(await storage(page)).session.includes(root));
});

browse("a sign-out reaches the other tabs of a browser without shared workers", async (page) => {
  await page.context().addInitScript(() => Reflect.deleteProperty(window, "SharedWorker"));
  const other = await page.context().newPage();
  for (const tab of [page, other]) {
    await tab.goto("settings/tokens");
    await signIn(tab, root);
    await heading(tab, "Your token");
  }
  await press(other, "Sign out");
  await heading(page, "Sign in");
  assert(!(await storage(page)).session.includes(root));
});

browse(
  "a JWT and a provider of OpenID Connect sign in, and a login that this tab has not begun does not",
  async (page) => {
    await page.goto("settings/tokens?code=foreign&state=foreign");
    await page.getByText("This tab has not begun that login").waitFor();
    assert.equal(page.url(), `${agent}/ui/settings/tokens`);
    await page.getByLabel("JWT", { exact: true }).fill(jwt({}));
    await press(page, "Sign in with the JWT");
    await page.getByRole("link", { name: "JWT-ci" }).waitFor();
    await press(page, "Sign out");

    await page.goto("settings/tokens?back=/ui/evaluations");
    await press(page, "Sign in with sso");
    await page.getByRole("link", { name: "OIDC-sso" }).waitFor();
    await page.waitForURL(`${agent}/ui/evaluations`);
    assert.deepEqual(Object.keys(JSON.parse((await storage(page)).session)), ["orch.token"]);
    await page.goBack();
    await page.waitForURL(`${agent}/ui/settings/tokens`);
  },
);

browse("a login is remembered if the provider answers before the hub has started", async (page) => {
  // After the provider's redirect, the hub gets no message until the tab has signed in.
  await page.addInitScript(() => {
    if (!location.search.includes("code=")) return;
    const post = MessagePort.prototype.postMessage;
    /** @type {unknown[]} */
    const held = [];
    MessagePort.prototype.postMessage = function (/** @type {{token?: string}} */ message) {
      held.push(message);
      if (!message.token) return;
      MessagePort.prototype.postMessage = post;
      for (const it of held) this.postMessage(it);
    };
  });
  await page.goto("settings/tokens?back=/ui/evaluations");
  await press(page, "Sign in with sso");
  await page.getByText("No evaluations").waitFor();
  assert.deepEqual(Object.keys(JSON.parse((await storage(page)).session)), ["orch.token"]);
});

browse("policies, roles, tokens and namespaces are created, edited and deleted", async (page) => {
  /** @type {(noun: string, name: string) => Promise<void>} */
  const begin = async (noun, name) => {
    await follow(page, `Create a ${noun}`);
    await page.getByLabel("Name", { exact: true }).fill(name);
  };
  /** @param {string} action */
  const finish = async (action) => {
    await press(page, action);
    await confirm(page, action);
    await heading(page, "Access");
  };
  await page.goto("settings/tokens?back=/ui/administration");
  await signIn(page, root);

  await begin("policy", "deploy");
  await finish("Create");
  await follow(page, "deploy");
  await page.getByLabel("Rules").fill('namespace "apps" { policy = "write" }');
  await inspect(page, "policy");
  await finish("Save");
  assert.equal((await api("/acl/policy/deploy")).Rules, 'namespace "apps" { policy = "write" }');
  assert.equal((await api("/acl/policy/look")).Rules, READ_ONLY);

  await follow(page, "Roles");
  await begin("role", "ops");
  await page.getByRole("checkbox", { name: "deploy" }).check();
  await finish("Create");
  assert.deepEqual((await api("/acl/role/name/ops")).Policies, [{ Name: "deploy" }]);

  await follow(page, "Tokens");
  await begin("token", "pipeline");
  await page.getByRole("checkbox", { name: "ops" }).check();
  await finish("Create");
  const token = await page.getByRole("dialog").locator("code").innerText();
  await confirm(page, "Close");
  await page.getByRole("row").filter({ hasText: "pipeline" }).getByText("role ops").waitFor();
  await inspect(page, "tokens");
  await follow(page, "pipeline");
  await page.getByRole("checkbox", { name: "look" }).check();
  assert(!(await page.content()).includes(token));
  await finish("Save");
  const { Policies, Roles } = await api("/acl/token/self", { token });
  assert.deepEqual([Policies, Roles[0].Name], [["look"], "ops"]);
  await follow(page, "pipeline");
  await finish("Delete");
  await assert.rejects(api("/acl/token/self", { token }), /403/);

  await api("/quota", { body: { Name: "small", Limits: [{ Region: "global", RegionLimit: { MemoryMB: 2048 } }] } });
  await api("/namespace/apps", { body: { Name: "apps", Meta: { owner: "ann" } } });
  await follow(page, "Namespaces");
  await follow(page, "apps");
  await page.getByLabel("Quota").fill("small");
  await finish("Save");
  const { Quota, Meta } = await api("/namespace/apps");
  assert.deepEqual([Quota, Meta], ["small", { owner: "ann" }]);
  await follow(page, "Quotas");
  await page.getByRole("row").filter({ hasText: "small" }).getByText("of 2 GiB").waitFor();

  await follow(page, "Audit log");
  await page
    .getByRole("row", { name: /Bootstrap Token Create or update a namespace: apps done, 200/ })
    .first()
    .waitFor();
  await page
    .getByText(/^last of \d+ refused reads$/)
    .first()
    .waitFor();
  await inspect(page, "audit");
  await page.getByRole("searchbox").fill("self refused");
  await page.getByRole("row", { name: "done, 200" }).first().waitFor({ state: "detached" });
  await page.getByRole("row", { name: "GET /v1/acl/token/self refused, 403" }).first().waitFor();
  await page.getByRole("searchbox").fill("update APPS bootstrap");
  await page.getByRole("row", { name: "refused, 403" }).first().waitFor({ state: "detached" });
  await page.getByText("to the oldest kept record").waitFor();
  assert.deepEqual(new Set(await page.locator("tbody strong").allTextContents()), new Set(["apps"]));
});

browse(
  "`orch ui -authenticate` signs in once; versions and variables name tokens and policies, and a terminal gets the token",
  async (page) => {
    await api("/var/nomad/jobs/web", { body: { Items: { colour: "blue" } } });
    await api("/acl/policy/secrets", {
      body: { Rules: 'namespace "default" { variables { path "nomad/*" { capabilities = ["read"] } } }' },
    });
    await runJob(`job "web" {
    task "app" {
      template {
        destination = "local/colour"
        data        = "{{ with nomadVar \\"nomad/jobs/web\\" }}{{ .colour }}{{ end }}"
      }
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["300"]
      }
    }
  }`);
    await eventually("the task runs", async () => (await api("/job/web/allocations"))[0]?.ClientStatus === "running");
    const address = (await orch(["ui", "-authenticate", "-show-url", "web"])).trim().replace("URL for web UI: ", "");
    await page.goto(address);
    await heading(page, "web");
    assert.equal(page.url(), `${agent}/ui/jobs/web@default`);
    await follow(page, "Versions");
    await page.getByRole("row", { name: /Version 0 .* by Bootstrap Token/ }).waitFor();
    await follow(page, "Variables");
    await follow(page, "nomad/jobs/web");
    await page.getByRole("row", { name: /^web .* reads it$/ }).waitFor();
    await page.getByRole("row", { name: /^secrets .*read/ }).waitFor();
    await inspect(page, "variable");
    const other = await page.context().newPage();
    await other.goto("exec/web?namespace=default");
    await other.getByText("connected", { exact: true }).waitFor();
    await other.keyboard.type("echo in-$NOMAD_TASK_NAME\n");
    await other.getByText("in-app").waitFor();
    await other.goto(address);
    await other.getByText("The link cannot sign you in").waitFor();
  },
);
