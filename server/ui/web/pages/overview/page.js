// The first page: problems that need an operator, the applications, totals, and the map of the nodes.
import { jobLink, link, logsLink, namespace, nodeLink } from "../../core/address.js";
import { count, mebibytes, megahertz, number } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Bar, Command, loaded, Notice, Page, Section, Sentence, State } from "../../parts/basics.js";
import { lazy } from "../../parts/lazy.js";
import { FirstApplications } from "../apps/list.js";
import { useServerHealth } from "../cluster/server_health.js";
import { NoJobs } from "../jobs.js";
import { RouteState, Url } from "../services/address.js";
import { diskBar, diskShare, useUsage } from "../usage.js";
import { LastChanges } from "./changes.js";
import { ClusterMap } from "./map.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {ClusterProblem, NodeOverview, Overview} from "../../core/api_types.js" */

const Remedy = lazy(() => import("../job/remedy.js"));

/** @param {{problem: ClusterProblem}} props */
function ProblemRow({ problem }) {
  const { Kind, ID, Name, Namespace, Title, Text } = problem;
  const isJob = Kind === "job" || Kind === "deployment";
  const href = link(problem.Page.split("/").map(decodeURIComponent));
  const name = isJob ? ID : Name || "Servers";
  const promote = async () => (await import("../job/actions.js")).promoteLatest(problem);
  return (
    <li data-row>
      <State of={problem.State} />
      <div class="problem-text">
        <div>
          <a href={href}>{name}</a> {Namespace && Namespace !== "default" && <span class="tag">{Namespace}</span>}{" "}
          <strong>{Title}</strong>
        </div>
        <p class="muted">
          <Sentence text={Text} />
        </p>
        {problem.Command && !isJob && <Command text={problem.Command} />}
      </div>
      <div class="row">
        {isJob && <Remedy small job={problem} cause={problem.Cause} canRetry={problem.Remedy === "retry_job"} />}
        {problem.Remedy === "promote_deployment" && (
          <Action small label={`Promote ${name}`} onClick={promote}>
            Promote
          </Action>
        )}
        {isJob && problem.Allocation && (
          <a class="button small" data-key="l" href={logsLink(problem)} aria-label={`Log of ${name}`}>
            Log
          </a>
        )}
      </div>
    </li>
  );
}

const MAX_ADDRESSES = 6;

function Addresses() {
  const { data = [] } = useRead("/orch/routes", { params: { namespace: namespace() }, watch: ["Service", "Job"] });
  // Of several routes of a group, the first is the one for people.
  /** @type {Map<string, (typeof data)[number]>} */
  const byGroup = new Map();
  for (const route of data.filter((it) => it.URLs.length)) {
    const group = JSON.stringify([route.Namespace, route.JobID, route.Group]);
    if (!byGroup.has(group)) byGroup.set(group, route);
  }
  const routes = [...byGroup.values()];
  return (
    routes.length > 0 && (
      <Section
        title="Addresses"
        aside={routes.length > MAX_ADDRESSES && <a href={link(["services", "routes"])}>All {number(routes.length)}</a>}
      >
        <ul class="addresses">
          {routes.slice(0, MAX_ADDRESSES).map((it) => (
            <li class="card padded">
              <div class="section-head">
                <a href={jobLink({ ID: it.JobID, Namespace: it.Namespace })}>{it.JobID}</a>
                <RouteState route={it} />
              </div>
              <Url url={it.URLs[0]} />
            </li>
          ))}
        </ul>
      </Section>
    )
  );
}

const SERVERS_EVERY_MS = 10_000;
const FAULTS_EVERY_MS = 60_000;

/** More full nodes share one row: the scheduler fills nodes one by one, so a busy cluster has many. */
const MAX_FULL_NODES = 3;

/** @param {{nodes: ClusterProblem[], isAll: boolean}} props */
const FullNodes = ({ nodes, isAll }) => (
  <li data-row>
    <State of="full" />
    <div class="problem-text">
      <a href={link(["clients"], { sort: "reservedCpu" })}>
        {!isAll && "At least "}
        {count(nodes.length, "node")}
      </a>
      <p>
        They have little or no room left:{" "}
        {nodes
          .slice(0, MAX_FULL_NODES)
          .map((it) => it.Name)
          .join(", ")}{" "}
        and others
      </p>
    </div>
  </li>
);

/** @param {{overview: Overview}} props */
function Problems({ overview: { Problems, MoreProblems } }) {
  if (!Problems?.length) return <Notice tone="good" title="Nothing needs you" />;
  const full = Problems.filter((it) => it.State === "full");
  const isFolded = full.length > MAX_FULL_NODES;
  const single = Problems.filter((it) => !isFolded || it.State !== "full");
  return (
    <Section title="What needs you">
      <ul class="problems card">
        {single.map((it) => (
          <ProblemRow key={`${it.Kind} ${it.Name} ${it.ID}@${it.Namespace} ${it.State === "reverted"}`} problem={it} />
        ))}
        {isFolded && <FullNodes nodes={full} isAll={!MoreProblems} />}
      </ul>
      {MoreProblems > 0 && (
        <p>
          {number(MoreProblems)} more: see the <a href={link(["jobs"])}>jobs</a> and{" "}
          <a href={link(["clients"])}>nodes</a>.
        </p>
      )}
    </Section>
  );
}

/** @param {{title: string, figure: Children, children: Children}} props */
const Figure = ({ title, figure, children }) => (
  <div class="card padded">
    <dt>{title}</dt>
    <dd class="figure">{figure}</dd>
    <dd class="row">{children}</dd>
  </div>
);

/** @param {{title: string, reserved: number, used?: number, total: number, format: (amount: number) => string}} props */
function Reserved({ title, reserved, used, total, format }) {
  const percent = (/** @type {number} */ amount) => `${Math.round((100 * amount) / (total || 1))} %`;
  return (
    <Figure
      title={title}
      figure={
        <>
          {percent(reserved)} {used !== undefined && <small>{percent(used)} used by jobs</small>}
        </>
      }
    >
      <Bar value={reserved} used={used ?? 0} max={total}>
        {format(reserved)} of {format(total)}
      </Bar>
    </Figure>
  );
}

/** @param {{nodes: NodeOverview[], usageOf: import("../usage.js").UsageOf}} props A sum would hide one full disk among empty ones. */
function FullestDisk({ nodes, usageOf }) {
  const shareOf = (/** @type {NodeOverview} */ node) => diskShare(usageOf(node));
  const fullest = nodes.reduce((most, node) => (shareOf(node) > shareOf(most) ? node : most), nodes[0]);
  const isKnown = fullest && shareOf(fullest) >= 0;
  const figure = isKnown ? (
    <>
      {Math.round(100 * shareOf(fullest))} %{" "}
      <small>
        <a href={nodeLink(fullest.ID)}>{fullest.Name}</a>
      </small>
    </>
  ) : (
    "–"
  );
  return (
    <Figure title={nodes.length > 1 ? "Fullest disk" : "Disk used"} figure={figure}>
      {isKnown && diskBar(usageOf(fullest))}
    </Figure>
  );
}

/** @param {{overview: Overview, usageOf: import("../usage.js").UsageOf}} props */
function Figures({ overview: { Jobs, Nodes, Allocations }, usageOf }) {
  const jobs = Object.entries(Jobs ?? {}).filter(([, amount]) => amount > 0);
  const ready = (Nodes ?? []).filter((node) => node.Status === "ready");
  /** @param {(node: NodeOverview) => number} part */
  const sum = (part) => ready.reduce((total, node) => total + part(node), 0);
  /** @param {"CPU" | "MemoryMB"} field */
  const used = (field) => (ready.some(usageOf) ? sum((node) => usageOf(node)?.[field] ?? 0) : undefined);
  return (
    <dl class="figures">
      <Figure title="Jobs" figure={number(jobs.reduce((total, [, amount]) => total + amount, 0))}>
        {jobs.map(([health, amount]) => (
          <a href={link(["jobs"], { search: health })}>
            {number(amount)} {health.replaceAll("_", " ")}
          </a>
        ))}
      </Figure>
      {Nodes && (
        <>
          <Figure title="Nodes ready" figure={`${number(ready.length)} / ${number(Nodes.length)}`}>
            {count(Allocations, "allocation")} running
          </Figure>
          <Reserved
            title="CPU reserved"
            used={used("CPU")}
            reserved={sum((it) => it.ReservedCPU)}
            total={sum((it) => it.CPU)}
            format={megahertz}
          />
          <Reserved
            title="Memory reserved"
            used={used("MemoryMB")}
            reserved={sum((it) => it.ReservedMemoryMB)}
            total={sum((it) => it.MemoryMB)}
            format={mebibytes}
          />
          <FullestDisk nodes={ready} usageOf={usageOf} />
        </>
      )}
    </dl>
  );
}

const NoNodes = () => (
  <Notice
    tone="warn"
    title="No nodes yet"
    actions={
      <a class="button" href={link(["clients"])}>
        Add a node
      </a>
    }
  >
    <p>Jobs run on nodes, and wait until one has joined.</p>
  </Notice>
);

/** @type {() => ClusterProblem[]} */
function useServerProblems() {
  const { cluster } = useServerHealth(SERVERS_EVERY_MS);
  const risk = cluster?.FailureTolerance ? "" : ". If one more voter fails, nothing can be changed";
  const problem = {
    Kind: "server",
    State: "unhealthy",
    Title: "Server is unhealthy",
    Page: "servers",
    Text: `Does not answer the leader, or lags behind it${risk}`,
    Command: "orch server members",
  };
  return (cluster?.Servers ?? [])
    .filter((it) => !it.Healthy)
    .map(({ ID, Name }) => /** @type {ClusterProblem} */ ({ ...problem, ID, Name }));
}

/** @param {{overview: Overview}} props */
function Content({ overview: read }) {
  const overview = { ...read, Problems: [...useServerProblems(), ...(read.Problems ?? [])] };
  const usageOf = useUsage("node", overview.Nodes ?? []);
  const hasJobs = Object.values(overview.Jobs ?? {}).some(Boolean);
  // Without nodes no job can run, so adding one comes first.
  return (
    <>
      {overview.Nodes?.length === 0 && <NoNodes />}
      {(hasJobs || !!overview.Problems.length) && <Problems overview={overview} />}
      <FirstApplications />
      {hasJobs ? <Figures overview={overview} usageOf={usageOf} /> : <NoJobs />}
      {hasJobs && <Addresses />}
      {!!overview.Nodes?.length && <ClusterMap nodes={overview.Nodes} problems={overview.Problems} usageOf={usageOf} />}
      {hasJobs && <LastChanges />}
    </>
  );
}

export default function OverviewPage() {
  const watch = ["Job", "Allocation", "Deployment", "Evaluation", "Service", "Node", "GitOps"];
  // Failed backups, certificates and notifiers have no events.
  const read = useRead("/orch/overview", { params: { namespace: namespace() }, watch, every: FAULTS_EVERY_MS });
  return (
    <Page title="Overview">
      {loaded(read, "the overview", (overview) => (
        <Content overview={overview} />
      ))}
    </Page>
  );
}
