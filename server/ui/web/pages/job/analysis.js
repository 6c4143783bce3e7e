// Canaries: their traffic beside that of the old version, and the steps of their analysis.
import { path } from "../../core/api.js";
import { latency, number, percentage } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Icon, Notice, Section } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { useJob } from "./api.js";

/** @import {Deployment, DeploymentState, GroupCurves, Job, VersionTraffic} from "../../core/api_types.js" */
/** @import {IconName, Tone} from "../../parts/basics.js" */

/** @type {Record<string, [Tone, IconName]>} */
const LOOKS = {
  done: ["good", "good"],
  running: ["busy", "started"],
  paused: ["warn", "warn"],
  waiting: ["idle", "ahead"],
  failed: ["bad", "bad"],
  skipped: ["idle", "skipped"],
};

/** @type {(status: string, rollout: DeploymentState, index: number) => string} */
function stateOf(status, { Analysis, Promoted }, index) {
  const { Steps = [], Step = 0, StepStarted, Failure } = Analysis ?? {};
  if (index < Step) return "done";
  if (index === Step && Failure) return "failed";
  // A promotion by hand ends the analysis early.
  if (Promoted) return Step === Steps.length - 1 ? "done" : "skipped";
  if (status === "failed") return "skipped";
  if (index > Step || !StepStarted) return "waiting";
  return status === "paused" ? "paused" : "running";
}

/** @param {{deployment: Deployment}} props Nothing for groups without an analysis. */
export const Analyses = ({ deployment: { TaskGroups, Status, JobVersion } }) =>
  Object.entries(TaskGroups).map(
    ([name, rollout]) =>
      rollout.Analysis &&
      rollout.DesiredCanaries > 0 && (
        <Section key={name} title={`Canary analysis of ${name}, version ${JobVersion}`}>
          <ol class="job-steps card padded">
            {rollout.Analysis.Steps.map((share, index) => {
              const state = stateOf(Status, rollout, index);
              const [tone, icon] = LOOKS[state];
              return (
                <li class={tone} aria-current={/running|paused/.test(state) ? "step" : undefined}>
                  <span class="state">
                    <Icon name={icon} />
                    Step {index + 1}: {state}
                  </span>
                  <span>
                    <strong>{share} %</strong> <span class="muted">of the requests</span>
                  </span>
                </li>
              );
            })}
          </ol>
          {rollout.Analysis.Failure && (
            <Notice tone="bad" title="The canaries have failed">
              <p>{rollout.Analysis.Failure.replace(/^./, (it) => it.toUpperCase())}.</p>
            </Notice>
          )}
        </Section>
      ),
  );

/** @param {{job: Job}} props An automatic revert makes a new version at once, which would hide the analysis that has caused it. */
export function RevertedAnalyses({ job }) {
  const { data } = useJob(job, job.Version > 0 && job.Type === "service" ? "/deployments" : null, "Deployment", {
    reverse: true,
    per_page: 2,
  });
  const previous = data?.find((it) => it.JobVersion === job.Version - 1 && it.RevertedTo !== undefined);
  return (
    previous &&
    Object.values(previous.TaskGroups).some((it) => it.Analysis?.Failure) && <Analyses deployment={previous} />
  );
}

const TRAFFIC_EVERY_MS = 5000;

/** @typedef {[figure: string, of: (traffic: VersionTraffic) => string, limit?: string | false, isExceeded?: boolean]} Row */

/** @param {{job: Job, group: GroupCurves}} props */
function Comparison({ job, group: { Name, Versions } }) {
  const canary = Versions.find((it) => it.Version === job.Version);
  const [old] = Versions.filter((it) => it !== canary).toSorted((a, b) => b.Requests - a.Requests);
  const limits = job.TaskGroups.find((it) => it.Name === Name)?.Update?.Analysis;
  const errorShare = (/** @type {VersionTraffic | undefined} */ it) => (it ? (100 * it.Errors) / it.Requests : 0);
  const maxLatency = Number(limits?.MaxLatencyP95 ?? 0) / 1e6;
  /** @type {Row[]} */
  const rows = [
    [
      "Requests",
      (it) => number(it.Requests),
      !!limits?.MinRequests && `at least ${number(limits.MinRequests)} in each step`,
    ],
    [
      "Errors",
      (it) => percentage(it.Errors, it.Requests),
      limits?.MaxErrorRate && `at most ${limits.MaxErrorRate} more than the old version`,
      errorShare(canary) > errorShare(old) + Number.parseFloat(limits?.MaxErrorRate ?? "1"),
    ],
    ["Latency, median", (it) => latency(it.MedianMs)],
    [
      "Latency, 95th percentile",
      (it) => latency(it.P95Ms),
      maxLatency > 0 && `at most ${latency(maxLatency)}`,
      maxLatency > 0 && (canary?.P95Ms ?? 0) > maxLatency,
    ],
  ];
  /** @type {import("../../parts/list.js").Column<Row>[]} */
  const columns = [
    { title: "Last five minutes", cell: ([figure]) => figure },
    { title: old ? `Old, version ${old.Version}` : "Old", kind: "number", cell: ([, of]) => (old ? of(old) : "–") },
    {
      title: `Canary, version ${job.Version}`,
      kind: "number",
      cell: ([, of, , isExceeded]) => (
        <strong class={isExceeded ? "toned bad" : ""}>{canary ? of(canary) : "–"}</strong>
      ),
    },
    {
      title: limits ? "Limit" : "Note",
      kind: "wide muted",
      cell: ([figure, , limit]) => limit || (figure === "Requests" && !canary && "None measured yet"),
    },
  ];
  return (
    <Section
      title={`Canary of ${Name} beside the old version`}
      aside={<span class="muted">Measured every 30 seconds</span>}
    >
      <Table
        label={`Traffic of ${Name} by version`}
        columns={columns}
        rows={rows}
        rowKey={(/** @type {Row} */ [figure]) => figure}
      />
    </Section>
  );
}

/** @param {{job: Job, deployment: Deployment}} props Nothing for groups without requests through the ingress. */
export function CanaryTraffic({ job, deployment }) {
  const { data } = useRead(path("/orch/job/{job_id}/stats", job.ID), {
    params: { namespace: job.Namespace, since: "5m" },
    every: TRAFFIC_EVERY_MS,
  });
  const groups = data?.Groups.filter((it) => it.Versions.length && deployment.TaskGroups[it.Name]?.DesiredCanaries);
  return groups?.map((it) => <Comparison key={it.Name} job={job} group={it} />);
}
