// The first tab of a job: what is wrong, the application with its charts, the deployment in progress, and the groups.
import {
  allocationLink,
  externalLink,
  jobLink,
  link,
  logsLink,
  navigate,
  nodeLink,
  queryOf,
  settings,
} from "../../core/address.js";
import { quote } from "../../core/api.js";
import { count, mebibytes, megahertz, millis, number, short } from "../../core/format.js";
import { isCutOff } from "../../core/read.js";
import { useEffect } from "../../lib/core.js";
import {
  Action,
  Bar,
  Command,
  Empty,
  Facts,
  Notice,
  now,
  Section,
  Sentence,
  State,
  Time,
  toneOf,
} from "../../parts/basics.js";
import { lazy } from "../../parts/lazy.js";
import { Table } from "../../parts/list.js";
import { JobList } from "../jobs.js";
import { Stages } from "../stages.js";
import { dispatch, fail, pause, promote, scale, tryAgain } from "./actions.js";
import { Analyses, CanaryTraffic, RevertedAnalyses } from "./analysis.js";
import { byName, groupLink, isTemplate, needsRetry, useJob } from "./api.js";
import { Application, JobHistory, useRoutes } from "./application.js";
import { Events } from "./events.js";
import { Dependencies } from "./graph.js";
import { Allocations } from "./lists.js";
import Remedy from "./remedy.js";
import { Sizes } from "./sizes.js";
import { TaskActions } from "./task_actions.js";

/** @import {Fact} from "../../parts/basics.js" */
/** @import {AllocListStub, DeploymentState, ExcludedNodes, GroupReasons, Job, JobReasons, ScalingEvent, Task, TaskGroup} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

const Autoscaling = lazy(() => import("./autoscaling.js"));

/** @param {Task} task */
const cpuOf = ({ Resources }) => (Resources.Cores ? count(Resources.Cores, "core") : megahertz(Resources.CPU));

/** @type {(code: string) => string} The label for the time `Until` of a reason. */
function nextStep(code) {
  if (code === "awaits_restart" || code === "awaits_replacement") return "Next attempt";
  return code === "draining" ? "The drain goes on at the latest" : "Deadline";
}

/** @param {{job: Job, why: JobReasons}} props Nothing if the facts below say it all. */
function Summary({ job, why: { Title, Summary, Cause, Health, Groups: groups } }) {
  const isAsleep = Summary.Code === "idle" && (Health === "scaled_to_zero" || !!Summary.Until);
  const isAllWell = Summary.Code === "running" || isAsleep;
  if (isAllWell && !Title) return null;
  const sentence = <Sentence text={Summary.Text} />;
  const title = Title || (Health === "deploying" ? `Deploying version ${job.Version}` : "");
  const tone = toneOf(Health ?? "");
  const command = Summary.Command || Cause?.Command;
  // After a failed deployment, only a new version replaces allocations.
  const hasFailedDeployment = groups?.some((group) => group.Reasons?.some((it) => it.Code === "failed_deployment"));
  // An evaluation would leave skipped groups as they are. The graph offers the retry that runs them.
  // A node restarts a task by itself, and an evaluation does not shorten that delay.
  const canEvaluate =
    !isTemplate(job) &&
    Summary.Code !== "awaits_restart" &&
    Summary.Remedy !== "stop_allocation" &&
    !groups?.some(needsRetry);
  const retry = hasFailedDeployment ? (
    <Action onClick={() => navigate(`${jobLink(job, "definition")}?isEditing=true`)}>Edit the job</Action>
  ) : (
    canEvaluate && <Action onClick={() => tryAgain(job)}>Try again now</Action>
  );
  const actions = (
    <>
      <Remedy job={job} cause={Cause} canRetry={Summary.Remedy === "retry_job" && !groups?.some(needsRetry)} />
      {Cause && (
        <>
          {Cause.Task && (
            <a class="button" href={logsLink(job, { alloc: Cause.Allocation, task: Cause.Task })}>
              Log of {Cause.Task}
            </a>
          )}
          <a class="button" href={allocationLink(Cause.Allocation)}>
            Allocation {short(Cause.Allocation)}
          </a>
        </>
      )}
      {retry}
    </>
  );
  return (
    <Notice tone={tone} title={title || sentence} actions={(Cause || tone === "warn" || tone === "bad") && actions}>
      {title && <p>{sentence}</p>}
      {Cause && !Summary.Text.includes(Cause.Text) && <p>{Cause.Text}</p>}
      {Summary.Code === "failed_deployment" && (
        <p>A deployment stays failed, also if its tasks recover. The next version of the job begins a new one.</p>
      )}
      {millis(Summary.Until) > now.value && (
        <p>
          {nextStep(Summary.Code)} <Time at={Summary.Until} />
        </p>
      )}
      {command && <Command text={command} />}
    </Notice>
  );
}

/** @param {{exclusion: ExcludedNodes, all: number}} props */
function Exclusion({ exclusion: { Reason, Nodes, Examples }, all }) {
  const line = (
    <>
      <Bar value={Nodes} max={all} tone="warn">
        {count(Nodes, "node")}
      </Bar>
      <span>{Reason}</span>
    </>
  );
  if (!Examples?.length) return <p class="job-reason">{line}</p>;
  return (
    <details>
      <summary class="job-reason">{line}</summary>
      <div class="row job-examples">
        {Examples.map((it) => (
          <a key={it.ID} class="button small" href={nodeLink(it.ID)}>
            {it.Name}
          </a>
        ))}
        {Nodes > Examples.length && <span class="muted">and {number(Nodes - Examples.length)} more</span>}
      </div>
    </details>
  );
}

/** @param {{job: Job, group: GroupReasons}} props */
function NotPlaced({ job, group: { Name, Excluded, NearMisses } }) {
  const tasks = job.TaskGroups.find((it) => it.Name === Name)?.Tasks ?? [];
  const all = (Excluded ?? []).reduce((sum, it) => sum + it.Nodes, 0);
  return (
    <Section title={`Why ${Name} is not placed`} aside={<a href={link(["clients"])}>Nodes</a>}>
      <div class="card padded stack">
        {Excluded?.map((it) => (
          <Exclusion key={it.Reason} exclusion={it} all={all} />
        ))}
        <p class="muted">
          Its tasks ask for:{" "}
          {tasks.map((it) => `${it.Name} ${cpuOf(it)} and ${mebibytes(it.Resources.MemoryMB)}`).join("; ")}.
        </p>
        {NearMisses?.map((it) => (
          <p>
            <strong>Nearest miss:</strong> it would fit on {count(it.Nodes, "node")} {it.Change}.
          </p>
        ))}
      </div>
    </Section>
  );
}

/** @type {(group: DeploymentState) => boolean} */
const hasCanaries = (group) => group.DesiredCanaries > 0 && !group.Promoted;
/** @type {(group: DeploymentState) => boolean} */
const canPromote = (group) => hasCanaries(group) && !group.WaitsForDependencies;

/** @type {Column<[string, DeploymentState]>[]} */
const ROLLOUT = [
  { title: "Group", cell: ([name]) => name },
  {
    title: "Healthy",
    cell: ([, it]) => (
      <Bar value={it.HealthyAllocs} max={it.DesiredTotal} tone="good">
        {it.HealthyAllocs} / {it.DesiredTotal}
      </Bar>
    ),
  },
  { title: "Placed", cell: ([, it]) => it.PlacedAllocs },
  {
    title: "Unhealthy",
    cell: ([, it]) => <span class={it.UnhealthyAllocs ? "toned bad" : "muted"}>{it.UnhealthyAllocs}</span>,
  },
  {
    title: "Canaries",
    cell: ([, it]) =>
      hasCanaries(it)
        ? `${it.PlacedCanaries?.length ?? 0} of ${it.DesiredCanaries}`
        : it.DesiredCanaries
          ? "promoted"
          : "none",
  },
  {
    title: "Deadline",
    cell: ([, it]) =>
      it.WaitsForDependencies ? (
        <State of="waits for dependencies" tone="idle" icon="ahead" />
      ) : (
        <Time
          at={it.HealthyAllocs < (hasCanaries(it) ? it.DesiredCanaries : it.DesiredTotal) ? it.RequireProgressBy : 0}
        />
      ),
  },
  { title: "On failure", kind: "minor", cell: ([, it]) => (it.AutoRevert ? "reverts the job" : "no revert") },
];

/** @param {{job: Job, why?: JobReasons}} props The latest deployment, while it is active or has left the job failed. */
function Rollouts({ job, why }) {
  // Stages are counted from allocations, and change without an event of the deployment.
  const { data: it } = useJob(job, "/deployment", "Deployment Allocation");
  if (!it || it.JobVersion !== job.Version || !/running|paused|failed/.test(it.Status)) return null;
  // An analysis promotes by itself, and a user who does it skips the remaining steps.
  const isAnalysed = Object.values(it.TaskGroups).some((group) => group.Analysis);
  const aside = (
    <>
      <State of={it.Status} tone={it.Status === "running" ? "busy" : undefined} />
      {it.Status === "failed" ? (
        job.Version > 0 && (
          <a class="button" href={jobLink(job, "versions")}>
            Earlier versions
          </a>
        )
      ) : (
        <>
          {Object.values(it.TaskGroups).some(canPromote) && (
            <Action kind={isAnalysed ? undefined : "primary"} onClick={() => promote(it)}>
              Promote
            </Action>
          )}
          <Action onClick={() => pause(it)}>{it.Status === "paused" ? "Resume" : "Pause"}</Action>
          <Action kind="danger" onClick={() => fail(it)}>
            Fail
          </Action>
        </>
      )}
    </>
  );
  return (
    <>
      <Section title={`Deployment of version ${it.JobVersion}`} aside={aside}>
        <Table
          label="Progress by group"
          columns={ROLLOUT}
          rows={Object.entries(it.TaskGroups)}
          rowKey={([name]) => name}
        />
        {Object.entries(it.TaskGroups).map(
          ([name, { Stages: stages }]) =>
            !!stages?.length && (
              <>
                <h3>Stages of {name}</h3>
                <Stages label={`Stages of ${name}`} stages={stages} />
              </>
            ),
        )}
        {why?.FailingDeployment && <p class="muted">{why.FailingDeployment.Text}.</p>}
      </Section>
      <Analyses deployment={it} />
      {it.Status !== "failed" && Object.values(it.TaskGroups).some(canPromote) && (
        <CanaryTraffic job={job} deployment={it} />
      )}
    </>
  );
}

/** @type {(entry: [string, string]) => Fact} */
const metaFact = ([name, value]) => [`meta.${name}`, value];

/** @param {{job: Job}} props */
function About({ job: { UI, Name, ID, NodePool, Datacenters, Priority, Meta } }) {
  const links = UI?.Links?.map(({ Label, Url }) =>
    externalLink(Url) ? (
      <a href={Url} target="_blank" rel="noopener noreferrer">
        {Label} ↗
      </a>
    ) : (
      <span>
        {Label}: {Url}
      </span>
    ),
  );
  const facts = {
    Name: Name !== ID && Name,
    "Node pool": NodePool,
    Datacenters: Datacenters?.join(", "),
    Priority,
  };
  return (
    <Section title="About" aside={links}>
      {UI?.Description && <p class="job-text">{UI.Description.trim()}</p>}
      <Facts facts={[...Object.entries(facts), ...Object.entries(Meta ?? {}).map(metaFact)]} />
    </Section>
  );
}

/** @param {{job: Job, why?: JobReasons, tab: string}} props */
export function Overview({ job, why, tab }) {
  useEffect(
    () => void (tab === "dispatch" && job.ParameterizedJob && isTemplate(job) && !settings.readOnly && dispatch(job)),
    [],
  );
  const command = `orch job ${job.Periodic ? "periodic force" : "dispatch"} -namespace=${job.Namespace} ${job.ID}`;
  const noRuns = (
    <Empty title="No runs">
      <p>Ended runs are removed after a while. To start one:</p>
      <Command text={command} />
    </Empty>
  );
  const routes = useRoutes(job);
  // A node without a server knows the job, but not its state.
  if (!why) return isCutOff.value && <About job={job} />;
  const reverted = why.Revert && (
    <a class="button" href={jobLink(job, "versions") + queryOf({ version: job.Version - 1 })}>
      Show the change
    </a>
  );
  // A graph whose groups all have what they wait for does not change any more.
  const isSettled =
    job.Type !== "batch" && !why.Groups?.some((it) => /^(waiting|pending|failed|skipped)$/.test(it.Stage ?? ""));
  const dependencies = <Dependencies job={job} why={why} />;
  return (
    <>
      {why.Summary.Text && <Summary job={job} why={why} />}
      {why.Revert && (
        <Notice tone="warn" title="A deployment failed and was reverted" actions={reverted}>
          <p>
            <Sentence text={why.Revert.Text} />
          </p>
        </Notice>
      )}
      <Application job={job} why={why} routes={routes} />
      {why.Groups?.map((group) => !!group.Excluded?.length && <NotPlaced key={group.Name} job={job} group={group} />)}
      {isTemplate(job) ? (
        <Section title="Runs">
          <div class="stack job-runs">
            <JobList params={{ namespace: job.Namespace, parent: job.ID }} sort="changed" empty={noRuns} />
          </div>
        </Section>
      ) : (
        <>
          {!isSettled && dependencies}
          <Rollouts job={job} why={why} />
          <RevertedAnalyses job={job} />
        </>
      )}
      <JobHistory job={job} why={why} routes={routes} />
      {!isTemplate(job) && (
        <>
          {!job.Stop && job.TaskGroups.some((it) => it.Scaling?.Policy?.check) && <Autoscaling job={job} />}
          <Section title="Groups">
            <Groups job={job} why={why} groups={job.TaskGroups} />
          </Section>
          {isSettled && dependencies}
        </>
      )}
      {!job.Stop && <Sizes key={job.Version} job={job} />}
      <TaskActions job={job} />
      {!isTemplate(job) && <Events job={job} />}
      <About job={job} />
    </>
  );
}

const MAX_CELLS = 500;
/** Reasons shown for a group. Each allocation may have its own reason, for example with its port. */
const MAX_REASONS = 5;

/** @type {(task: Task) => string} */
const program = ({ Config }) => String(Config?.image ?? Config?.module ?? Config?.command ?? "");

/** @type {(it: Pick<AllocListStub, "ClientStatus" | "JobVersion"> & Partial<AllocListStub>, job: Job) => [classes: string, words: string]} */
function cellStyle({ ClientStatus, DeploymentStatus, JobVersion }, job) {
  const state = ClientStatus === "running" && DeploymentStatus?.Healthy === false ? "unhealthy" : ClientStatus;
  const [mark, words] = DeploymentStatus?.Canary
    ? ["canary", ", canary"]
    : JobVersion < job.Version
      ? ["old", `, version ${JobVersion}`]
      : ["", ""];
  return [`${toneOf(state)} ${mark}`, state + words];
}

/** @param {{job: Job, why: JobReasons, group: TaskGroup, allocations?: AllocListStub[], isLarge: boolean}} props A large job has counts in place of cells. */
function GroupCard({ job, why, group, allocations, isLarge }) {
  const {
    Desired = 0,
    Running = 0,
    Unplaced = 0,
    Counts,
    Reasons,
    Stage,
  } = why.Groups?.find((it) => it.Name === group.Name) ?? {};
  const isDone = Stage === "completed" || Stage === "unneeded";
  const own = (allocations ?? []).filter((it) => it.TaskGroup === group.Name).sort(byName);
  /** @type {Map<string, [classes: string, amount: number]>} */
  const legend = new Map();
  /** @type {(it: Parameters<typeof cellStyle>[0], amount: number) => string[]} */
  const counted = (it, amount) => {
    const [classes, words] = cellStyle(it, job);
    legend.set(words, [classes, (legend.get(words)?.[1] ?? 0) + amount]);
    return [classes, words];
  };
  const cells = own.map((it) => {
    const [classes, words] = counted(it, 1);
    const label = `${it.Name} on ${it.NodeName}: ${words}`;
    // The keyboard reaches allocations through the group's list, and need not pass hundreds of cells.
    return (
      <a
        key={it.ID}
        class={`job-cell ${classes}`}
        href={allocationLink(it.ID)}
        tabindex={-1}
        title={label}
        aria-label={label}
      />
    );
  });
  if (isLarge) for (const it of Counts ?? []) counted(it, it.Count);
  if (allocations)
    cells.push(...Array.from({ length: Unplaced }, () => <span class="job-cell warn unplaced" title="Not placed" />));
  legend.set("not placed", ["warn unplaced", Unplaced]);
  const entries = [...legend].filter(([, [, amount]]) => amount);
  const isShownAbove = (/** @type {string} */ text) =>
    why.Summary.Text.endsWith(text) || text === why.FailingDeployment?.Text;
  const others = (Reasons ?? []).filter(({ Code, Text }) => Code !== "running" && !isShownAbove(Text));
  return (
    <div class="card padded stack" data-row>
      <div class="job-group">
        <h3>
          <a href={groupLink(job, group.Name)}>{group.Name}</a>
        </h3>
        <span class="muted">
          {group.Tasks.map((task) => `${task.Name} (${program(task) || task.Driver})`).join(", ")}
        </span>
        {Desired > 0 && !isDone && (
          <Bar value={Running} max={Desired} tone="good">
            {number(Running)} / {number(Desired)} running
          </Bar>
        )}
        {!job.Stop && !job.ParentID && (
          <Action small label={`Scale ${group.Name}`} onClick={() => scale(job, group)}>
            Scale
          </Action>
        )}
      </div>
      {cells.length > 0 && <div class="job-cells">{cells}</div>}
      {isLarge && entries.length > 0 && (
        <div class="job-shares">
          {entries.map(([, [classes, flexGrow]]) => (
            <i class={`job-cell ${classes}`} style={{ flexGrow }} />
          ))}
        </div>
      )}
      {entries.length > 0 && (
        <p class="job-legend muted">
          {entries.map(([words, [classes, amount]]) => (
            <span>
              <i class={`job-cell ${classes}`} />
              {number(amount)} {words}
            </span>
          ))}
        </p>
      )}
      {others.slice(0, MAX_REASONS).map((it) => (
        <p>
          <Sentence text={it.Text} />
        </p>
      ))}
      {others.length > MAX_REASONS && <p class="muted">And {count(others.length - MAX_REASONS, "other reason")}.</p>}
    </div>
  );
}

/** @param {{job: Job, why: JobReasons, groups: TaskGroup[]}} props */
function Groups({ job, why, groups }) {
  const isLarge = (why.Groups ?? []).reduce((sum, it) => sum + Math.max(it.Desired, it.Running), 0) > MAX_CELLS;
  const current = job.Type.endsWith("batch")
    ? `Job.Version == ${job.Version} or ClientStatus == "running"`
    : `ClientStatus != "complete"`;
  // A stopped job shows the allocations that still run.
  // The page has twice `MAX_CELLS` rows, because each allocation may have a canary beside it.
  const filter = job.Stop
    ? `ClientStatus == "running"`
    : `DesiredStatus == "run" and NextAllocation == "" and (${current})`;
  const allocations = useJob(job, isLarge ? null : "/allocations", "Allocation", {
    filter,
    task_states: "false",
    per_page: 2 * MAX_CELLS,
  });
  const shared = { job, why, allocations: allocations.data, isLarge };
  return groups.map((it) => <GroupCard key={it.Name} group={it} {...shared} />);
}

/** @type {Column<Task>[]} */
const TASKS = [
  {
    title: "Task",
    cell: (it) => (
      <>
        {it.Name} {it.Lifecycle && <span class="tag">{it.Lifecycle.Hook}</span>}
      </>
    ),
  },
  { title: "Driver", cell: (it) => it.Driver },
  { title: "Runs", kind: "wide", cell: program },
  { title: "CPU", kind: "number", cell: cpuOf },
  { title: "Memory", kind: "number", cell: (it) => mebibytes(it.Resources.MemoryMB) },
];

/** @type {Column<ScalingEvent>[]} */
const EVENTS = [
  { title: "When", cell: (it) => <Time at={it.Time} /> },
  { title: "Count", cell: (it) => it.Count !== null && `${it.PreviousCount} → ${it.Count}` },
  { title: "Message", kind: "wide", cell: (it) => it.Message },
];

/** @param {{job: Job, why?: JobReasons, group: TaskGroup}} props */
export function GroupPage({ job, why, group }) {
  const { data } = useJob(job, "/scale", "Job");
  const events = data?.TaskGroups[group.Name]?.Events;
  /** @type {Fact[]} */
  const volumes = Object.entries(group.Volumes ?? {}).map(([name, it]) => [
    name,
    it.Source + (it.ReadOnly ? ", read-only" : ""),
  ]);
  return (
    <>
      <Section title={`Group ${group.Name}`}>
        {why && <Groups job={job} why={why} groups={[group]} />}
        <Table label="Tasks" columns={TASKS} rows={group.Tasks} rowKey={(/** @type {Task} */ it) => it.Name} />
      </Section>
      {why && <JobHistory job={job} why={why} group={group} />}
      {!isTemplate(job) && (
        <Section title="Allocations">
          <Allocations job={job} only={`TaskGroup == ${quote(group.Name)}`} />
        </Section>
      )}
      {volumes.length > 0 && (
        <Section title="Volumes">
          <Facts facts={volumes} />
        </Section>
      )}
      {!!events?.length && (
        <Section title="Scaling">
          <Table
            label="Scaling events"
            columns={EVENTS}
            rows={events}
            rowKey={(/** @type {ScalingEvent} */ it) => String(it.CreateIndex)}
          />
        </Section>
      )}
    </>
  );
}
