// Keyboard shortcuts. None changes the cluster: they move the focus, open pages, or press an element with `data-key`.
import { signal } from "../lib/core.js";
import { ask } from "../parts/dialog.js";
import { link, navigate } from "./address.js";

/** @typedef {{title: string, path: string, key: string, icon: import("../parts/basics.js").IconName, also?: string[], isOptional?: boolean}} Destination
 *   An optional one stands under "More" while the cluster has no use for it. */

/** @type {Destination[]} The main pages; `g` and then `key` opens one. */
export const DESTINATIONS = [
  { title: "Overview", path: "topology", key: "t", icon: "overview", also: [""] },
  { title: "Applications", path: "applications", key: "d", icon: "applications" },
  { title: "Jobs", path: "jobs", key: "j", icon: "jobs", also: ["allocations", "logs", "exec"] },
  { title: "Queue", path: "queue", key: "q", icon: "queue", isOptional: true },
  { title: "Services", path: "services", key: "i", icon: "services" },
  { title: "Mesh", path: "mesh", key: "m", icon: "mesh", isOptional: true },
  { title: "Sources", path: "sources", key: "o", icon: "sources", isOptional: true },
  { title: "Variables", path: "variables", key: "v", icon: "variables" },
  { title: "Volumes", path: "storage", key: "r", icon: "storage", also: ["csi"] },
  { title: "Nodes", path: "clients", key: "c", icon: "nodes" },
  { title: "Fleet", path: "fleet", key: "f", icon: "fleet", isOptional: true },
  { title: "Servers", path: "servers", key: "s", icon: "servers" },
  { title: "Evaluations", path: "evaluations", key: "e", icon: "evaluations", isOptional: true },
  { title: "Notifiers", path: "notifiers", key: "n", icon: "notifiers" },
  { title: "Access", path: "administration", key: "a", icon: "access" },
];

export const isPaletteOpen = signal(false);

const HELP = [
  ["Ctrl+K, /", "Find anything"],
  ["j, k", "Next and previous row"],
  ["Enter", "Open the row"],
  ["l", "Log"],
  ["e", "Shell"],
  ["Shift+F", "Filter"],
  ["[, ]", "Previous and next page"],
  ["Esc", "Close, or leave a field"],
  ...DESTINATIONS.map(({ key, title }) => [`g ${key}`, title]),
  ["g p", "Your token"],
];

export function showKeys() {
  ask({
    title: "Shortcuts",
    body: (
      <dl class="keys">
        {HELP.map(([keys, text]) => (
          <div>
            <dt>
              <kbd>{keys}</kbd>
            </dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
    ),
  });
}

const ROWS = "main tbody tr, main [data-row]";

/** @param {number} step */
function moveInRows(step) {
  const rows = [...document.querySelectorAll(ROWS)].filter((row) => row.querySelector("a"));
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(at + step, 0)]?.querySelector("a")?.focus();
}

/** @param {string} key Acts in the row that has the focus, else on the page. */
function press(key) {
  const marked = [...document.querySelectorAll(`main [data-key="${CSS.escape(key)}"]`)];
  const row = document.activeElement?.closest(ROWS);
  const target = marked.find((it) => row?.contains(it)) ?? marked.find((it) => !it.closest(ROWS));
  if (target instanceof HTMLInputElement) target.focus();
  else if (target instanceof HTMLElement) target.click();
  return !!target;
}

let previous = "";

addEventListener("keydown", (event) => {
  const target = event.composedPath()[0];
  if (!(target instanceof HTMLElement) || event.defaultPrevented || document.querySelector("dialog[open]")) return;
  const isTyping = target.isContentEditable || target.matches("input:not([type=checkbox]), textarea, select");
  const { key } = event;
  const follows = previous;
  previous = "";
  if ((event.ctrlKey || event.metaKey) && key === "k") isPaletteOpen.value = true;
  else if (key === "Escape" && target.matches("input, a")) return target.blur();
  else if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  else if (follows === "g") {
    const path = key === "p" ? "settings/tokens" : DESTINATIONS.find((it) => it.key === key)?.path;
    if (path) navigate(link(path.split("/")));
  } else if (key === "g") previous = key;
  else if (key === "/") isPaletteOpen.value = true;
  else if (key === "?") showKeys();
  else if (key === "j" || key === "k") moveInRows(key === "j" ? 1 : -1);
  else if (!press(key)) return;
  event.preventDefault();
});
