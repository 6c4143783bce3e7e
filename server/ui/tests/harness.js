// What the tests in a browser share. They run against the agent at ORCH_ADDR, with the binary at ORCH_BIN.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { chromium } from "playwright-core";

/** @import {BrowserContextOptions, Page} from "playwright-core" */

/** @type {(name: string) => string} */
export const env = (name) => process.env[name] ?? assert.fail(`${name} is not set`);

export const agent = env("ORCH_ADDR");
/** Long enough for a debug build on a busy machine. */
const TIMEOUT_MS = 60_000;
const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

const DISABLED_FEATURES = [
  // Each window would load two hidden pages for its address bar, which cost more than the page under test.
  "WebUIOmniboxPopup,WebUIOmniboxAimPopup",
  // This list replaces Playwright's. Its entries that keep the browser off the network, and those that it needs to control pages:
  "AimEnabled,LensOverlay,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch",
  "AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,PaintHolding",
  "HttpsFirstBalancedModeAutoEnable,HttpsUpgrades",
];

const browser = await chromium.launch({
  executablePath: "/usr/bin/chromium",
  args: [
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--no-proxy-server",
    `--disable-features=${DISABLED_FEATURES}`,
  ],
});
after(() => browser.close());

/**
 * Runs the command line, and returns its output. With `browser`, which is the program for `-ui`, its messages instead.
 * @param {string[]} words
 * @param {{input?: string, token?: string, browser?: string, environment?: Record<string, string>}} [options]
 * @returns {Promise<string>}
 */
export const orch = (words, { input = "", token, browser: BROWSER, environment } = {}) =>
  new Promise((resolve, reject) => {
    const options = { env: { ...process.env, ...environment, BROWSER, ...(token && { ORCH_TOKEN: token }) } };
    const child = execFile(env("ORCH_BIN"), words, options, (error, output, messages) =>
      error ? reject(error) : resolve(BROWSER ? messages : output),
    );
    child.stdin?.on("error", () => {}).end(input);
  });

/** @type {(hcl: string, options?: {token?: string}) => Promise<string>} */
export const runJob = (hcl, options) => orch(["job", "run", "-detach", "-"], { input: hcl, ...options });

/**
 * Asks a route below `/v1`.
 * @param {string} route
 * @param {{method?: string, body?: unknown, token?: string}} [options]
 * @returns {Promise<any>}
 */
export async function api(
  route,
  { body, method = body === undefined ? "GET" : "PUT", token = process.env.ORCH_TOKEN } = {},
) {
  const headers = new Headers(token ? { "X-Nomad-Token": token } : {});
  const response = await fetch(`${agent}/v1${route}`, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert(response.ok, `${method} ${route}: ${response.status} ${text}`);
  return JSON.parse(text || "null");
}

/**
 * Waits until `state` returns something.
 * @template T
 * @param {string} what
 * @param {() => Promise<T>} state
 */
export async function eventually(what, state) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    const found = await state();
    if (found) return /** @type {Exclude<NonNullable<T>, false>} */ (found);
    assert(Date.now() < deadline, `timed out waiting until ${what}`);
    await new Promise((done) => setTimeout(done, 50));
  }
}

/**
 * A test with a browser profile of its own. It fails on any uncaught error, and on whatever the content security policy refuses.
 * @param {string} name
 * @param {(page: Page) => Promise<void>} body `page.goto("jobs")` opens `/ui/jobs`.
 * @param {BrowserContextOptions} [options]
 */
export function browse(name, body, options) {
  test(name, async () => {
    const context = await browser.newContext({
      baseURL: `${agent}/ui/`,
      viewport: { width: 1360, height: 850 },
      ...options,
    });
    context.setDefaultTimeout(TIMEOUT_MS);
    /** @type {string[]} */
    const errors = [];
    context.on("weberror", (error) => errors.push(error.error().stack ?? ""));
    context.on("console", (message) => {
      // The browser reports each status of 400 and above, which pages expect and explain.
      const isAnswer = message.text().startsWith("Failed to load resource") && message.location().url.includes("/v1/");
      if (message.type() === "error" && !isAnswer) errors.push(`${message.text()} at ${message.location().url}`);
    });
    const page = await context.newPage();
    try {
      await body(page);
    } catch (error) {
      console.error(errors.join("\n"), await page.locator("body").innerText({ timeout: 1000 }).catch(String));
      throw error;
    } finally {
      await context.close();
    }
    assert.deepEqual(errors, []);
  });
}

/**
 * Opens a page of the navigation, also if it is under "More".
 * @type {(page: Page, name: string) => Promise<void>}
 */
export async function navigate(page, name) {
  const navigation = page.getByRole("navigation", { name: "Main" });
  if (!(await navigation.locator("details[open]").count())) await navigation.getByText("More").click();
  await navigation.getByRole("link", { name }).click();
}

/**
 * Lets the page poll each second, for a test that waits for data without events. Call it before `goto`.
 * @param {Page} page
 */
export const pollOften = (page) =>
  page.addInitScript(() => {
    const original = window.setInterval;
    Reflect.set(window, "setInterval", (/** @type {() => void} */ poll, ms = 0) => original(poll, Math.min(ms, 1000)));
  });

/**
 * Checks the page as it is: axe finds nothing in light and dark, no table is cut off, and at 390 px nothing sticks out.
 * With UI_SCREENSHOTS, the three views are saved in that directory.
 * @param {Page} page
 * @param {string} name
 */
export async function inspect(page, name) {
  const size = page.viewportSize() ?? assert.fail();
  const directory = process.env.UI_SCREENSHOTS;
  /** @param {string} view */
  const save = async (view) => directory && (await page.screenshot({ path: join(directory, `${name}${view}.png`) }));
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(AXE);
  // The second theme differs in its colours only.
  for (const [colorScheme, runOnly] of /** @type {const} */ ([
    ["dark", ["color-contrast"]],
    ["light", undefined],
  ])) {
    await page.emulateMedia({ colorScheme });
    const findings = await page.evaluate(async (runOnly) => {
      const { violations } = await /** @type {any} */ (window).axe.run({
        runOnly,
        preload: false,
        resultTypes: ["violations"],
      });
      return violations.flatMap((/** @type {any} */ it) =>
        it.nodes.map((/** @type {any} */ node) => `${it.id}: ${node.html} ${node.failureSummary}`),
      );
    }, runOnly);
    await save(colorScheme === "dark" ? "-dark" : "");
    assert.deepEqual(findings, [], `${name}, ${colorScheme}`);
  }
  await page.waitForFunction(() =>
    [...document.querySelectorAll(".table, td.wrap")].every((it) => it.scrollWidth <= it.clientWidth),
  );
  await page.setViewportSize({ width: 390, height: 780 });
  await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth && innerWidth === 390);
  await save("-narrow");
  const cut = await page
    .locator(".table, .tabs")
    .evaluateAll((all) => all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.ariaLabel));
  assert.deepEqual(cut, [], `${name}, narrow`);
  await page.setViewportSize(size);
}
