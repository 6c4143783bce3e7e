// Each form meets a name that exists, an expired token, a frozen agent, a lost answer, and an edit in a second tab.
// The agent has access control, and is not bootstrapped.
import assert from "node:assert/strict";
import { api, browse, eventually, runJob } from "./harness.js";
import "./merge.test.js";

/** @import {Locator, Page, Route} from "playwright-core" */

process.env.ORCH_TOKEN = (await api("/acl/bootstrap", { method: "PUT" })).SecretID;
const RULES = 'node { policy = "read" }';
await api("/acl/policy/base", { body: { Rules: RULES } });

/** @type {(id: string, job?: string) => string} */
const spec = (id, job = "") => `job "${id}" {
  ${job}
  group "app" {
    task "main" {
      driver = "mock_driver"
      config { run_for = "1h" }
      resources {
        cpu    = 10
        memory = 16
      }
    }
  }
}`;
await runJob(spec("scaled"));
await runJob(spec("worker", 'type = "batch"\n parameterized {}'));

/** @type {(page: Page, label: string) => Locator} */
const field = (page, label) => page.getByLabel(label, { exact: true }).last();
/** @type {(within: Page | Locator, name: string) => Promise<void>} */
const press = (within, name) => within.getByRole("button", { name, exact: true }).first().click();

/** @type {(route: string, name: string) => Promise<any[]>} */
const named = async (route, name) => (await api(route)).filter((/** @type {any} */ it) => it.Name === name);

/**
 * @typedef {object} Form
 * @property {string} name
 * @property {string} address
 * @property {string} [opener] The button that opens the form's dialog. Without it, the form is on the page.
 * @property {string} [submit] The button on the page that leads to the dialog.
 * @property {string} action The button of the dialog.
 * @property {(page: Page) => Promise<unknown>} fill
 * @property {() => Promise<unknown[]>} stored What the form has written: one element, which shows each further write.
 * @property {(page: Page) => Promise<unknown>} [differ] Changes the filled form, except for the name. Without it, a name may repeat.
 */

/** @type {(fields: Record<string, string>) => (page: Page) => Promise<void>} */
const typing = (fields) => async (page) => {
  for (const [label, text] of Object.entries(fields)) await field(page, label).fill(text);
};

/** @type {(noun: string, part: string, route: string, more?: Form["fill"]) => Form} */
const accessForm = (noun, part, route, more) => ({
  name: `a new ${noun}`,
  address: `administration/${part}/new`,
  submit: "Create",
  action: "Create",
  fill: async (page) => {
    await field(page, "Name").fill("new");
    await more?.(page);
  },
  stored: () => named(route, "new"),
  differ: noun === "token" ? undefined : typing({ Description: "other" }),
});

/** @param {Page} page */
const tickPolicy = (page) => page.getByRole("checkbox", { name: "base" }).check();

/** @type {Form[]} */
const FORMS = [
  {
    name: "a new variable",
    address: "variables/new",
    submit: "Save",
    action: "Save",
    fill: async (page) => {
      await page.getByRole("textbox", { name: "Path" }).fill("new");
      await typing({ "Key 1": "a", "Value 1": "typed" })(page);
    },
    stored: () => api("/vars?prefix=new"),
    differ: typing({ "Value 1": "other" }),
  },
  accessForm("policy", "policies", "/acl/policies"),
  accessForm("role", "roles", "/acl/roles", tickPolicy),
  accessForm("token", "tokens", "/acl/tokens", tickPolicy),
  accessForm("namespace", "namespaces", "/namespaces"),
  {
    name: "new metadata",
    address: `clients/${(await api("/nodes"))[0].ID}/metadata`,
    opener: "Add metadata",
    action: "Save",
    fill: typing({ Name: "new", Value: "typed" }),
    stored: async () => [(await api("/client/metadata")).Meta.new ?? []].flat(),
    differ: typing({ Value: "other" }),
  },
  {
    name: "a new notifier",
    address: "notifiers",
    opener: "Add a notifier",
    action: "Add",
    fill: typing({ Name: "new", URL: "http://127.0.0.1:9/typed" }),
    stored: async () => (await named("/orch/notifiers", "new")).map((it) => it.Origin),
    differ: typing({ URL: "http://127.0.0.1:7/other" }),
  },
  {
    name: "a new intention",
    address: "mesh/intentions",
    opener: "Create an intention",
    action: "Create",
    fill: typing({ Caller: "web", Callee: "db", Description: "typed" }),
    stored: () => api("/intentions"),
    differ: typing({ Description: "other" }),
  },
  {
    name: "a new volume",
    address: "storage",
    opener: "Create a volume",
    action: "Create",
    fill: typing({ Name: "new" }),
    stored: async () => (await named("/volumes?type=host", "new")).map((it) => it.ID),
    differ: async () => {},
  },
  {
    name: "a new template",
    address: "jobs/run",
    opener: "Save as a template",
    action: "Save",
    fill: typing({ Name: "new" }),
    stored: () => api("/vars?prefix=nomad/job-templates"),
    differ: typing({ Description: "other" }),
  },
  {
    name: "a new job",
    address: "jobs/run",
    submit: "Run",
    action: "Run",
    fill: async (page) => {
      await page.getByRole("textbox", { name: "Job text" }).press("Control+a");
      await page.keyboard.insertText(spec("new"));
      await press(page, "Plan");
    },
    stored: async () => (await named("/jobs", "new")).map((it) => it.JobModifyIndex),
  },
  {
    name: "a count",
    address: "jobs/scaled",
    opener: "Scale app",
    action: "Scale",
    fill: typing({ Count: "2" }),
    stored: async () => (await api("/job/scaled/scale")).TaskGroups.app.Events ?? [],
  },
  {
    name: "a dispatch",
    address: "jobs/worker",
    opener: "Dispatch",
    action: "Dispatch",
    fill: typing({ "Payload (optional)": "typed" }),
    stored: async () => (await api("/jobs?prefix=worker/")).map((/** @type {any} */ it) => it.ID),
  },
];

/** @param {Page} page Signs in on the page for that. Returns the function that ends the token. */
async function signIn(page) {
  const { AccessorID, SecretID } = await api("/acl/token", { body: { Name: "user", Type: "management" } });
  await page.getByLabel("Secret ID of a token").fill(SecretID);
  await page.getByLabel("Secret ID of a token").press("Enter");
  await page.getByRole("link", { name: "user", exact: true }).waitFor();
  return () => api(`/acl/token/${AccessorID}`, { method: "DELETE" });
}

/** @type {(page: Page, address: string) => Promise<() => Promise<unknown>>} */
async function openSignedIn(page, address) {
  await page.goto(`settings/tokens?back=/ui/${address}`);
  return signIn(page);
}

/**
 * Presses a button of the dialog. The agent gets the write, and the page does not get the answer.
 * @type {(page: Page, action: string, end: (route: Route) => Promise<unknown>) => Promise<void>}
 */
async function pressUnanswered(page, action, end) {
  /** @param {Route} route */
  const intercept = async (route) => {
    if (!route.request().headers()["idempotency-key"]) return route.fallback();
    await route.fetch();
    await end(route);
  };
  await page.route("**/v1/**", intercept);
  await press(page.getByRole("dialog"), action);
  await page.getByRole("dialog").getByText("The agent does not answer").waitFor();
  await page.unroute("**/v1/**", intercept);
}

for (const [index, form] of FORMS.entries()) {
  browse(`${form.name} outlasts its token, is written once, and replaces nothing`, async (page) => {
    const dialog = page.getByRole("dialog");
    const fill = async (/** @type {Form["differ"]} */ differ) => {
      if (form.opener) await press(page, form.opener);
      await form.fill(page);
      await differ?.(page);
      if (form.submit) await press(page, form.submit);
    };
    await page.clock.install();
    const expire = await openSignedIn(page, form.address);
    await fill(undefined);

    await expire();
    await press(dialog, form.action);
    const opened = page.context().waitForEvent("page");
    await dialog.getByRole("link", { name: "Sign in, in a new tab" }).click();
    await signIn(await opened);
    await (await opened).close();
    await page.getByRole("link", { name: "user", exact: true, includeHidden: true }).waitFor();
    assert.deepEqual(await form.stored(), []);

    // The forms differ in what they repeat, and not in how the first attempt ends.
    const freeze = () => page.clock.fastForward("01:00");
    await pressUnanswered(page, form.action, index % 2 ? freeze : (route) => route.abort());
    const written = await form.stored();
    assert.equal(written.length, 1);
    await press(dialog, form.action);
    await dialog.getByRole("button", { name: form.action, exact: true }).waitFor({ state: "detached" });
    assert.deepEqual(await form.stored(), written);

    if (!form.differ) return;
    await openSignedIn(page, form.address);
    await fill(form.differ);
    await press(dialog, form.action);
    await dialog.getByText(/(exists already|already exists)/).waitFor();
    assert.deepEqual(await form.stored(), written);
  });
}

/**
 * @typedef {object} Edit
 * @property {string} name
 * @property {() => Promise<{address: string, route: string}>} create
 * @property {string} label The field that both tabs change.
 * @property {(stored: any) => string} value Its stored value.
 * @property {(page: Page) => Promise<unknown>} other Changes another field.
 * @property {(stored: any) => boolean} hasOther
 */

await api("/acl/policy/second", { body: { Rules: RULES } });
await api("/quota", { body: { Name: "small", Limits: [{ Region: "global", RegionLimit: { MemoryMB: 2048 } }] } });

/** @type {(route: string, address: string, body: object, id?: string) => Edit["create"]} `id` is the field that ends both. */
const creating = (route, address, body, id) => async () => {
  const created = await api(route, { body });
  const end = id ? `/${created[id]}` : "";
  return { route: route + end, address: address + end };
};

/** @param {Page} page */
const tickSecond = (page) => page.getByRole("checkbox", { name: "second" }).check();

/** @type {Edit[]} */
const EDITS = [
  {
    name: "variable",
    create: creating("/var/edited", "variables/var/edited@default/edit", { Items: { a: "1", b: "1" } }),
    label: "Value 1",
    value: (it) => it.Items.a,
    other: typing({ "Value 2": "other" }),
    hasOther: (it) => it.Items.b === "other",
  },
  {
    name: "policy",
    create: creating("/acl/policy/edited", "administration/policies/edited", { Rules: RULES }),
    label: "Description",
    value: (it) => it.Description,
    other: typing({ Rules: 'node { policy = "deny" }' }),
    hasOther: (it) => it.Rules.includes("deny"),
  },
  {
    name: "role",
    create: creating("/acl/role", "administration/roles", { Name: "edited", Policies: [{ Name: "base" }] }, "ID"),
    label: "Description",
    value: (it) => it.Description,
    other: tickSecond,
    hasOther: (it) => it.Policies.length === 2,
  },
  {
    name: "token",
    create: creating("/acl/token", "administration/tokens", { Type: "client", Policies: ["base"] }, "AccessorID"),
    label: "Name",
    value: (it) => it.Name,
    other: tickSecond,
    hasOther: (it) => it.Policies.length === 2,
  },
  {
    name: "namespace",
    create: creating("/namespace/edited", "administration/namespaces/edited", {}),
    label: "Description",
    value: (it) => it.Description,
    other: typing({ Quota: "small" }),
    hasOther: (it) => it.Quota === "small",
  },
];

/** @param {Page} page */
async function save(page) {
  await press(page, "Save");
  await press(page.getByRole("dialog"), "Save");
}

for (const edit of EDITS) {
  browse(`two tabs edit a ${edit.name}, and the draft of one outlasts its token`, async (page) => {
    const { address, route } = await edit.create();
    const expire = await openSignedIn(page, address);
    await field(page, edit.label).fill("mine");

    await expire();
    const second = await page.context().newPage();
    await openSignedIn(second, address);
    await field(second, edit.label).fill("theirs");
    await edit.other(second);
    await save(second);
    await second.getByRole("status").getByText("Saved").waitFor();

    assert.equal(await field(page, edit.label).inputValue(), "mine");
    await save(page);
    await page.getByRole("radio", { name: "Write mine" }).check();
    assert.equal(edit.value(await api(route)), "theirs");
    await press(page.getByRole("dialog"), "Save");
    await page.getByRole("status").getByText("Saved").waitFor();
    const stored = await api(route);
    assert.deepEqual([edit.value(stored), edit.hasOther(stored)], ["mine", true]);
  });
}

browse("a sign-out discards the drafts of all tabs", async (page) => {
  await openSignedIn(page, "variables/new");
  await field(page, "Value 1").fill("secret");
  const second = await page.context().newPage();
  await second.goto("settings/tokens");
  await press(second, "Sign out");
  await signIn(page);
  assert.equal(await field(page, "Value 1").inputValue(), "");
});

browse("a page says so when its agent is frozen, and when it answers again", async (page) => {
  await page.clock.install();
  await openSignedIn(page, "servers");
  await page.getByText("live", { exact: true }).waitFor();
  await page.route("**/v1/**", () => {});
  await eventually("a request has passed its deadline", async () => {
    await page.clock.fastForward("00:15");
    return page.getByText(/What you see is .* old/).isVisible();
  });
  await page.getByText("offline", { exact: true }).waitFor();
  await page.unroute("**/v1/**");
  await page.clock.fastForward("00:15");
  await page.getByText("live", { exact: true }).waitFor();
});
