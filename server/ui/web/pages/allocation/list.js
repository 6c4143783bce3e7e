// A list of allocations, for the pages of jobs and nodes.
import { allocationLink, jobLink, logsLink, nodeLink, param } from "../../core/address.js";
import { short } from "../../core/format.js";
import { isCutOff } from "../../core/read.js";
import { Id, State, Time } from "../../parts/basics.js";
import { List, Table, wordsIn } from "../../parts/list.js";
import { USAGE_SORTS, usageColumns, useUsage } from "../usage.js";
import { restart, ShellLink, stop } from "./actions.js";
import { hasEnded, holdsOf, jobOf, stateOf, statusMessage } from "./state.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {AllocListStub} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @param {AllocListStub} alloc */
const tasksOf = (alloc) => Object.values(alloc.TaskStates ?? {});

/** @param {AllocListStub} alloc */
function details(alloc) {
  const { text, failed } = statusMessage(alloc);
  return failed ? (
    <span class="cause">{text}</span>
  ) : (
    <span class="muted one-line" title={text}>
      {text}
    </span>
  );
}

/** @param {AllocListStub} alloc */
const job = (alloc) => (
  <div class="long-name">
    <a href={jobLink(jobOf(alloc))} title={`Namespace ${alloc.Namespace}`}>
      {alloc.JobID}
    </a>
  </div>
);

/** @param {AllocListStub} alloc */
const state = (alloc) => (
  <>
    <State of={stateOf(alloc)} />
    {alloc.DeploymentStatus?.Canary && (
      <>
        {" "}
        <span class="tag">canary</span>
      </>
    )}
    {holdsOf(alloc).length > 0 && (
      <>
        {" "}
        <span
          class="tag"
          title={holdsOf(alloc)
            .map((it) => it.Reason)
            .join("; ")}
        >
          hold
        </span>
      </>
    )}
    {alloc.DeploymentStatus?.Healthy === false && alloc.ClientStatus === "running" && (
      <>
        {" "}
        <span class="tag">unhealthy</span>
      </>
    )}
  </>
);

/** @param {AllocListStub} alloc The log of a whole job needs a server. */
const logOf = (alloc) =>
  isCutOff.value ? allocationLink(alloc.ID, "logs") : logsLink(jobOf(alloc), { alloc: short(alloc.ID) });

/** @param {AllocListStub} alloc */
const links = (alloc) => (
  <>
    <ShellLink small alloc={alloc} />
    <a class="button small" data-key="l" href={logOf(alloc)} aria-label={`Log of ${short(alloc.ID)}`}>
      Log
    </a>
  </>
);

/** @param {AllocListStub} alloc */
const restarts = (alloc) =>
  tasksOf(alloc).reduce((sum, task) => sum + task.Restarts, 0) || <span class="muted">0</span>;

/** @param {string} text The states "stopped" and "stopping" are the desired status `stop`. */
const search = (text) => ({
  filter: wordsIn(text.replace(/(?<!\S)stopp(ed|ing)(?!\S)/gi, "stop"), [
    "ID",
    "Name",
    "ClientStatus",
    "DesiredStatus",
    "NodeName",
  ]),
});

/** @param {import("../../parts/list.js").TableProps<AllocListStub> & {rows: AllocListStub[], isWhole: boolean}} props */
function AllocationTable({ columns, rows, isWhole, ...table }) {
  const reported = useUsage(
    "allocation",
    rows.filter((it) => !hasEnded(it)),
  );
  /** @type {import("../usage.js").UsageOf} */
  const usageOf = (key) => (hasEnded(/** @type {AllocListStub} */ (key)) ? undefined : reported(key));
  // The server cannot sort allocations by usage, and sorting one page of several would mislead.
  const [field, sign] = [isWhole && USAGE_SORTS.get(param("sort")), param("desc") === "true" ? -1 : 1];
  const sorted = field
    ? rows.toSorted((a, b) => sign * ((usageOf(b)?.[field] ?? -1) - (usageOf(a)?.[field] ?? -1)))
    : rows;
  return (
    <Table
      {...table}
      rows={sorted}
      columns={columns.toSpliced(-4, 0, ...usageColumns(usageOf, { canSort: isWhole }))}
    />
  );
}

/**
 * @param {object} props
 * @param {import("../../core/api_types.js").RouteTo<AllocListStub[]>} props.route A route that lists allocations, and takes `filter` and `per_page`.
 * @param {import("../../core/address.js").Params} [props.params]
 * @param {string[]} props.watch
 * @param {number} [props.every]
 * @param {boolean} [props.showJob]
 * @param {boolean} [props.showNode]
 * @param {Children} [props.tools] Controls beside the filter line.
 * @param {Children} props.empty
 */
export function AllocationList({ showJob, showNode, ...list }) {
  /** @type {(Column<AllocListStub> | false | undefined)[]} */
  const columns = [
    { title: "Allocation", cell: (alloc) => <Id id={alloc.ID} href={allocationLink(alloc.ID)} /> },
    showJob && { title: "Job", cell: job },
    {
      title: "Group",
      cell: (alloc) => (
        <>
          {alloc.TaskGroup}
          <span class="muted">{/\[\d+\]$/.exec(alloc.Name)?.[0]}</span>
        </>
      ),
    },
    { title: "State", cell: state },
    { title: "Cause, or last event", kind: "wide wrap", cell: details },
    showNode && {
      title: "Node",
      cell: (alloc) => <a href={nodeLink(alloc.NodeID)}>{alloc.NodeName || short(alloc.NodeID)}</a>,
    },
    { title: "Created", cell: (alloc) => <Time at={alloc.CreateTime} /> },
    { title: "Version", kind: "number minor", cell: (alloc) => alloc.JobVersion },
    { title: "Restarts", kind: "number minor", cell: restarts },
    { title: "Actions", kind: "actions", cell: links },
  ];
  return (
    <List
      label="Allocations"
      {...list}
      search={search}
      hint="Filter by ID, name, state or node: web failed"
      Rows={AllocationTable}
      columns={columns.filter((it) => !!it)}
      rowKey={(/** @type {AllocListStub} */ alloc) => alloc.ID}
      rowName={(/** @type {AllocListStub} */ alloc) => short(alloc.ID)}
      bulk={[
        { label: "Restart", run: restart },
        { label: "Stop", run: stop },
      ]}
    />
  );
}
