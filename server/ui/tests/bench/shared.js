// What the benchmarks share. Importing it waits until the cluster runs all its allocations.
import assert from "node:assert/strict";
import { api, eventually } from "../harness.js";

/** @import {Browser, Page} from "playwright-core" */

export const JOBS = 50;

await eventually("all allocations run", async () => (await api("/orch/overview?nodes=false")).Jobs.healthy === JOBS);

/** @type {(name: string, measured: string, target?: string) => void} */
export const figure = (name, measured, target = "none") =>
  console.log(`${name.padEnd(64)} ${measured.padEnd(28)} target ${target}`);

/** @type {(values: number[], percent: number) => number} The smallest value that is not exceeded by `percent` of all. */
export const percentile = (values, percent) =>
  values.toSorted((a, b) => a - b)[Math.ceil((values.length * percent) / 100) - 1] ??
  assert.fail("nothing was measured");

/** @type {(page: Page) => Browser} Each of its new pages has a cache and a worker of its own. */
export const browserOf = (page) => page.context().browser() ?? assert.fail();

/**
 * Opens a page, and waits until it has its data.
 * @param {Page} page
 * @param {string} address
 */
export async function open(page, address) {
  await page.goto(address);
  await page.locator("main :is(.card, .empty, .notice)").first().waitFor();
  await page.locator(".loading").first().waitFor({ state: "detached" });
}

/**
 * Downloads all scripts and styles, libraries included, and returns the size of each as it is sent.
 * @param {Page} page Any page of the agent.
 */
export async function downloadAll(page) {
  const script = await page.locator("script[src]").evaluate((/** @type {HTMLScriptElement} */ it) => it.src);
  const sizes = new Map([
    ["app.js", 0],
    ["styles.css", 0],
  ]);
  for (const file of sizes.keys()) {
    const response = await fetch(new URL(file, script));
    assert(response.ok, `the binary has no ${file}`);
    sizes.set(file, Number(response.headers.get("content-length")));
    const text = await response.text();
    const named = file.startsWith("lib/") ? [] : text.matchAll(/"(?:\.\/)?([\w/-]+\.(?:js|css))"/g);
    for (const [, name = ""] of named) sizes.set(name, sizes.get(name) ?? 0);
  }
  return sizes;
}
