// The page of a job: its heading, and the tab that the address names.
import { jobLink, link, logsLink, param, settings, splitNamespace } from "../../core/address.js";
import { path } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, loaded, Page, Time } from "../../parts/basics.js";
import { lazy } from "../../parts/lazy.js";
import { PartOfApp } from "../apps/parts.js";
import { Origin } from "../sources/parts.js";
import { dispatch, purge, restart, runNow, start, stop } from "./actions.js";
import { awaitedJobs, isTemplate, useJob, watching } from "./api.js";
import { Allocations, Deployments, Evaluations, Services, Variables } from "./lists.js";
import { GroupPage, Overview } from "./overview.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Link} from "../../parts/basics.js" */
/** @import {Job, JobReasons} from "../../core/api_types.js" */

const TABS = new Map(
  Object.entries({
    "": Overview,
    dispatch: Overview,
    allocations: Allocations,
    clients: Allocations,
    definition: lazy(() => import("./definition.js")),
    versions: lazy(() => import("./versions.js")),
    deployments: Deployments,
    evaluations: Evaluations,
    services: Services,
    variables: Variables,
  }),
);

/** @type {(job: Job, name: string) => Link[]} `name` is the job in the present address. */
function tabsOf(job, name) {
  const hasServices = job.TaskGroups.some((group) => [group, ...group.Tasks].some((it) => it.Services?.length));
  const runs = !isTemplate(job);
  const deploys = runs && !job.Type.endsWith("batch");
  const shown = {
    Allocations: runs,
    Definition: 1,
    Versions: 1,
    Deployments: deploys,
    Evaluations: runs,
    Services: hasServices,
    Variables: 1,
  };
  const to = (/** @type {string[]} */ ...tab) => link(["jobs", name, ...tab], { namespace: param("namespace") });
  return [
    ["Overview", to()],
    ...Object.entries(shown)
      .filter(([, isShown]) => isShown)
      .map(([title]) => /** @type {Link} */ ([title, to(title.toLowerCase())])),
  ];
}

/** @type {(job: Job, why?: JobReasons) => Children} */
function actions(job, why) {
  const runs = why?.Groups?.some((it) => it.Running);
  return (
    <>
      <a class="button" data-key="l" href={logsLink(job)}>
        Log
      </a>
      {runs && !settings.readOnly && (
        <>
          <a class="button" data-key="e" href={link(["exec", job.ID], { namespace: job.Namespace })}>
            Shell
          </a>
          <Action onClick={() => restart([job])}>Restart</Action>
        </>
      )}
      {job.Stop ? (
        <Action kind="primary" onClick={() => start(job)}>
          Start
        </Action>
      ) : (
        isTemplate(job) &&
        (job.ParameterizedJob && !job.Dispatched ? (
          <Action kind="primary" onClick={() => dispatch(job)}>
            Dispatch
          </Action>
        ) : (
          <Action kind="primary" onClick={() => runNow(job)}>
            Run now
          </Action>
        ))
      )}
      {job.Stop || (job.Status === "dead" && job.Type.endsWith("batch")) ? (
        <Action kind="danger" onClick={() => purge(job)}>
          Purge
        </Action>
      ) : (
        <Action kind="danger" onClick={() => stop([job])}>
          Stop
        </Action>
      )}
    </>
  );
}

/** @param {{job: string, tab: string}} props */
export default function JobPage({ job: name, tab }) {
  const key = splitNamespace(name);
  const read = useJob(key, "", "Job");
  const watched = [key, ...(read.data ? awaitedJobs(read.data) : [])];
  // A periodic job has the health of its last launch.
  const watch = read.data?.Periodic
    ? ["Job"]
    : watched.flatMap((it) => watching(it, "Job Allocation Deployment Evaluation Service"));
  const { data: why } = useRead(path("/orch/job/{job_id}/why", key.ID), {
    params: { namespace: key.Namespace },
    watch,
  });
  const job = read.data;
  /** @type {Link[]} */
  const crumbs = [["Jobs", link(["jobs"])]];
  if (job?.ParentID) crumbs.push([job.ParentID, jobLink({ ...key, ID: job.ParentID })]);
  const keptLog = read.error?.status === 404 && (
    <a class="button" data-key="l" href={logsLink(key)}>
      Kept log
    </a>
  );
  if (!job)
    return (
      <Page title={key.ID} crumbs={crumbs} actions={keptLog}>
        {loaded(read, "the job", () => null)}
      </Page>
    );

  const [first = "", ...rest] = tab.split("/");
  const group = job.TaskGroups.find((it) => it.Name === tab);
  const Tab = TABS.get(first);
  const kind = [job.Periodic && "periodic", job.ParameterizedJob && !job.Dispatched && "parameterized", job.Type]
    .filter(Boolean)
    .join(" ");
  const note = (
    <>
      {kind} job in {job.Namespace} · version {job.Version}, submitted <Time at={job.SubmitTime} />
      <Origin job={job} />
      <PartOfApp job={job} />
    </>
  );
  return (
    <Page
      title={job.ID}
      state={why?.Health ?? undefined}
      crumbs={crumbs}
      note={note}
      actions={actions(job, why)}
      tabs={tabsOf(job, name)}
    >
      {Tab ? (
        <Tab job={job} why={why} tab={first} rest={rest.join("/")} />
      ) : group ? (
        <GroupPage job={job} why={why} group={group} />
      ) : (
        <Empty title={`The job has no group ${tab}`}>
          <a class="button" href={jobLink(job)}>
            Show its groups
          </a>
        </Empty>
      )}
    </Page>
  );
}
