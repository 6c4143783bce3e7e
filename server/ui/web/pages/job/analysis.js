// The steps of a canary analysis.
import { Icon, Notice, Section } from "../../core/parts.js";
import { html } from "../../lib/core.js";
import { useJob } from "./api.js";

/** @import {Deployment, DeploymentState, Job} from "../../core/api_types.js" */
/** @import {IconName, Tone} from "../../core/parts.js" */

/** @type {Record<string, [Tone, IconName]>} */
const LOOKS = {
  done: ["good", "good"],
  present: ["busy", "started"],
  paused: ["warn", "warn"],
  ahead: ["idle", "ahead"],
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
  if (index > Step || !StepStarted) return "ahead";
  return status === "paused" ? "paused" : "present";
}

/** @param {{deployment: Deployment}} props Nothing for groups without an analysis. */
export const Analyses = ({ deployment: { TaskGroups, Status, JobVersion } }) =>
  Object.entries(TaskGroups).map(
    ([name, rollout]) =>
      rollout.Analysis &&
      rollout.DesiredCanaries > 0 &&
      html`<${Section} key=${name} title="Canary analysis of ${name}, version ${JobVersion}">
      <ol class="job-steps card padded">
        ${rollout.Analysis.Steps.map((share, index) => {
          const state = stateOf(Status, rollout, index);
          const [tone, icon] = LOOKS[state];
          return html`<li class=${tone} aria-current=${/present|paused/.test(state) ? "step" : undefined}>
            <span class="state"><${Icon} name=${icon} />Step ${index + 1}: ${state}</span>
            <span><strong>${share} %</strong> <span class="muted">of the requests</span></span>
          </li>`;
        })}
      </ol>
      ${
        rollout.Analysis.Failure &&
        html`<${Notice} tone="bad" title="The canaries have failed"><p>${rollout.Analysis.Failure.replace(/^./, (it) => it.toUpperCase())}.</p><//>`
      }
    <//>`,
  );

/** @param {{job: Job}} props An automatic revert makes a new version at once, which would hide the analysis that has caused it. */
export function RevertedAnalyses({ job }) {
  const { data } = useJob(job, job.Version > 0 && job.Type === "service" ? "/deployments" : null, "Deployment", {
    reverse: true,
    per_page: 2,
  });
  const previous = data?.find(
    (it) => it.JobVersion === job.Version - 1 && it.StatusDescription.includes("rolling back to"),
  );
  return (
    previous &&
    Object.values(previous.TaskGroups).some((it) => it.Analysis?.Failure) &&
    html`<${Analyses} deployment=${previous} />`
  );
}
