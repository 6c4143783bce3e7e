// The rights of a token in words.
import { useAnswer } from "../../core/answer.js";
import { get, path } from "../../core/api.js";
import { loaded, Section } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";

/** @import {PolicyText} from "../../core/api_types.js" */

/**
 * The OpenAPI document has no schema for the `RulesJSON` of a policy.
 * @typedef {{Name: string, Capabilities: string[], Variables?: {Paths: {PathSpec: string, Capabilities: string[]}[]} | null}} Rule
 * @typedef {{Policy: string | null, Capabilities?: string[]} | null} Level
 * @typedef {Record<"Namespaces" | "NodePools" | "HostVolumes", Rule[]> & Record<"Node" | "Agent" | "Operator" | "Quota", Level>} Rules
 * @typedef {[scope: string, granted: string[]]} Right
 */

/** @type {Record<string, string>} Capabilities without an entry are shown by their names. */
const WORDS = {
  "list-jobs": "list jobs",
  "read-job": "read jobs and their allocations",
  "submit-job": "run, change and stop jobs",
  "dispatch-job": "dispatch jobs",
  "scale-job": "scale jobs",
  "read-logs": "read logs",
  "read-fs": "read files and logs",
  "alloc-exec": "open shells and run actions",
  "alloc-node-exec": "open shells in tasks without isolation",
  "alloc-lifecycle": "restart, signal and stop allocations",
  "host-volume-read": "read volumes",
  "host-volume-create": "create volumes",
  "host-volume-register": "register volumes",
  "host-volume-delete": "delete volumes",
  "mount-readonly": "mount for reading",
  "mount-readwrite": "mount for writing",
  "snapshot-save": "download backups",
  destroy: "delete",
};
/** Capabilities that others imply, or that concern features which only Nomad has. */
const HIDDEN_CAPABILITIES = /^(csi-|sentinel-|license-|parse-job|submit-recommendation|host-volume-write)|-scaling/;

/** @type {(level: Level) => string[]} */
const levelRights = (level) => [
  ...(level?.Policy === "write" ? ["read", "change"] : level?.Policy ? [level.Policy] : []),
  ...(level?.Capabilities ?? []),
];

/** @type {(rules: Rules) => Right[]} */
function rightsOf({ Namespaces, NodePools, HostVolumes, Node, Agent, Operator, Quota }) {
  /** @type {(kind: string, name: string) => string} */
  const scope = (kind, name) => (name === "*" ? `every ${kind}` : `${kind} ${name}`);
  /** @type {(kind: string, rules: Rule[]) => Right[]} */
  const named = (kind, rules) =>
    rules.flatMap(({ Name, Capabilities, Variables }) => [
      [scope(kind, Name), Capabilities],
      ...(Variables?.Paths ?? []).map(
        (it) => /** @type {Right} */ ([`variables ${it.PathSpec} in ${scope(kind, Name)}`, it.Capabilities]),
      ),
    ]);
  const levels = Object.entries({ nodes: Node, agents: Agent, "servers and the cluster": Operator, quotas: Quota });
  return [
    ...named("namespace", Namespaces),
    ...named("node pool", NodePools),
    ...named("host volume", HostVolumes),
    ...levels.map(([name, level]) => /** @type {Right} */ ([name, levelRights(level)])),
  ];
}

/** @type {(policies: Rules[]) => Right[]} Policies add up, but `deny` prevails. */
function merged(policies) {
  /** @type {Map<string, string[]>} */
  const all = new Map();
  for (const [scope, granted] of policies.flatMap(rightsOf))
    all.set(scope, [...new Set([...(all.get(scope) ?? []), ...granted])]);
  return [...all].filter(([, granted]) => granted.length);
}

/** @param {string[]} granted */
function sentence(granted) {
  if (granted.includes("deny")) return <span class="toned bad">nothing</span>;
  const shown = granted.filter((it) => !HIDDEN_CAPABILITIES.test(it));
  return (shown.length ? shown : granted).map((it) => WORDS[it] ?? it.replaceAll("-", " ")).join(" · ");
}

/** @type {import("../../parts/list.js").Column<Right>[]} */
const COLUMNS = [
  { title: "For", cell: ([scope]) => <span title={scope}>{scope}</span> },
  { title: "You may", kind: "wide wrap", cell: ([, granted]) => sentence(granted) },
];

/** @param {PolicyText} policy */
async function rulesOf({ Name }) {
  const { RulesJSON } = await get(path("/acl/policy/{policy_name}", Name));
  return /** @type {Rules | null} */ (RulesJSON);
}

/** @param {{policies: PolicyText[]}} props */
export function Rights({ policies }) {
  const parsed = () => Promise.all(policies.map(rulesOf));
  const read = useAnswer(parsed, JSON.stringify(policies));
  return (
    <Section title="Your rights">
      {loaded(read, "your rights", (rules) => (
        <>
          <Table
            label="Rights"
            columns={COLUMNS}
            rows={merged(rules.filter((it) => !!it))}
            rowKey={(/** @type {Right} */ [scope]) => scope}
          />
          <p class="muted">Where several names match, only the closest counts. The rules below are exact.</p>
        </>
      ))}
    </Section>
  );
}
