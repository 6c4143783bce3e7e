// Which page an address opens. Nomad's addresses lead to the page that answers the same question.
import { isCutOff } from "./core/read.js";
import Applications from "./pages/apps/list.js";
import { lazy } from "./parts/lazy.js";
import Jobs from "./pages/jobs.js";
import Overview from "./pages/overview/page.js";

/**
 * A page's default export gets the parts that its pattern names. `*name` is the rest of the path, with its slashes.
 * @typedef {{default: (params: any) => import("preact").ComponentChildren}} PageModule
 */

const OwnAllocations = lazy(() => import("./pages/cut_off.js"));

/** @type {(Shown: () => import("preact").ComponentChildren) => PageModule} A client without a server lists its own allocations instead. */
const orOwnAllocations = (Shown) => ({ default: () => (isCutOff.value ? <OwnAllocations /> : <Shown />) });

/** @type {[patterns: string, load: () => Promise<PageModule>][]} The first match counts. The pages where visits begin come with the frame. */
const ROUTES = [
  ["/ topology", async () => orOwnAllocations(Overview)],
  ["applications", async () => orOwnAllocations(Applications)],
  ["applications/:kind/:app", () => import("./pages/apps/page.js")],
  ["jobs", async () => orOwnAllocations(Jobs)],
  ["jobs/run/*rest", () => import("./pages/job/run.js")],
  ["jobs/:job/*tab", () => import("./pages/job/page.js")],
  ["logs/:job", () => import("./pages/logs/page.js")],
  ["allocations/:id/*rest", () => import("./pages/allocation/page.js")],
  ["exec/:job exec/:job/:group exec/:job/:group/:task", () => import("./pages/exec.js")],
  ["clients", () => import("./pages/node/list.js")],
  ["clients/:id/*tab", () => import("./pages/node/page.js")],
  ["fleet", () => import("./pages/fleet.js")],
  ["servers servers/:name/*tab", () => import("./pages/servers.js")],
  ["notifiers", () => import("./pages/notifiers.js")],
  ["queue", () => import("./pages/queue.js")],
  ["evaluations", () => import("./pages/evaluations.js")],
  ["services/*rest", () => import("./pages/services/page.js")],
  ["mesh/*tab", () => import("./pages/mesh/page.js")],
  ["sources", () => import("./pages/sources/list.js")],
  ["sources/:source/*tab", () => import("./pages/sources/page.js")],
  ["variables/*rest", () => import("./pages/variables/page.js")],
  ["storage/*rest csi/*rest", () => import("./pages/volumes.js")],
  ["administration/*rest", () => import("./pages/access/page.js")],
  ["settings/tokens", () => import("./pages/access/sign_in.js")],
  ["settings settings/user-settings", () => import("./pages/settings.js")],
];

/**
 * @param {string} pattern
 * @param {string[]} parts
 */
function match(pattern, parts) {
  /** @type {Record<string, string>} */
  const params = {};
  const wanted = pattern.split("/").filter(Boolean);
  for (const [index, name] of wanted.entries()) {
    const part = parts[index];
    if (name.startsWith("*")) return { ...params, [name.slice(1)]: parts.slice(index).join("/") };
    if (name.startsWith(":") && part !== undefined) params[name.slice(1)] = part;
    else if (name !== part) return null;
  }
  return wanted.length === parts.length ? params : null;
}

/** @param {string[]} parts Of the path below `/ui/`. */
export function findRoute(parts) {
  for (const [patterns, load] of ROUTES) {
    for (const pattern of patterns.split(" ")) {
      const params = match(pattern, parts);
      if (params) return { load, params };
    }
  }
  return null;
}
