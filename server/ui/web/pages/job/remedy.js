// The button that mends a cause, for the causes that orch can mend.
import { link, settings } from "../../core/address.js";
import { get, path } from "../../core/api.js";
import { mebibytes } from "../../core/format.js";
import { Action } from "../../parts/basics.js";
import { ask, note } from "../../parts/dialog.js";
import { OwnedByGit } from "../sources/parts.js";
import { retry } from "./actions.js";
import { exactJob, getJob, putJob, sourceOf } from "./api.js";
import { noteVerdict } from "./outcome.js";

/** @import {JobKey} from "../../core/address.js" */
/** @import {Cause} from "../../core/api_types.js" */

/** @param {number} limit In MiB. Half as much again, rounded up to a multiple of 16. */
const raised = (limit) => Math.ceil((1.5 * limit) / 16) * 16;

/** @type {(key: JobKey, cause: Cause, memory: number) => Promise<void>} */
async function setMemory(key, cause, memory) {
  const { TaskGroup } = await get(path("/allocation/{alloc_id}", cause.Allocation), { namespace: key.Namespace });
  // The next launch is made of the parent.
  const owner = { ...key, ID: (await getJob(key, "")).ParentID || key.ID };
  const job = await exactJob(owner);
  const resources = job.TaskGroups.find((it) => it.Name === TaskGroup)?.Tasks.find(
    (it) => it.Name === cause.Task,
  )?.Resources;
  const field = resources?.MemoryMaxMB === cause.MemoryLimitMB ? "MemoryMaxMB" : "MemoryMB";
  if (!resources || resources[field] !== cause.MemoryLimitMB)
    throw new Error("The job has been changed since the task was killed");
  resources[field] = memory;
  if (resources.MemoryMaxMB > 0) resources.MemoryMaxMB = Math.max(resources.MemoryMaxMB, memory);
  const Submission = await sourceOf(owner, job.Version);
  const change = { Job: job, Submission, EnforceIndex: true, JobModifyIndex: job.JobModifyIndex };
  const { EvalID } = await putJob(owner, "", change);
  if (EvalID) noteVerdict(owner, EvalID);
  else note(`The next run of ${owner.ID} gets ${mebibytes(memory)}`);
}

/** @type {(job: JobKey, cause: Cause, memory: number) => void} */
const raiseMemory = (job, cause, memory) =>
  ask({
    title: `Give ${cause.Task} more memory?`,
    body: (
      <>
        <label class="field">
          <span>Memory in MiB</span>
          <input name="memory" type="number" required min={(cause.MemoryLimitMB ?? 0) + 1} defaultValue={memory} />
        </label>
        <p>
          This makes a new version of the job. Change its <code>resources</code> in your job file too, or the next run
          of that file undoes it.
        </p>
        <OwnedByGit job={job} />
      </>
    ),
    action: "Raise",
    run: (form) => setMemory(job, cause, Number(form.get("memory"))),
  });

/** @param {{job: JobKey, cause?: Cause | null, canRetry: boolean, small?: boolean}} props */
export default function Remedy({ job, cause, canRetry, small }) {
  if (cause?.MissingVariable && !settings.readOnly) {
    const href = link(["variables", "new"], { path: cause.MissingVariable, namespace: job.Namespace });
    return (
      <a class={`button primary ${small ? "small" : ""}`} href={href}>
        Create the variable
      </a>
    );
  }
  if (cause?.MemoryLimitMB) {
    const memory = raised(cause.MemoryLimitMB);
    return (
      <Action kind="primary" small={small} onClick={() => raiseMemory(job, cause, memory)}>
        Raise memory to {mebibytes(memory)}
      </Action>
    );
  }
  return (
    canRetry && (
      <Action kind="primary" small={small} onClick={() => retry(job, [])}>
        Retry
      </Action>
    )
  );
}
