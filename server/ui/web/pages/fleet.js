// The fleet at a glance: nodes counted by pool, label, version and last contact, their traffic, and rollouts.
import { namespace, nodeLink, param, setParams } from "../core/address.js";
import { bytes, count, number, short } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Empty, Facts, loaded, Notice, Page, Section, State } from "../parts/basics.js";
import { byId, jobAnchor, namespaceTag, none } from "../parts/cells.js";
import { Field } from "../parts/form.js";
import { Table } from "../parts/list.js";
import { pageOf } from "../parts/local_list.js";
import { Stages } from "./stages.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {FleetSummary, GroupProgress, NodeCounts, NodeTraffic} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

const FLEET_EVERY_MS = 10_000;
const MAX_ROLLOUTS = 50;

/** @param {number} amount 0 is an amount that is not known yet. */
const knownBytes = (amount) => (amount ? bytes(amount) : none);

/** @type {Column<Pick<NodeCounts, "Bytes" | "BytesPerDay">>[]} */
const TRAFFIC = [
  { title: "Traffic", kind: "number", cell: (it) => knownBytes(it.Bytes) },
  { title: "Per day", kind: "number", cell: (it) => knownBytes(it.BytesPerDay) },
];

/** @type {Column<NodeTraffic>[]} */
const TOP_TRAFFIC = [
  { title: "Node", kind: "rest wrap", cell: (it) => <a href={nodeLink(it.ID)}>{it.Name || short(it.ID)}</a> },
  ...TRAFFIC,
];

/** @param {{subject: string, rows: NodeCounts[] | null, unnamed?: string}} props `unnamed` stands for an empty name. */
function CountTable({ subject, rows, unnamed = "unknown" }) {
  /** @type {Column<NodeCounts>[]} */
  const columns = [
    { title: subject, kind: "rest wrap", cell: (it) => it.Name || <span class="muted">{unnamed}</span> },
    { title: "Ready", kind: "number", cell: (it) => number(it.Ready) },
    {
      title: "Away",
      kind: "number",
      cell: (it) => <span class={it.Away ? "toned warn" : "muted"}>{number(it.Away)}</span>,
    },
    ...TRAFFIC,
  ];
  return (
    <Table
      label={`Nodes by ${subject.toLowerCase()}`}
      columns={columns}
      rows={rows ?? []}
      rowKey={(/** @type {NodeCounts} */ it) => it.Name}
    />
  );
}

/** @param {{fleet: FleetSummary}} props */
function ByLabel({ fleet: { Label, Labels } }) {
  // A label such as a serial number has a value for each node.
  const [rows, pager] = pageOf(Labels ?? [], "values", 20);
  return (
    <Section title={Label ? `By label ${Label}` : "By label"}>
      {Label ? (
        <>
          <CountTable subject="Value" rows={rows} unnamed="no such label" />
          {pager}
        </>
      ) : (
        <p class="card padded muted">Choose a label above. Labels are the keys of the nodes' metadata.</p>
      )}
    </Section>
  );
}

/** @param {{group: GroupProgress}} props */
function Rollout({ group }) {
  const { JobID, Namespace, TaskGroup, JobVersion, DeploymentStatus: status, StageLabel, Versions } = group;
  const versions = Versions?.map((it) => `${number(it.Instances)} on version ${it.Version}`).join(", ");
  return (
    <>
      <div class="row rollout-head">
        <h3>{jobAnchor(group)}</h3>
        {namespaceTag(Namespace)}
        <span>
          group {TaskGroup}, version {JobVersion}
        </span>
        {status && <State of={status} tone={status === "running" ? "busy" : undefined} />}
        {versions && <p class="muted">Instances: {versions}</p>}
      </div>
      <Stages
        label={`Stages of ${TaskGroup} in ${JobID}@${Namespace}`}
        stages={group.Stages ?? []}
        title={StageLabel ? `Stage by ${StageLabel}` : "Stage"}
      />
    </>
  );
}

/** @param {GroupProgress} group */
const isUnfinished = (group) => !!group.Stages?.some((it) => it.Failed + it.Updating + it.Waiting);

/** @param {{all: GroupProgress[]}} props */
function Rollouts({ all }) {
  const groups = all
    .filter((it) => ["*", it.Namespace].includes(namespace()))
    .sort((a, b) => Number(isUnfinished(b)) - Number(isUnfinished(a)));
  return (
    groups.length > 0 && (
      <Section title="Rollouts">
        {groups.slice(0, MAX_ROLLOUTS).map((it) => (
          <Rollout key={JSON.stringify([it.Namespace, it.JobID, it.TaskGroup])} group={it} />
        ))}
        {groups.length > MAX_ROLLOUTS && (
          <p class="muted">And {count(groups.length - MAX_ROLLOUTS, "other group")}. Choose a pool or a namespace.</p>
        )}
      </Section>
    )
  );
}

/** @param {{fleet: FleetSummary}} props */
function Summary({ fleet }) {
  const {
    Total: { Ready, Away, Bytes, BytesPerDay },
    SilentServers,
    TopTraffic,
  } = fleet;
  if (!Ready && !Away)
    return <Empty title={param("pool") ? `No nodes in the pool ${param("pool")}` : "No nodes yet"} />;
  /** @type {(subject: string, rows: NodeCounts[] | null) => Children} */
  const by = (subject, rows) => (
    <Section title={`By ${subject.toLowerCase()}`}>
      <CountTable subject={subject} rows={rows} />
    </Section>
  );
  return (
    <>
      {!!SilentServers?.length && (
        <Notice
          tone="warn"
          title={`${count(SilentServers.length, "server does", "servers do")} not answer: ${SilentServers.join(", ")}`}
        >
          <p>Nodes that are connected there show no traffic, and their last contact may be older than shown.</p>
        </Notice>
      )}
      <Facts
        facts={[
          ["Nodes", number(Ready + Away)],
          ["Ready", number(Ready)],
          ["Away", number(Away)],
          ["Traffic since the agents started", knownBytes(Bytes)],
          ["Per day", BytesPerDay ? bytes(BytesPerDay) : "not known yet"],
        ]}
      />
      <div class="columns fleet">
        {by("Pool", fleet.Pools)}
        <ByLabel fleet={fleet} />
        {by("Agent version", fleet.AgentVersions)}
        {by("Last contact", fleet.LastContact)}
      </div>
      <Rollouts all={fleet.Rollouts ?? []} />
      {!!TopTraffic?.length && (
        <Section title="Most traffic">
          <Table label="Nodes with the most traffic" columns={TOP_TRAFFIC} rows={TopTraffic} rowKey={byId} />
        </Section>
      )}
    </>
  );
}

/** @param {{name: string, label: string, unset: string, values: string[]}} props `name` is the parameter of the address that it sets. */
function ParamChoice({ name, label, unset, values }) {
  const options = [...new Set(["", ...values, param(name)])].map((it) => [it, it || unset]);
  return (
    <Field
      label={label}
      options={options}
      value={param(name)}
      onChange={(event) => setParams({ [name]: event.currentTarget.value, nextToken: "" })}
    />
  );
}

export default function FleetPage() {
  const read = useRead("/orch/fleet", {
    params: { label: param("label"), pool: param("pool") },
    every: FLEET_EVERY_MS,
    keep: true,
  });
  // The summary of one pool does not name the others. No node is a member of the built-in pool `all`.
  const known = useRead("/node/pools", { watch: ["NodePool"] });
  const pools = [...(known.data ?? []), ...(read.data?.Pools ?? [])]
    .map((it) => it.Name)
    .filter((name) => name !== "all");
  const choices = read.data && (
    <>
      <ParamChoice name="pool" label="Pool" unset="All pools" values={pools} />
      <ParamChoice name="label" label="Label" unset="None" values={read.data.LabelKeys ?? []} />
    </>
  );
  return (
    <Page title="Fleet" actions={choices}>
      {loaded(read, "the fleet", (fleet) => (
        <Summary fleet={fleet} />
      ))}
    </Page>
  );
}
