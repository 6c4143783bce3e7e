// The page's address and its parameters, links to other pages, and the agent's settings for the UI.
import { signal } from "../lib/core.js";

/**
 * @typedef {object} Settings
 * @property {string} base Path under which a proxy serves the agent.
 * @property {boolean} readOnly
 * @property {{text: string, background: string, color: string}} label
 * @property {[name: string, address: string][]} links
 */

/** @type {Settings} */
export const settings = JSON.parse(document.querySelector("meta[name=orch-settings]")?.getAttribute("content") ?? "");
export const ROOT = `${settings.base}/ui/`;
const SCRIPT = /** @type {HTMLScriptElement} */ (document.querySelector("script[src]")).src;

/** @type {(file: string) => string} The address of a file below `web`. `import.meta.url` would change when modules are joined. */
export const asset = (file) => new URL(file, SCRIPT).href;

/** The region that the address names before its page, as in `/ui/@east/jobs`; empty for the agent's own. */
export const region = signal("");

/** @param {string} name */
const rootOf = (name) => (name ? `${ROOT}@${encodeURIComponent(name)}/` : ROOT);

/** Reads the address, and sets `region`. */
function current() {
  // Split before decoding: the ID of a job may contain slashes.
  const parts = location.pathname.slice(ROOT.length).split("/").filter(Boolean).map(decode);
  region.value = (parts[0]?.startsWith("@") && parts.shift()?.slice(1)) || "";
  return { parts, query: new URLSearchParams(location.search) };
}

/** @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

// Nomad's links name the region in a parameter.
const linked = new URLSearchParams(location.search);
if (linked.get("region") && !location.pathname.startsWith(`${ROOT}@`)) {
  const path = rootOf(linked.get("region") ?? "") + location.pathname.slice(ROOT.length);
  linked.delete("region");
  history.replaceState(null, "", linked.size ? `${path}?${linked}` : path);
}

export const address = signal(current());

/** @typedef {Record<string, string | number | boolean | string[] | null | undefined>} Params Empty values and `false` are left out. */

/** @param {Params} params */
export function queryOf(params) {
  const given = Object.entries(params).flatMap(([name, value]) =>
    value || value === 0 ? [value].flat().map((it) => [name, String(it)]) : [],
  );
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/**
 * The address of a page.
 * @param {string[]} parts
 * @param {Params} [params]
 */
export function link(parts, params = {}) {
  return (
    rootOf(region.value) +
    parts.map((part) => encodeURIComponent(part).replaceAll("%40", "@")).join("/") +
    queryOf(params)
  );
}

/** @typedef {{ID: string, Namespace: string}} JobKey */

/** @type {(job: JobKey, ...rest: string[]) => string} */
export const jobLink = (job, ...rest) => link(["jobs", `${job.ID}@${job.Namespace}`, ...rest]);
/** @type {(job: JobKey, params?: Params) => string} */
export const logsLink = (job, params) => link(["logs", `${job.ID}@${job.Namespace}`], params);
/** @type {(id: string, ...rest: string[]) => string} */
export const allocationLink = (id, ...rest) => link(["allocations", id, ...rest]);
/** @type {(id: string, ...rest: string[]) => string} */
export const nodeLink = (id, ...rest) => link(["clients", id, ...rest]);

/**
 * Splits `ID@NAMESPACE` at its last `@`.
 * @param {string} text
 * @returns {JobKey}
 */
export function splitNamespace(text) {
  const at = text.lastIndexOf("@");
  if (at >= 0) return { ID: text.slice(0, at), Namespace: text.slice(at + 1) || "default" };
  const named = param("namespace");
  return { ID: text, Namespace: named && named !== "*" ? named : "default" };
}

/**
 * `text` if it is an HTTP or HTTPS address, and so is safe as the target of a link.
 * @param {string} text An address from a user.
 */
export const externalLink = (text) => (/^https?:\/\//i.test(text) ? text : undefined);

/** @param {string} name */
export const param = (name) => address.value.query.get(name) ?? "";

/**
 * Changes parameters of the address, without a new entry in the history.
 * @param {Params} params
 */
export function setParams(params) {
  history.replaceState(null, "", location.pathname + queryOf({ ...Object.fromEntries(current().query), ...params }));
  address.value = current();
}

/** @param {string} to */
export function navigate(to) {
  history.pushState(null, "", to);
  address.value = current();
}

/**
 * A setting that is kept in `localStorage`, if the browser allows that. Never for secrets.
 * @param {string} name
 * @param {string} initial
 */
export function preference(name, initial) {
  const chosen = signal(initial);
  try {
    chosen.value = localStorage.getItem(`orch.${name}`) ?? initial;
    chosen.subscribe((value) =>
      value === initial ? localStorage.removeItem(`orch.${name}`) : localStorage.setItem(`orch.${name}`, value),
    );
  } catch {
    // The choice lasts as long as the page.
  }
  return chosen;
}

const remembered = preference("namespace", "*");

/** The namespace of lists; `*` for all. */
export const namespace = () => param("namespace") || remembered.value;

/** The namespaces in which the token has a right. */
export const knownNamespaces = signal(/** @type {string[]} */ ([]));

/** The namespace of a new object: that of the lists, or else one of the user's own. */
export function ownNamespace() {
  if (namespace() !== "*") return namespace();
  const known = knownNamespaces.value;
  return known.includes("default") ? "default" : (known[0] ?? "default");
}

/** @param {string} name */
export function chooseNamespace(name) {
  remembered.value = name;
  setParams({ namespace: name === "*" ? "" : name, nextToken: "" });
}

/**
 * @param {string} name Empty for the agent's own.
 * @param {string} page The first part of a page's path.
 */
export const chooseRegion = (name, page) => navigate(rootOf(name) + page);

addEventListener("popstate", () => (address.value = current()));
addEventListener("click", (event) => {
  const anchor = event.target instanceof Element ? event.target.closest("a") : null;
  const isPlain = !(
    event.button ||
    event.ctrlKey ||
    event.metaKey ||
    event.shiftKey ||
    event.altKey ||
    event.defaultPrevented
  );
  const isOwn = anchor?.getAttribute("href")?.startsWith(ROOT) && !anchor.target && !anchor.download;
  if (anchor && isPlain && isOwn) {
    event.preventDefault();
    navigate(anchor.href);
  }
});
