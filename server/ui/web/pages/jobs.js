// The list of jobs.
import { jobLink, link, logsLink, namespace, param, preference, setParams, settings } from "../core/address.js";
import { number, withShortIds } from "../core/format.js";
import { Action, Bar, Command, Empty, Icon, Page, State, Time, toneOf } from "../parts/basics.js";
import { List, searchText, Table } from "../parts/list.js";
import { USAGE_EVERY_MS, USAGE_SORTS, usageColumns, useUsage } from "./usage.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {JobStatusRow} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

/** @type {(name: "stop" | "restart", jobs: JobStatusRow[]) => Promise<unknown>} */
const act = async (name, jobs) => (await import("./job/actions.js"))[name](jobs);

/** @param {JobStatusRow} job */
function running({ Counts, Wanted, Health }) {
  const Running = Counts?.Running ?? 0;
  if (!Running && (!Wanted || Health === "complete")) return <span class="muted">–</span>;
  return (
    <Bar value={Running} max={Wanted ?? 0} tone={toneOf(Health ?? "")}>
      {number(Running)} / {number(Wanted ?? 0)}
    </Bar>
  );
}

/** @param {JobStatusRow} job The ID of a launch ends in its time, as seconds since 1970. */
function nameOf({ ID, ParentID }) {
  const seconds = ParentID && /\/periodic-(\d+)$/.exec(ID)?.[1];
  if (!seconds) return ID;
  const [day, time] = new Date(Number(seconds) * 1000).toLocaleString("sv").split(" ");
  return (
    <>
      {ParentID}, <span class="nowrap">{day}</span> {time}
    </>
  );
}

/** @param {JobStatusRow} job The cause of its trouble, or else its images. */
function details({ Title, Cause, Health, Images, Type }) {
  const isTroubled = ["warn", "bad", "busy"].includes(toneOf(Health ?? ""));
  const images = Images?.join(", ") || `${Type} job`;
  return Cause && isTroubled ? (
    <span class="cause one-line" title={Cause}>
      {Title && (
        <>
          <strong>{Title}</strong>{" "}
        </>
      )}
      <span class={Title ? "muted" : ""}>{withShortIds(Cause)}</span>
    </span>
  ) : (
    <span class="muted one-line" title={images}>
      {images}
    </span>
  );
}

/** @param {JobStatusRow} job With its deployment, unless that has succeeded. */
function version({ Version, LatestDeployment: it }) {
  const isShown = it?.JobVersion === Version && (it.IsActive || it.Status === "failed");
  if (!isShown) return Version;
  const [tone, label] = [
    it.Status === "running" ? "busy" : toneOf(it.Status),
    `${it.StatusDescription}: version ${Version}`,
  ];
  return (
    <span class={`state ${tone}`} role="img" aria-label={label} title={label}>
      <Icon name={tone} />
      {Version}
    </span>
  );
}

/** @param {JobStatusRow} job */
const actions = (job) => (
  <>
    <a class="button small" data-key="l" href={logsLink(job)} aria-label={`Log of ${job.ID}`}>
      Log
    </a>
    {!job.Stop && (
      <>
        <Action small label={`Restart ${job.ID}`} onClick={() => act("restart", [job])}>
          Restart
        </Action>
        <Action small label={`Stop ${job.ID}`} onClick={() => act("stop", [job])}>
          Stop
        </Action>
      </>
    )}
  </>
);

/** @type {Column<JobStatusRow>[]} */
const COLUMNS = [
  {
    title: "Job",
    sort: "name",
    cell: (job) => (
      <div class="long-name">
        <a href={jobLink(job)} title={job.ID}>
          {nameOf(job)}
        </a>{" "}
        {job.Namespace !== "default" && <span class="tag">{job.Namespace}</span>}
      </div>
    ),
  },
  { title: "Health", sort: "health", cell: (job) => job.Health && <State of={job.Health} /> },
  { title: "Running", sort: "running", cell: running },
  { title: "Cause, or what it runs", kind: "wide wrap", cell: details },
  { title: "Type", kind: "minor spare", cell: (job) => job.Type },
  { title: "Version", kind: "number minor", cell: version },
  {
    title: "Restarts/h",
    kind: "number minor",
    sort: "restarts",
    cell: (job) => job.Restarts || <span class="muted">0</span>,
  },
  { title: "Changed", kind: "minor", sort: "changed", cell: (job) => <Time at={job.SubmitTime} /> },
  { title: "Actions", kind: "actions", cell: actions },
];

/** @param {import("../parts/list.js").TableProps<JobStatusRow> & {rows: JobStatusRow[]}} props */
function JobTable({ columns, ...table }) {
  const usageOf = useUsage("job", table.rows);
  return (
    <Table
      {...table}
      columns={columns.toSpliced(4, 0, ...usageColumns(usageOf, { canSort: true }))}
      rowInputs={(/** @type {JobStatusRow} */ job) => [job, usageOf(job)]}
    />
  );
}

/**
 * A list of jobs, by default the worst first.
 * @param {{params: import("../core/address.js").Params, sort?: string, empty: Children, tools?: Children}} props
 */
export const JobList = ({ params, sort = "health", empty, tools }) => (
  <List
    label="Jobs"
    route="/jobs/statuses"
    params={{ counts: true, ...params }}
    watch={["Job", "Allocation", "Deployment", "Evaluation", "Service"]}
    search={(/** @type {string} */ search) => ({ search })}
    hint="Filter by name, type or health: web failing"
    defaultSort={sort}
    every={USAGE_SORTS.has(param("sort")) ? USAGE_EVERY_MS : undefined}
    Rows={JobTable}
    columns={COLUMNS}
    rowKey={(/** @type {JobStatusRow} */ job) => `${job.ID}@${job.Namespace}`}
    bulk={[
      { label: "Restart", run: (/** @type {JobStatusRow[]} */ jobs) => act("restart", jobs) },
      { label: "Stop", run: (/** @type {JobStatusRow[]} */ jobs) => act("stop", jobs) },
    ]}
    tools={tools}
    empty={empty}
  />
);

const runButton = (/** @type {string} */ text) =>
  !settings.readOnly && (
    <a class="button primary" href={link(["jobs", "run"])}>
      {text}
    </a>
  );

export const NoJobs = () => (
  <Empty title={namespace() === "*" ? "No jobs yet" : `No jobs in the namespace ${namespace()}`}>
    <p>A job says what to run and how many copies. Start from an example here, or in a terminal:</p>
    {runButton("Run a first job")}
    <Command text="orch job init && orch job run example.nomad.hcl" />
  </Empty>
);

/** One on each line. */
const savedFilters = preference("job-filters", "");

function SavedFilters() {
  const [saved, text] = [savedFilters.value.split("\n").filter(Boolean), searchText().trim()];
  const store = (/** @type {string[]} */ filters) => (savedFilters.value = filters.join("\n"));
  const isSaved = saved.includes(text);
  return (
    <>
      {text && (
        <button
          type="button"
          class="button"
          onClick={() => store(isSaved ? saved.filter((it) => it !== text) : [...saved, text])}
        >
          {isSaved ? "Forget the filter" : "Save the filter"}
        </button>
      )}
      {saved.map((it) => (
        <button
          type="button"
          class="button small saved"
          key={it}
          aria-pressed={it === text}
          title={it}
          onClick={() => setParams({ search: it === text ? "" : it, filter: "", nextToken: "" })}
        >
          <span class="one-line">{it}</span>
        </button>
      ))}
    </>
  );
}

export default function Jobs() {
  const hasChildren = param("children") === "true";
  const choice = (
    <>
      <label class="choice">
        <input
          type="checkbox"
          checked={hasChildren}
          onChange={() => setParams({ children: !hasChildren, nextToken: "" })}
        />
        Periodic and dispatched runs
      </label>
      <SavedFilters />
    </>
  );
  return (
    <Page title="Jobs" actions={runButton("Run a job")}>
      <JobList params={{ namespace: namespace(), include_children: hasChildren }} tools={choice} empty={<NoJobs />} />
    </Page>
  );
}
