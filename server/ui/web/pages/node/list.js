// The list of nodes.
import { nodeLink, param } from "../../core/address.js";
import { ApiError, quote } from "../../core/api.js";
import { count, number, short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, Failure, loaded, Page, State } from "../../parts/basics.js";
import { byId } from "../../parts/cells.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { diskBar, diskShare, usageColumns, useUsage } from "../usage.js";
import { addNode, cancelDrain, drain, setEligibility } from "./actions.js";
import { reservedCpu, reservedMemory, stateOf, useNodes } from "./room.js";

/** @import {NodeListStub, NodeOverview, UsageRow} from "../../core/api_types.js" */

/** @type {ReturnType<typeof stateOf>[]} */
const WORST_FIRST = ["down", "disconnected", "draining", "initializing", "ineligible", "ready"];

/** @type {Record<string, (node: NodeOverview, used?: UsageRow) => number>} Nodes arrive by name, which decides between equals. */
const RANKS = {
  name: () => 0,
  state: (node) => WORST_FIRST.indexOf(stateOf(node)),
  cpu: (_, used) => -(used?.CPU ?? -1),
  memory: (_, used) => -(used?.MemoryMB ?? -1),
  reservedCpu: (node) => -node.ReservedCPU / (node.CPU || 1),
  reservedMemory: (node) => -node.ReservedMemoryMB / (node.MemoryMB || 1),
  disk: (_, used) => -diskShare(used),
  allocations: (node) => -node.Allocations,
};

/** @param {NodeListStub | undefined} node */
function drivers(node) {
  const found = Object.entries(node?.Drivers ?? {}).filter(([, driver]) => driver.Detected);
  const healthy = found
    .filter(([, driver]) => driver.Healthy)
    .map(([name]) => name)
    .join(", ");
  return (
    <>
      {found.map(
        ([name, it]) =>
          !it.Healthy && (
            <>
              <span title={it.HealthDescription}>
                <State of={name} tone="bad" />
              </span>{" "}
            </>
          ),
      )}
      <span class="muted" title={healthy}>
        {healthy}
      </span>
    </>
  );
}

/** @param {NodeOverview} node */
const datacenterAndPool = (node) => (
  <>
    {node.Datacenter} {node.NodePool !== "default" && <span class="tag">{node.NodePool}</span>}
  </>
);

/** @param {NodeOverview} node */
const action = (node) =>
  node.Draining ? (
    <Action small label={`Cancel drain of ${node.Name}`} onClick={() => cancelDrain(node)}>
      Cancel drain
    </Action>
  ) : (
    <Action small label={`Drain ${node.Name}`} onClick={() => drain([node])}>
      Drain
    </Action>
  );

/** @param {{nodes: NodeOverview[]}} props */
function NodeTable({ nodes }) {
  const rank = Object.hasOwn(RANKS, param("sort")) ? RANKS[param("sort")] : RANKS.state;
  const found = nodes.filter((it) =>
    isSearched([it.Name, short(it.ID), stateOf(it), it.Datacenter, it.NodePool, it.Version, it.Address].join(" ")),
  );
  const usageOf = useUsage("node", nodes);
  const [usedCpu, usedMemory] = usageColumns(usageOf, { canSort: true, kind: "", suffix: " used" });
  found.sort((a, b) => rank(a, usageOf(a)) - rank(b, usageOf(b)));
  const [rows, pager] = pageOf(param("desc") === "true" ? found.toReversed() : found, "nodes");
  // Drivers are asked for the visible rows only.
  const filter = `ID matches ${quote(
    `^(${rows
      .map((it) => short(it.ID))
      .sort()
      .join("|")})`,
  )}`;
  const stubs = useRead(rows.length ? "/nodes" : null, { params: { filter }, watch: ["Node"], keep: true });
  /** @type {import("../../parts/list.js").Column<NodeOverview>[]} */
  const columns = [
    {
      title: "Node",
      sort: "name",
      cell: (it) => (
        <a href={nodeLink(it.ID)} title={it.Address}>
          {it.Name}
        </a>
      ),
    },
    { title: "State", sort: "state", cell: (it) => <State of={stateOf(it)} /> },
    {
      title: "Allocations",
      sort: "allocations",
      kind: "number",
      cell: (it) => `${number(it.Allocations)}${it.Draining ? " left" : ""}`,
    },
    usedCpu,
    { title: "CPU reserved", sort: "reservedCpu", cell: (it) => reservedCpu(it, usageOf(it)) },
    usedMemory,
    { title: "Memory reserved", sort: "reservedMemory", cell: (it) => reservedMemory(it, usageOf(it)) },
    { title: "Disk", sort: "disk", cell: (it) => diskBar(usageOf(it)) },
    { title: "Place", kind: "minor", cell: datacenterAndPool },
    { title: "Drivers", kind: "minor rest", cell: (it) => drivers(stubs.data?.find((stub) => stub.ID === it.ID)) },
    { title: "Version", kind: "minor", cell: (it) => it.Version },
    { title: "Actions", kind: "actions", cell: action },
  ];
  /** @type {{label: string, run: (nodes: NodeOverview[]) => void}[]} */
  const bulk = [
    { label: "Drain", run: drain },
    { label: "Make ineligible", run: (ticked) => setEligibility(ticked, "ineligible") },
    { label: "Make eligible", run: (ticked) => setEligibility(ticked, "eligible") },
  ];
  const rowName = (/** @type {NodeOverview} */ it) => it.Name;
  return (
    <>
      <FilterLine label="Filter nodes" hint="Filter by name, state, datacenter, pool or version" />
      {rows.length > 0 && (
        <Table
          label="Nodes"
          columns={columns}
          rows={rows}
          rowKey={byId}
          rowName={rowName}
          bulk={bulk}
          defaultSort="state"
        />
      )}
      {pager}
    </>
  );
}

export default function Nodes() {
  const read = useNodes();
  const states = read.data?.Nodes?.map(stateOf) ?? [];
  const counts = WORST_FIRST.filter((state) => states.includes(state)).map(
    (state) => `${states.filter((it) => it === state).length} ${state}`,
  );
  const note = states.length > 0 && `${count(states.length, "node")}: ${counts.join(", ")}`;
  return (
    <Page
      title="Nodes"
      note={note}
      actions={
        <Action kind="primary" onClick={addNode}>
          Add a node
        </Action>
      }
    >
      {loaded(read, "nodes", ({ Nodes: nodes }) => {
        if (!nodes) return <Failure error={new ApiError(403, "Permission denied", "permission_denied")} what="nodes" />;
        if (nodes.length) return <NodeTable nodes={nodes} />;
        return (
          <Empty title="No nodes yet">
            <p>Nodes are the machines that run tasks. “Add a node” gives the command with which one joins.</p>
          </Empty>
        );
      })}
    </Page>
  );
}
