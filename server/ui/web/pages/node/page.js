// One node.
import { jobLink, link, nodeLink } from "../../core/address.js";
import { path } from "../../core/api.js";
import { bytes, count, duration, mebibytes, megahertz, millis } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, Facts, Id, loaded, Notice, Page, Section, Sentence, State, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { Pairs } from "../../parts/local_list.js";
import { AllocationList } from "../allocation/list.js";
import { jobOf } from "../allocation/state.js";
import { AgentLog } from "../cluster/agent_log.js";
import History from "../history.js";
import { diskBar, useUsage } from "../usage.js";
import { cancelDrain, drain, setEligibility } from "./actions.js";
import { Metadata } from "./metadata.js";
import { reservedCpu, reservedMemory, stateOf, useNodes } from "./room.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {JobKey} from "../../core/address.js" */
/** @import {Link} from "../../parts/basics.js" */
/** @import {ClientHostVolume, DriverInfo, Node, NodeEvent} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

const MAX_EXPLAINED_JOBS = 10;

/** @param {{job: JobKey}} props Why the job's allocations do not leave a draining node, if something keeps them. */
function HeldJob({ job }) {
  const params = { namespace: job.Namespace };
  const { data } = useRead(path("/orch/job/{job_id}/why", job.ID), { params, watch: ["Allocation", "Evaluation"] });
  const reason = data?.Groups?.find((group) => group.HoldsDrain)?.HoldsDrain;
  if (!reason) return null;
  return (
    <p>
      <a href={jobLink(job)}>{job.ID}</a>: <Sentence text={reason.Text} />
    </p>
  );
}

/** @param {{node: string}} props */
function HeldJobs({ node }) {
  const params = {
    namespace: "*",
    node_id: node,
    filter: 'ClientStatus == "running"',
    task_states: "false",
    per_page: 200,
  };
  const { data = [] } = useRead("/allocations", { params, watch: ["Allocation"] });
  const jobs = new Map(data.map((it) => [`${it.JobID}@${it.Namespace}`, jobOf(it)]));
  return [...jobs].slice(0, MAX_EXPLAINED_JOBS).map(([key, job]) => <HeldJob key={key} job={job} />);
}

/** @param {{node: Node, left?: number}} props */
function Trouble({ node: { ID, Status, StatusDescription, DrainStrategy: draining, Events }, left }) {
  const deadline = millis(draining?.ForceDeadline) ? (
    <>
      What still runs is stopped <Time at={draining?.ForceDeadline} />.
    </>
  ) : (
    "It has no deadline."
  );
  return (
    <>
      {["down", "disconnected"].includes(Status) && (
        <Notice tone={Status === "down" ? "bad" : "warn"} title={`The node is ${Status}`}>
          <p>{StatusDescription || Events?.at(-1)?.Message}</p>
        </Notice>
      )}
      {draining && (
        <Notice tone="busy" title={left === undefined ? "Draining" : `Draining: ${count(left, "allocation")} left`}>
          <p>
            The drain began <Time at={draining.StartedAt} />. {deadline}{" "}
            {draining.IgnoreSystemJobs && "System jobs stay."}
          </p>
          <HeldJobs node={ID} />
        </Notice>
      )}
    </>
  );
}

/** @param {{node: Node}} props */
function Summary({ node }) {
  const room = useNodes(node.ID).data?.Nodes?.[0];
  const used = useUsage("node", [node])(node);
  const read = useRead(node.Status === "ready" ? "/client/stats" : null, { params: { node_id: node.ID }, every: 2000 });
  const stats = read.error ? undefined : read.data;
  const { LastDrain: last, NodeResources: resources } = node;
  return (
    <>
      <Trouble node={node} left={room?.Allocations} />
      <Facts
        facts={[
          ["ID", <Id id={node.ID} />],
          ["Address", node.HTTPAddr],
          ["Datacenter", node.Datacenter],
          ["Pool", node.NodePool],
          ["Class", node.NodeClass],
          ["Version", room?.Version],
          ["Up for", stats && duration(stats.Uptime * 1000)],
          [
            "Last drain",
            last && !node.DrainStrategy && (
              <>
                {last.Status} <Time at={last.UpdatedAt} />
              </>
            ),
          ],
          ["CPU reserved", room && reservedCpu(room, used)],
          ["Memory reserved", room && reservedMemory(room, used)],
          ["Used by allocations", used && `${megahertz(used.CPU)}, ${mebibytes(used.MemoryMB)}`],
          ["Used by the machine", stats && `${megahertz(stats.CPUTicksConsumed)}, ${bytes(stats.Memory.Used)}`],
          ["Disk", used && diskBar(used)],
        ]}
      />
      {read.error && (
        <Notice tone="warn" title="The node does not say what it uses">
          <p>{read.error.message}</p>
        </Notice>
      )}
      <History
        title="Usage of the machine"
        route={path("/orch/node/{node_id}/stats", node.ID)}
        requests={false}
        isOptional={node.Status !== "ready"}
        limits={{
          cpu: resources?.Cpu.CpuShares,
          memory: resources?.Memory.MemoryMB,
          disk: used?.DiskMB,
          name: "in all",
        }}
      />
      <Section title="Allocations">
        <AllocationList
          route="/allocations"
          params={{ namespace: "*", node_id: node.ID, sort: "live" }}
          watch={["Allocation"]}
          showJob
          showNode={false}
          empty={
            <Empty title="No allocations">
              <p>The scheduler has placed nothing here that you may read.</p>
            </Empty>
          }
        />
      </Section>
    </>
  );
}

/** @type {Column<NodeEvent>[]} */
const EVENTS = [
  { title: "Time", cell: (it) => <Time at={it.Timestamp} /> },
  { title: "Subsystem", cell: (it) => it.Subsystem },
  {
    title: "Event",
    kind: "wide wrap",
    cell: (it) => (
      <>
        {it.Message} <span class="muted">{Object.values(it.Details ?? {}).join(", ")}</span>
      </>
    ),
  },
];

/** @type {Column<[string, DriverInfo]>[]} */
const DRIVERS = [
  { title: "Driver", cell: ([name]) => name },
  {
    title: "State",
    cell: ([, it]) => <State of={it.Detected ? (it.Healthy ? "healthy" : "unhealthy") : "not detected"} />,
  },
  { title: "Details", kind: "wide wrap", cell: ([, it]) => it.HealthDescription },
];

/** @type {Column<ClientHostVolume>[]} */
const VOLUMES = [
  {
    title: "Volume",
    cell: (it) => (it.ID ? <a href={link(["storage"], { search: it.ID, namespace: "*" })}>{it.Name}</a> : it.Name),
  },
  { title: "Kind", cell: (it) => (it.ID ? "dynamic" : "configured") },
  { title: "Access", cell: (it) => (it.ReadOnly ? "read only" : "read and write") },
  { title: "Path", kind: "wide wrap", cell: (it) => <code>{it.Path}</code> },
];

/** @type {<T>(label: string, columns: Column<T>[], rows: T[], hint: string) => Children} */
const table = (label, columns, rows, hint) =>
  rows.length ? (
    <Table label={label} columns={columns} rows={rows} rowKey={JSON.stringify} />
  ) : (
    <Empty title={`No ${label.toLowerCase()}`}>
      <p>{hint}</p>
    </Empty>
  );

/** @type {[path: string, title: string, content: (node: Node) => Children][]} */
const TABS = [
  ["", "Overview", (node) => <Summary node={node} />],
  [
    "events",
    "Events",
    (node) => table("Events", EVENTS, node.Events?.toReversed() ?? [], "Drains and missed heartbeats appear here."),
  ],
  [
    "drivers",
    "Drivers",
    (node) => table("Drivers", DRIVERS, Object.entries(node.Drivers ?? {}), "The node's configuration turns all off."),
  ],
  [
    "volumes",
    "Volumes",
    (node) => table("Volumes", VOLUMES, Object.values(node.HostVolumes ?? {}), "Create one on the page Volumes."),
  ],
  ["attributes", "Attributes", (node) => <Pairs label="Attributes" pairs={node.Attributes} />],
  ["metadata", "Metadata", (node) => <Metadata node={node} />],
  ["monitor", "Agent log", (node) => <AgentLog target={{ node_id: node.ID }} />],
];

/** @param {{id: string, tab: string}} props */
export default function NodePage({ id, tab }) {
  const read = useRead(path("/node/{node_id}", id), { watch: [`Node:${id}`] });
  const node = read.data;
  /** @type {Link[]} */
  const crumbs = [["Nodes", link(["clients"])]];
  if (!node)
    return (
      <Page title="Node" crumbs={crumbs}>
        {loaded(read, "the node", () => null)}
      </Page>
    );
  const [Draining, Eligible] = [!!node.DrainStrategy, node.SchedulingEligibility === "eligible"];
  const other = Eligible ? "ineligible" : "eligible";
  const actions = Draining ? (
    <Action onClick={() => cancelDrain(node)}>Cancel drain</Action>
  ) : (
    <>
      <Action onClick={() => setEligibility([node], other)}>Make {other}</Action>
      <Action kind="danger" onClick={() => drain([node])}>
        Drain
      </Action>
    </>
  );
  /** @type {Link[]} */
  const tabs = TABS.map(([part, title]) => [title, part ? nodeLink(id, part) : nodeLink(id)]);
  const state = stateOf({ Status: node.Status, Draining, Eligible });
  return (
    <Page title={node.Name} state={state} crumbs={crumbs} actions={actions} tabs={tabs}>
      {(TABS.find(([part]) => part === tab) ?? TABS[0])[2](node)}
    </Page>
  );
}
