// The queue: the jobs that wait for room, in their order, and the outcomes of each parent's children.
import { namespace } from "../core/address.js";
import { path, put } from "../core/api.js";
import { count, number, percentage } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Action, Empty, loaded, Page, Section, State, Time } from "../parts/basics.js";
import { jobAnchor, namespaceTag } from "../parts/cells.js";
import { ask } from "../parts/dialog.js";
import { Table } from "../parts/list.js";

/** @import {JobQueue, QueuedJob, QueuedNamespace, QueuedParent} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

/** A busy queue changes all the time, so events would only make the page read it without a pause. */
const EVERY_MS = 3000;

/** Waiting jobs of each namespace. */
const SHOWN = 50;

/** @type {(it: QueuedJob | QueuedParent) => string} */
const rowKey = (it) => `${it.ID}@${it.Namespace}`;

/** @param {QueuedJob | QueuedParent} it */
const jobCell = (it) => (
  <>
    {jobAnchor({ JobID: it.ID, Namespace: it.Namespace })} {namespaceTag(it.Namespace)}
  </>
);

/** @type {(parent: QueuedParent, reload: () => void) => void} A held one is resumed. */
const hold = ({ ID, Namespace, Held }, reload) =>
  ask({
    title: `${Held ? "Resume" : "Hold"} the children of ${ID}?`,
    body: (
      <p>{Held ? "Waiting children start again, in their order." : "No further child starts. Those that run go on."}</p>
    ),
    action: Held ? "Resume" : "Hold",
    run: async () => {
      const params = { namespace: Namespace };
      if (Held) await put(path("/orch/job/{job_id}/queue/resume", ID), undefined, params);
      else await put(path("/orch/job/{job_id}/queue/hold", ID), undefined, params);
      reload();
    },
  });

/** @type {(parent: QueuedParent, reload: () => void) => void} */
const cancel = ({ ID, Namespace, Waiting }, reload) =>
  ask({
    title: `Cancel ${count(Waiting, "waiting child", "waiting children")} of ${ID}?`,
    body: <p>They will never run. Children that run go on.</p>,
    action: "Cancel children",
    danger: true,
    run: async () => {
      const result = await put(path("/orch/job/{job_id}/queue/cancel", ID), undefined, { namespace: Namespace });
      reload();
      return `Cancelled ${count(result.Cancelled, "child", "children")}`;
    },
  });

/** @type {Column<QueuedJob>[]} */
const JOB_COLUMNS = [
  { title: "Position", kind: "number", cell: (it) => number(it.Position) },
  { title: "Job", cell: jobCell },
  { title: "Priority", kind: "number minor", cell: (it) => it.Priority },
  { title: "Submitted", kind: "minor", cell: (it) => <Time at={it.SubmitTime} /> },
  {
    title: "Waits for",
    kind: "wide wrap",
    cell: (it) => (
      <>
        {it.WaitsFor} {it.HasReservation && <span class="tag">reserves what becomes free</span>}
      </>
    ),
  },
];

/** @type {(reload: () => void) => Column<QueuedParent>[]} */
const parentColumns = (reload) => [
  {
    title: "Parent",
    kind: "wide",
    cell: (it) => (
      <>
        {jobCell(it)} {it.Held && <State of="held" tone="warn" />}
      </>
    ),
  },
  { title: "Waiting", kind: "number", cell: (it) => number(it.Waiting) },
  {
    title: "Running",
    kind: "number",
    cell: (it) => number(it.Running) + (it.MaxRunning ? ` of ${it.MaxRunning}` : ""),
  },
  { title: "Succeeded", kind: "number minor", cell: (it) => number(it.Succeeded) },
  { title: "Failed", kind: "number", cell: (it) => number(it.Failed) },
  { title: "Expired", kind: "number minor", cell: (it) => number(it.Expired) },
  { title: "Cancelled", kind: "number minor", cell: (it) => number(it.Cancelled) },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <>
        <Action small label={`${it.Held ? "Resume" : "Hold"} ${it.ID}`} onClick={() => hold(it, reload)}>
          {it.Held ? "Resume" : "Hold"}
        </Action>
        {it.Waiting > 0 && (
          <Action small label={`Cancel the children of ${it.ID}`} onClick={() => cancel(it, reload)}>
            Cancel
          </Action>
        )}
      </>
    ),
  },
];

/** @type {Column<QueuedNamespace>[]} */
const NAMESPACE_COLUMNS = [
  { title: "Namespace", kind: "wide", cell: (it) => it.Name },
  { title: "Waiting", kind: "number", cell: (it) => number(it.Waiting) },
  { title: "Limit", kind: "number minor", cell: (it) => number(it.MaxWaiting) },
  { title: "Share", kind: "number", cell: (it) => percentage(it.SharePermille, 1000) },
  { title: "Weight", kind: "number", cell: (it) => it.Weight },
];

const NoJobWaits = () => (
  <Empty title="No job waits">
    <p>A job waits here until a node has room for it: by priority, then by the share of its namespace, then by age.</p>
  </Empty>
);

/** @param {{queue: JobQueue, reload: () => void}} props */
function Tables({ queue, reload }) {
  const [jobs, parents, namespaces] = [queue.Jobs ?? [], queue.Parents ?? [], queue.Namespaces ?? []];
  const byName = (/** @type {QueuedNamespace} */ it) => it.Name;
  return (
    <>
      {jobs.length ? <Table label="Waiting jobs" columns={JOB_COLUMNS} rows={jobs} rowKey={rowKey} /> : <NoJobWaits />}
      {queue.MoreJobs > 0 && <p class="muted">{count(queue.MoreJobs, "further job waits", "further jobs wait")}.</p>}
      {parents.length > 0 && (
        <Section title="Children">
          <Table label="Children" columns={parentColumns(reload)} rows={parents} rowKey={rowKey} />
        </Section>
      )}
      {namespaces.length > 0 && (
        <Section title="Namespaces">
          <Table label="Namespaces" columns={NAMESPACE_COLUMNS} rows={namespaces} rowKey={byName} />
        </Section>
      )}
    </>
  );
}

export default function Queue() {
  const read = useRead("/orch/queue", { params: { namespace: namespace(), limit: SHOWN }, every: EVERY_MS });
  return (
    <Page title="Queue">
      {loaded(read, "the queue", (queue) => (
        <Tables queue={queue} reload={read.reload} />
      ))}
    </Page>
  );
}
