// What the tests of forms share. The agent has access control, and is not bootstrapped.
import { api } from "./harness.js";

/** @import {Locator, Page} from "playwright-core" */

process.env.ORCH_TOKEN = (await api("/acl/bootstrap", { method: "PUT" })).SecretID;
export const RULES = 'node { policy = "read" }';
await api("/acl/policy/base", { body: { Rules: RULES } });

/** @type {(page: Page, label: string) => Locator} */
export const field = (page, label) => page.getByLabel(label, { exact: true }).last();
/** @type {(within: Page | Locator, name: string) => Promise<void>} */
export const press = (within, name) => within.getByRole("button", { name, exact: true }).first().click();

/** @type {(fields: Record<string, string>) => (page: Page) => Promise<void>} */
export const typing = (fields) => async (page) => {
  for (const [label, text] of Object.entries(fields)) await field(page, label).fill(text);
};

/** @type {(page: Page, name: string) => Promise<void>} Waits until the top bar names this token. */
export const hasToken = (page, name) => page.getByRole("link", { name, exact: true, includeHidden: true }).waitFor();

/** @param {Page} page Signs in on the page for that, with a new token. Returns the function that ends the token. */
export async function signIn(page, Name = "user") {
  const { AccessorID, SecretID } = await api("/acl/token", { body: { Name, Type: "management" } });
  await page.getByLabel("Secret ID of a token").fill(SecretID);
  await page.getByLabel("Secret ID of a token").press("Enter");
  await hasToken(page, Name);
  return () => api(`/acl/token/${AccessorID}`, { method: "DELETE" });
}

/** @type {(page: Page, address: string, name?: string) => Promise<() => Promise<unknown>>} */
export async function openSignedIn(page, address, name) {
  await page.goto(`settings/tokens?back=/ui/${address}`);
  return signIn(page, name);
}
