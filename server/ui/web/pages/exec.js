// Terminals in the tasks of a job.
import { jobLink, link, logsLink, param, settings, splitNamespace } from "../core/address.js";
import { path, quote } from "../core/api.js";
import { useRead } from "../core/read.js";
import { useRef, useState } from "../lib/core.js";
import { Empty, loaded, Page } from "../parts/basics.js";
import { runningTasks } from "./allocation/state.js";
import { Pane, screenReader } from "./exec/pane.js";

/** @import {AllocListStub} from "../core/api_types.js" */
/** @import {JobKey} from "../core/address.js" */
/** @import {Read} from "../core/read.js" */
/** @import {Target} from "./exec/pane.js" */

const MAX_CHOICES = 100;
const MAX_PANES = 4;

/**
 * The first running task that the address describes. It is chosen once: a terminal never moves to another allocation by itself.
 * @type {(job: JobKey, group?: string, task?: string) => [Read<AllocListStub[]>, Target | undefined]}
 */
function useFirstTarget(job, group, task) {
  const target = useRef(/** @type {Target | undefined} */ (undefined));
  const prefix = param("allocation")
    .toLowerCase()
    .replace(/[^\da-z-]/g, "");
  const wanted = [
    'ClientStatus == "running"',
    group && `TaskGroup == ${quote(group)}`,
    prefix && `ID matches ${quote(`^${prefix}`)}`,
  ];
  const params = { namespace: job.Namespace, filter: wanted.filter(Boolean).join(" and "), per_page: 10 };
  const read = useRead(target.current ? null : path("/job/{job_id}/allocations", job.ID), {
    params,
    watch: [`Allocation:${job.ID}`],
  });
  // An answer from the cache may name an allocation that has ended since.
  const cached = useRef(read.data).current;
  const found = read.data === cached ? [] : (read.data ?? []);
  target.current ??= found
    .flatMap((alloc) => runningTasks(alloc).map((task) => ({ alloc, task })))
    .find((it) => !task || it.task === task);
  return [read.data === cached ? { ...read, data: undefined } : read, target.current];
}

/** @param {{job: JobKey, first: Target}} props */
function Panes({ job, first }) {
  const params = { namespace: job.Namespace, filter: 'ClientStatus == "running"', per_page: MAX_CHOICES };
  const { data: allocs = [] } = useRead(path("/job/{job_id}/allocations", job.ID), {
    params,
    watch: [`Allocation:${job.ID}`],
  });
  const [panes, setPanes] = useState([first]);
  const add = () => {
    const alloc = allocs.find(
      (it) => runningTasks(it).includes(first.task) && panes.every((pane) => pane.alloc.ID !== it.ID),
    );
    setPanes([...panes, { ...first, alloc: alloc ?? first.alloc }]);
  };
  const sorted = allocs.toSorted((a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true }));
  const isSpoken = screenReader.value === "true";
  return (
    <>
      <div class="section-head">
        <p class="muted">
          <kbd>Ctrl+Shift+X</kbd> leaves the terminal. A command ends when you leave this page.
        </p>
        <div class="row">
          <label class="choice">
            <input type="checkbox" checked={isSpoken} onChange={() => (screenReader.value = String(!isSpoken))} />
            Screen reader
          </label>
          <button type="button" class="button" disabled={panes.length >= MAX_PANES} onClick={add}>
            Add a terminal
          </button>
        </div>
      </div>
      <div class="shells">
        {panes.map((pane) => (
          <Pane
            key={pane}
            first={pane}
            allocs={sorted}
            onClose={panes.length > 1 ? () => setPanes(panes.filter((other) => other !== pane)) : undefined}
          />
        ))}
      </div>
    </>
  );
}

/** @param {{job: JobKey, group?: string, task?: string}} props */
function Shell({ job, group, task }) {
  const [read, first] = useFirstTarget(job, group, task);
  if (first) return <Panes job={job} first={first} />;
  const [alloc, isChosen] = [param("allocation"), !!group || !!param("allocation")];
  const title = `${task ? `Task ${task} does not run` : "No task runs"} in ${alloc ? `allocation ${alloc}` : (group ?? job.ID)}`;
  return loaded(read, "the allocations", () => (
    <Empty title={title}>
      <p>A shell needs a running task, and opens here as soon as there is one.</p>
      <div class="row">
        <a class="button" href={logsLink(job, { alloc, task })}>
          Read the log
        </a>
        {isChosen && (
          <a class="button" href={link(["exec", job.ID], { namespace: job.Namespace })}>
            Use any running task
          </a>
        )}
      </div>
    </Empty>
  ));
}

/** @param {{job: string, group?: string, task?: string}} props */
export default function Exec({ job: name, group, task }) {
  const job =
    param("namespace") && param("namespace") !== "*"
      ? { ID: name, Namespace: param("namespace") }
      : splitNamespace(name);
  return (
    <Page
      title="Shell"
      crumbs={[
        ["Jobs", link(["jobs"])],
        [job.ID, jobLink(job)],
      ]}
    >
      {settings.readOnly ? (
        <Empty title="This UI is read-only">
          <p>A shell can change anything in a task, so there is none here.</p>
        </Empty>
      ) : (
        <Shell key={`${job.Namespace} ${param("allocation")}`} job={job} group={group} task={task} />
      )}
    </Page>
  );
}
