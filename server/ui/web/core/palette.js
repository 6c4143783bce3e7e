// The palette: finds pages, objects and actions by a few letters.
import { useEffect, useLayoutEffect, useState } from "../lib/core.js";
import { Icon } from "../parts/basics.js";
import { Modal } from "../parts/dialog.js";
import { allocationLink, jobLink, link, logsLink, navigate, nodeLink, ownNamespace, settings } from "./address.js";
import { get, query, quote } from "./api.js";
import { short } from "./format.js";
import { theme } from "./frame.js";
import { DESTINATIONS, isPaletteOpen, showKeys } from "./keys.js";

/** @import {FuzzyMatch} from "./api_types.js" */

/** @typedef {{text: string, kind: string, icon: import("../parts/basics.js").IconName, run: () => unknown}} Entry */

const MAX_OF_KIND = 6;

/** @type {(text: string, kind: string, icon: Entry["icon"], to: string) => Entry} */
const opens = (text, kind, icon, to) => ({ text, kind, icon, run: () => navigate(to) });

/** @type {Entry[]} */
const FIXED = [
  ...DESTINATIONS.map(({ title, icon, path }) => opens(title, "Page", icon, link([path]))),
  ...(settings.readOnly ? [] : [opens("Run a job", "Page", "jobs", link(["jobs", "run"]))]),
  opens("Sign in or out", "Page", "access", link(["settings", "tokens"])),
  { text: "Dark theme", kind: "Setting", icon: "menu", run: () => (theme.value = "dark") },
  { text: "Light theme", kind: "Setting", icon: "menu", run: () => (theme.value = "light") },
  { text: "Keys", kind: "Help", icon: "menu", run: showKeys },
];

/** @type {(match: FuzzyMatch) => import("./address.js").JobKey} */
const jobOf = ({ ID, Scope }) => ({ Namespace: Scope?.[0] ?? "default", ID: Scope?.[1] ?? ID });

/** @type {Record<string, (match: FuzzyMatch) => Entry>} By the context of the fuzzy search, in the order shown. */
const KINDS = {
  jobs: (it) => opens(jobOf(it).ID, `Job in ${jobOf(it).Namespace}`, "jobs", jobLink(jobOf(it))),
  nodes: (it) => opens(it.ID, "Node", "nodes", nodeLink(it.Scope?.[0] ?? "")),
  services: (it) => opens(it.ID, `Service of ${jobOf(it).ID}`, "services", jobLink(jobOf(it), "services")),
  vars: (it) =>
    opens(it.ID, "Variable", "variables", link(["variables", "var", ...`${it.ID}@${jobOf(it).Namespace}`.split("/")])),
  images: (it) => opens(it.ID, `Image of ${jobOf(it).ID}`, "jobs", jobLink(jobOf(it))),
  allocs: (it) => opens(it.ID, `Allocation ${short(it.Scope?.[1] ?? "")}`, "jobs", allocationLink(it.Scope?.[1] ?? "")),
};

/** @type {(Text: string, Context: string) => Promise<Record<string, FuzzyMatch[] | undefined>>} */
const fuzzy = async (Text, Context) =>
  (await query("/search/fuzzy", { Text, Context }, { namespace: "*", stale: true })).Matches ?? {};

/** @type {(text: string) => Promise<Entry[]>} */
async function byName(text) {
  const matches = await fuzzy(text, "all");
  return Object.entries(KINDS).flatMap(([kind, entry]) => (matches[kind] ?? []).slice(0, MAX_OF_KIND).map(entry));
}

/** @type {(text: string) => Promise<Entry[]>[]} */
function byId(text) {
  if (!/^[\da-f]{4}[\da-f-]*$/.test(text)) return [];
  // A prefix must be whole bytes, so the filter checks the last digit.
  const prefix = text.slice(0, Math.min(text.length - (text.length % 2), 8));
  const params = {
    namespace: "*",
    stale: true,
    per_page: MAX_OF_KIND,
    prefix,
    filter: `ID matches ${quote(`^${text}`)}`,
    task_states: "false",
  };
  /** @type {(route: "/allocations" | "/nodes", entry: (found: {ID: string, Name: string}) => Entry) => Promise<Entry[]>} */
  const find = async (route, entry) => (await get(route, params)).map(entry);
  return [
    find("/allocations", (it) => opens(it.Name, `Allocation ${short(it.ID)}`, "jobs", allocationLink(it.ID))),
    find("/nodes", (it) => opens(it.Name, `Node ${short(it.ID)}`, "nodes", nodeLink(it.ID))),
  ];
}

/** @type {(text: string) => Promise<Entry[]>} For "restart web", "stop web" and "logs web". */
async function byVerb(text) {
  const [, verb, name] = /^(restart|stop|logs?)\s+(..+)/i.exec(text) ?? [];
  if (!verb || !name) return [];
  const action = verb.toLowerCase();
  const jobs = ((await fuzzy(name, "jobs")).jobs ?? []).slice(0, MAX_OF_KIND).map(jobOf);
  // Nodes may have kept the log of a job that the servers have collected.
  if (!jobs.length && action.startsWith("log")) jobs.push({ ID: name, Namespace: ownNamespace() });
  if (action !== "restart" && action !== "stop")
    return jobs.map((job) => opens(`Log of ${job.ID}`, `In ${job.Namespace}`, "jobs", logsLink(job)));
  return (settings.readOnly ? [] : jobs).map((job) => ({
    text: `${action === "stop" ? "Stop" : "Restart"} ${job.ID}…`,
    kind: `In ${job.Namespace}`,
    icon: "jobs",
    run: async () => (await import("../pages/job/actions.js"))[action]([job]),
  }));
}

/**
 * The search results for `text`; `null` until they have answered.
 * @param {string} text
 */
function useFound(text) {
  const [found, setFound] = useState({ text: "", entries: /** @type {Entry[]} */ ([]), error: "" });
  useEffect(() => {
    if (text.length < 2) return;
    let isWanted = true;
    void Promise.allSettled([byVerb(text), ...byId(text), byName(text)]).then((answers) => {
      const entries = answers.flatMap((it) => (it.status === "fulfilled" ? it.value : []));
      if (isWanted)
        setFound({ text, entries, error: answers.findLast((it) => it.status === "rejected")?.reason.message ?? "" });
    });
    return () => void (isWanted = false);
  }, [text]);
  return text.length < 2 ? { entries: [], error: "" } : found.text === text ? found : null;
}

export function Palette() {
  const [typed, setTyped] = useState("");
  const [position, setPosition] = useState(0);
  const [isChosen, setIsChosen] = useState(false);
  const text = typed.trim();
  const found = useFound(text);
  const entries = [
    ...FIXED.filter((it) => it.text.toLowerCase().includes(text.toLowerCase())),
    ...(found?.entries ?? []),
  ];
  const close = () => (isPaletteOpen.value = false);
  /** @param {Entry | undefined} entry */
  const choose = (entry) => entry && (close(), entry.run());
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && entries.length) setPosition((position + step + entries.length) % entries.length);
    else if (event.key === "Enter") setIsChosen(true);
    else return;
    event.preventDefault();
  };
  // An Enter that is faster than the search waits for its result.
  useLayoutEffect(() => {
    if (!isChosen || !(entries.length || found)) return;
    setIsChosen(false);
    choose(entries[position]);
  });
  useEffect(() => document.getElementById(`entry-${position}`)?.scrollIntoView({ block: "nearest" }), [position]);
  return (
    <Modal label="Find anything" kind="palette" onClose={close}>
      <input
        type="text"
        role="combobox"
        aria-label="Find anything"
        aria-controls="entries"
        aria-expanded={entries.length > 0}
        autocomplete="off"
        aria-activedescendant={entries.length ? `entry-${position}` : undefined}
        placeholder="A job, node, variable, ID, or “restart web”"
        onInput={(event) => (setTyped(event.currentTarget.value), setPosition(0), setIsChosen(false))}
        onKeyDown={onKeyDown}
      />
      <ul id="entries" role="listbox" aria-label="Results" hidden={!entries.length}>
        {entries.map((entry, index) => (
          <li
            id={`entry-${index}`}
            role="option"
            aria-selected={index === position}
            onClick={() => choose(entry)}
            onPointerMove={() => setPosition(index)}
          >
            <Icon name={entry.icon} />
            <span>{entry.text}</span>
            <span class="muted">{entry.kind}</span>
          </li>
        ))}
      </ul>
      {!entries.length && (
        <p class="padded muted" role="status">
          {found ? found.error || "Nothing has this in its name." : "Searching…"}
        </p>
      )}
    </Modal>
  );
}
