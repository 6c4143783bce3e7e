// Each form meets an expired token, a lost answer, a frozen agent, and a name that exists.
import assert from "node:assert/strict";
import { field, hasToken, openSignedIn, press, signIn, typing } from "./form_steps.js";
import { api, browse, runJob } from "./harness.js";

/** @import {Page, Route} from "playwright-core" */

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

/**
 * Presses a button of the dialog. `end` takes the write, and gives the page no answer.
 * @type {(page: Page, action: string, end: (route: Route) => Promise<unknown>) => Promise<void>}
 */
async function pressUnanswered(page, action, end) {
  let ended = () => {};
  const hasEnded = new Promise((resolve) => (ended = () => resolve(undefined)));
  /** @param {Route} route */
  const intercept = async (route) => {
    if (!route.request().headers()["idempotency-key"]) return route.fallback();
    await end(route);
    ended();
  };
  await page.route("**/v1/**", intercept);
  await press(page.getByRole("dialog"), action);
  await hasEnded;
  await page.getByRole("dialog").getByRole("button", { name: action, exact: true, disabled: false }).waitFor();
  await page.getByRole("dialog").getByText("The agent does not answer").waitFor();
  await page.unroute("**/v1/**", intercept);
}

for (const form of FORMS) {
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
    await signIn(await opened, "second");
    await (await opened).close();
    await hasToken(page, "second");
    assert.deepEqual(await form.stored(), []);

    await pressUnanswered(page, form.action, () => page.clock.fastForward("01:00"));
    assert.deepEqual(await form.stored(), []);
    await pressUnanswered(page, form.action, (route) => route.fetch().then(() => route.abort()));
    const written = await form.stored();
    assert.equal(written.length, 1);
    await press(dialog, form.action);
    await dialog.getByRole("button", { name: form.action, exact: true }).waitFor({ state: "detached" });
    assert.deepEqual(await form.stored(), written);

    if (!form.differ) return;
    await openSignedIn(page, form.address, "third");
    await fill(form.differ);
    await press(dialog, form.action);
    await dialog.getByText(/(exists already|already exists)/).waitFor();
    assert.deepEqual(await form.stored(), written);
  });
}
