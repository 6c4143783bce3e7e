// Each editor meets an edit in a second tab and an expired token; and a page meets a sign-out and a frozen agent.
import assert from "node:assert/strict";
import { field, hasToken, openSignedIn, press, RULES, signIn, typing } from "./form_steps.js";
import { api, browse, eventually, orch, pollOften } from "./harness.js";
import "./merge.test.js";

/** @import {Page} from "playwright-core" */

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
    await openSignedIn(second, address, "second");
    await field(second, edit.label).fill("theirs");
    await edit.other(second);
    await save(second);
    await second.getByRole("status").getByText("Saved").waitFor();

    await page.bringToFront();
    await hasToken(page, "second");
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
  await page.bringToFront();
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

browse("a page says so when one of its reads fails, until that succeeds again", async (page) => {
  await pollOften(page);
  await openSignedIn(page, "notifiers");
  await page.getByText("No notifiers").waitFor();
  await page.route("**/v1/orch/notifiers?*", (route) => route.fulfill({ status: 502, body: "the proxy has failed" }));
  await page.getByText(/A part of this page is .* old/).waitFor();
  await page.getByText("not current", { exact: true }).waitFor();
  await page.unroute("**/v1/orch/notifiers?*");
  await page.getByText("live", { exact: true }).waitFor();
});

browse("a token expires after a number of days", async (page) => {
  await openSignedIn(page, "administration/tokens/new");
  await typing({ Name: "daily", "Expires after": "1d" })(page);
  await page.getByRole("checkbox", { name: "base" }).check();
  await press(page, "Create");
  await press(page.getByRole("dialog"), "Create");
  await page.getByText("Copy it now").waitFor();
  const created = (await api("/acl/tokens")).find((/** @type {any} */ it) => it.Name === "daily");
  assert.equal(Date.parse(created.ExpirationTime) - Date.parse(created.CreateTime), 86_400_000);
});

browse("a form begins in the only namespace of its user", async (page) => {
  await api("/namespace/team", { body: {} });
  await api("/acl/policy/team", { body: { Rules: 'namespace "team" { policy = "write" }' } });
  const { SecretID } = await api("/acl/token", { body: { Type: "client", Policies: ["team"] } });
  await page.goto("settings/tokens?back=/ui/notifiers");
  await page.getByLabel("Secret ID of a token").fill(SecretID);
  await page.getByLabel("Secret ID of a token").press("Enter");
  await press(page, "Add a notifier");
  await page.getByRole("dialog").locator("option:checked", { hasText: "team" }).waitFor({ state: "attached" });
});

browse("a job whose text reads a file is edited as JSON", async (page) => {
  const input = `job "reads" {
    type = "batch"
    parameterized {}
    meta { text = md5(file("${process.argv[1]}")) }
    task "main" {
      driver = "mock_driver"
      config {}
    }
  }`;
  await orch(["job", "run", "-detach", "-"], { input });
  await openSignedIn(page, "jobs/reads/definition");
  await press(page, "Edit");
  await page.getByText("The agent cannot read this text").waitFor();
  await press(page, "Edit the full JSON instead");
  await page.getByRole("textbox", { name: "Job text" }).getByText('"ID": "reads"').waitFor();
  await press(page, "Plan");
  await page.getByText("Plan for the existing job reads").waitFor();
});
