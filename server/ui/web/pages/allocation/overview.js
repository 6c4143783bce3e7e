// The first tab of an allocation or task: its state and the cause, its use of resources, its tasks and events.
import { allocationLink, jobLink, link, nodeLink } from "../../core/address.js";
import { path } from "../../core/api.js";
import { bytes, megahertz, millis, short } from "../../core/format.js";
import { isCutOff, useRead } from "../../core/read.js";
import { Bar, Facts, Id, Notice, Section, State, Time, toneOf } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import History from "../history.js";
import { ShellLink } from "./actions.js";
import { Events } from "./events.js";
import { Checks, Ports } from "./network.js";
import { groupOf, holdsOf, jobOf, memoryOf, reservedFor, runningTasks, taskStateOf } from "./state.js";

/** @import {Fact} from "../../parts/basics.js" */
/** @import {AllocResourceUsage, Allocation, Reason, Task} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

const STATS_EVERY_MS = 2000;

/** @param {Reason} reason */
const sentence = ({ Text, Until }) => (
  <>
    {Text}
    {millis(Until) > Date.now() && (
      <>
        {" "}
        (next change <Time at={Until} />)
      </>
    )}
  </>
);

/** @param {{alloc: Allocation}} props Says nothing about an allocation that simply runs. */
function Cause({ alloc }) {
  const { data: why } = useRead(path("/orch/allocation/{alloc_id}/why", alloc.ID), {
    watch: [`Allocation:${alloc.ID}`, "Node", `Deployment:${alloc.JobID}`],
  });
  if (!why || (!why.Cause && why.Summary.Code === "running")) return null;
  const tone =
    alloc.ClientStatus === "running" ? (why.Cause ? "warn" : "busy") : why.Cause ? "bad" : toneOf(alloc.ClientStatus);
  const next = alloc.NextAllocation;
  // The facts below link to the replacement and to the evaluation.
  const others = (why.Reasons ?? [])
    .slice(1)
    .filter(({ Code }) => !["running", "failed", "placed", "replaced"].includes(Code));
  const actions = (
    <>
      {why.Cause?.HasExited && (
        <a class="button" href={allocationLink(alloc.ID, why.Cause.Task, "logs")}>
          Read its log
        </a>
      )}
      {next && (
        <a class="button" href={allocationLink(next)}>
          Open the replacement
        </a>
      )}
    </>
  );
  return (
    <Notice tone={tone} title={sentence(why.Summary)} actions={(why.Cause?.HasExited || next) && actions}>
      {others.map((reason) => (
        <p>{sentence(reason)}</p>
      ))}
    </Notice>
  );
}

/** @param {{alloc: Allocation, tasks: string[]}} props */
const Holds = ({ alloc, tasks }) =>
  holdsOf(alloc)
    .filter((it) => tasks.includes(it.task))
    .map(({ task, Reason, Until }) => (
      <Notice key={task} tone="busy" title={`Task ${task} holds off restarts and updates`}>
        <p>{Reason}</p>
        <p class="muted">
          Latest end: {new Date(millis(Until)).toLocaleString()} (<Time at={Until} />)
        </p>
      </Notice>
    ));

/** @param {Task} task Its image, module or command. */
function programOf({ Config }) {
  const { image, module, command, args } = Config ?? {};
  return String(image ?? module ?? [command, args].flat().filter(Boolean).join(" "));
}

/** @param {Task} task */
const roleOf = ({ Lifecycle }) => Lifecycle && (Lifecycle.Sidecar ? `${Lifecycle.Hook} sidecar` : Lifecycle.Hook);

/** @param {{alloc: Allocation, task?: Task}} props */
function Details({ alloc, task }) {
  /** @param {string | undefined} id */
  const other = (id) => id && <Id id={id} href={allocationLink(id)} />;
  /** @type {Fact} */
  const node = ["Node", <a href={nodeLink(alloc.NodeID)}>{alloc.NodeName || short(alloc.NodeID)}</a>];
  /** @type {Fact} */
  const version = ["Job version", <a href={jobLink(jobOf(alloc), "versions")}>{alloc.Job.Version}</a>];
  if (task) {
    const state = alloc.TaskStates?.[task.Name];
    /** @param {string | null | undefined} at */
    const time = (at) => millis(at) > 0 && <Time at={at} />;
    const program = programOf(task);
    return (
      <Facts
        facts={[
          ["Driver", task.Driver],
          ["Lifecycle", roleOf(task)],
          node,
          version,
          ["Started", time(state?.StartedAt)],
          ["Ended", time(state?.FinishedAt)],
          ["Restarts", state?.Restarts],
          [
            "Volumes",
            task.VolumeMounts?.map(
              (it) => `${it.Volume} at ${it.Destination}${it.ReadOnly ? " (read-only)" : ""}`,
            ).join(", "),
          ],
          [
            "Runs",
            program && (
              <code class="task-program" title={program}>
                {program}
              </code>
            ),
          ],
        ]}
      />
    );
  }
  const { Healthy, Canary } = alloc.DeploymentStatus ?? {};
  return (
    <Facts
      facts={[
        ["ID", <Id id={alloc.ID} />],
        [
          "Group",
          <a href={jobLink(jobOf(alloc), alloc.TaskGroup)}>
            {alloc.TaskGroup}
            {/\[\d+\]$/.exec(alloc.Name)?.[0]}
          </a>,
        ],
        ["Namespace", alloc.Namespace !== "default" && alloc.Namespace],
        node,
        version,
        [
          "In its deployment",
          [Canary && "canary", Healthy && "healthy", Healthy === false && "unhealthy"].filter(Boolean).join(", "),
        ],
        ["Created", <Time at={alloc.CreateTime} />],
        [
          "Evaluation",
          alloc.EvalID && <Id id={alloc.EvalID} href={link(["evaluations"], { currentEval: alloc.EvalID })} />,
        ],
        ["Previous allocation", other(alloc.PreviousAllocation)],
        ["Next allocation", other(alloc.NextAllocation)],
      ]}
    />
  );
}

/** @param {{alloc: Allocation, tasks: Task[], stats?: AllocResourceUsage}} props */
function Tasks({ alloc, tasks, stats }) {
  /** @type {(task: Task, kind: "cpu" | "memory", format: (value: number) => string) => import("preact").ComponentChildren} */
  const used = ({ Name }, kind, format) => {
    const [usage, max] = [runningTasks(alloc).includes(Name) && stats?.Tasks?.[Name], reservedFor(alloc, [Name])[kind]];
    if (!usage) return <span class="muted">– / {format(max)}</span>;
    const value = kind === "cpu" ? usage.ResourceUsage.CpuStats.TotalTicks : memoryOf(usage);
    return (
      <Bar value={value} max={max} tone={value > 0.9 * max ? "warn" : undefined}>
        {format(value)} / {format(max)}
      </Bar>
    );
  };
  /** @param {Task} task */
  const name = (task) => (
    <>
      <a href={allocationLink(alloc.ID, task.Name)}>{task.Name}</a>{" "}
      {roleOf(task) && <span class="tag">{roleOf(task)}</span>}
    </>
  );
  /** @param {Task} task */
  const links = ({ Name }) => (
    <>
      <ShellLink small alloc={alloc} task={Name} />
      <a class="button small" data-key="l" href={allocationLink(alloc.ID, Name, "logs")} aria-label={`Log of ${Name}`}>
        Log
      </a>
    </>
  );
  /** @type {Column<Task>[]} */
  const columns = [
    { title: "Task", cell: name },
    {
      title: "State",
      cell: (task) => (
        <State of={alloc.ClientStatus === "lost" ? "lost" : taskStateOf(alloc.TaskStates?.[task.Name])} />
      ),
    },
    {
      title: "Runs",
      kind: "wide",
      cell: (task) => (
        <>
          {task.Driver}{" "}
          <span class="muted" title={programOf(task)}>
            {programOf(task)}
          </span>
        </>
      ),
    },
    { title: "CPU", cell: (task) => used(task, "cpu", megahertz) },
    { title: "Memory", cell: (task) => used(task, "memory", bytes) },
    { title: "Restarts", kind: "number", cell: (task) => alloc.TaskStates?.[task.Name]?.Restarts ?? 0 },
    { title: "Actions", kind: "actions", cell: links },
  ];
  return (
    <Section title="Tasks">
      <Table label="All tasks" columns={columns} rows={tasks} rowKey={(/** @type {Task} */ it) => it.Name} />
    </Section>
  );
}

/** @param {{alloc: Allocation, task?: string}} props */
export function Overview({ alloc, task }) {
  const tasks = groupOf(alloc)?.Tasks.filter((it) => !task || it.Name === task) ?? [];
  const names = tasks.map((it) => it.Name);
  const running = runningTasks(alloc).filter((name) => names.includes(name));
  const stats = useRead(running.length ? path("/client/allocation/{alloc_id}/stats", alloc.ID) : null, {
    every: STATS_EVERY_MS,
  });
  const params = { namespace: alloc.Namespace, group: alloc.TaskGroup, node: alloc.NodeID };
  return (
    <>
      <Cause alloc={alloc} />
      <Holds alloc={alloc} tasks={names} />
      <Details alloc={alloc} task={task ? tasks[0] : undefined} />
      {stats.error && (
        <Notice tone="warn" title="CPU and memory are not known">
          <p>{stats.error.message}</p>
        </Notice>
      )}
      <Tasks alloc={alloc} tasks={tasks} stats={stats.error ? undefined : stats.data} />
      {!isCutOff.value && (
        <History
          title={`All allocations of ${alloc.TaskGroup} on this node`}
          route={path("/orch/job/{job_id}/stats", alloc.JobID)}
          params={params}
          requests={false}
          isOptional={!running.length}
        />
      )}
      <Checks alloc={alloc} task={task} />
      <Ports alloc={alloc} />
      <Events alloc={alloc} tasks={names} />
    </>
  );
}
