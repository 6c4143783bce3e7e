// The dialogs that change a job or its deployment.
import { jobLink, link, navigate } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { get, json, path, put, randomKey, remove, request } from "../../core/api.js";
import { count, short } from "../../core/format.js";
import { signal, useEffect, useState } from "../../lib/core.js";
import { Bar, Command, Failure, Notice } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { askToSave } from "../../parts/edit.js";
import { OwnedByGit } from "../sources/parts.js";
import { byName, exactJob, getJob, planJob, putJob, route, sourceOf } from "./api.js";
import { noteStop, noteVerdict, outOfReach } from "./outcome.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {JobKey} from "../../core/address.js" */
/** @import {AllocListStub, Body, Deployment, FilledPath, Job, JobPlanResponse,  TaskGroup} from "../../core/api_types.js" */
/** @import {Editable} from "../../parts/edit.js" */
/** @import {Question} from "../../parts/dialog.js" */

const MAX_READ = 500;
const MAX_NAMED = 10;
const RESTART_TIMEOUT_MS = 300_000;
/** Time for which a restarted task must keep running: a broken task exits soon after its start. */
const SETTLE_MS = 1000;
const PLAN_DELAY_MS = 300;

/** @type {(jobs: JobKey[]) => string} */
const named = ([job, ...more]) =>
  more.length || !job
    ? count(more.length + 1, "job")
    : job.Namespace === "default"
      ? job.ID
      : `${job.ID} in ${job.Namespace}`;
/** @type {(jobs: JobKey[]) => Children} */
const listed = (jobs) =>
  jobs.length > 1 && <p class="muted">{jobs.map((it) => `${it.ID}@${it.Namespace}`).join(", ")}</p>;

/**
 * Asks a question about the allocations of `jobs`. Of a large job, only the first are read.
 * @param {string} title
 * @param {JobKey[]} jobs
 * @param {string} statuses A pattern.
 * @param {(text: string, found: [JobKey, AllocListStub][], isCut: boolean) => Omit<Question, "title">} question `text` is empty if there are none.
 */
async function askAbout(title, jobs, statuses, question) {
  const params = {
    filter: `DesiredStatus == "run" and ClientStatus matches "${statuses}"`,
    task_states: "false",
    per_page: MAX_READ + 1,
  };
  /** @type {[JobKey, AllocListStub][]} */
  const found = [];
  let unread = 0;
  let isCut = false;
  try {
    for (const job of jobs) {
      const allocations = await getJob(job, "/allocations", params);
      for (const it of allocations.sort(byName)) found.push([job, it]);
      if (allocations.length <= MAX_READ) continue;
      const { TaskGroups } = await getJob(job, "/scale");
      unread += Object.values(TaskGroups).reduce((sum, it) => sum + it.Placed, -allocations.length);
      isCut = true;
    }
  } catch (error) {
    return ask({ title, body: <Failure error={error} /> });
  }
  const nodes = count(new Set(found.map(([, it]) => it.NodeID)).size, "node");
  const text = found.length
    ? `${count(found.length + unread, "allocation")} on ${isCut ? "at least " : ""}${nodes}`
    : "";
  ask({ title, ...question(text, found, isCut) });
}

/** @param {{jobs: JobKey[]}} props */
function OutOfReach({ jobs }) {
  const { data } = useAnswer(() => outOfReach(jobs), "");
  return data ? <Notice tone="warn" title={data} /> : null;
}

/** @param {{job: JobKey}} props */
function ProvidesPlugin({ job }) {
  const { data } = useAnswer(() => getJob(job, ""), "");
  const plugin = data?.TaskGroups.flatMap((group) => group.Tasks).find((task) => task.CSIPluginConfig)?.CSIPluginConfig;
  if (!plugin) return null;
  return (
    <Notice tone="warn" title={`${job.ID} is the CSI plugin ${plugin.ID}`}>
      <p>Without it, its volumes are neither mounted nor released.</p>
    </Notice>
  );
}

/** @param {JobKey[]} jobs */
export const stop = (jobs) =>
  askAbout(`Stop ${named(jobs)}?`, jobs, "running|pending|unknown", (text) => ({
    body: (
      <>
        <p>
          {text
            ? `This stops ${text}.`
            : "No allocation runs now. If the job has launched or dispatched runs, those go on."}
        </p>
        <p>A stopped job keeps its versions, and can be started again.</p>
        <OutOfReach jobs={jobs} />
        {jobs.slice(0, MAX_NAMED).map((job) => (
          <ProvidesPlugin job={job} />
        ))}
        {listed(jobs)}
        {jobs.slice(0, MAX_NAMED).map((job) => (
          <OwnedByGit job={job} />
        ))}
      </>
    ),
    action: "Stop",
    danger: true,
    run: async () => {
      for (const [done, job] of jobs.entries()) {
        await remove(route(job, ""), { namespace: job.Namespace }).catch((error) => {
          throw done
            ? new Error(`This stops ${named(jobs.slice(0, done))}, but not ${job.ID}: ${error.message}`)
            : error;
        });
      }
      noteStop(jobs, named(jobs));
    },
  }));

/** @param {JobKey} job */
export const purge = (job) =>
  askAbout(`Purge ${named([job])}?`, [job], "running|pending|unknown", (text) => ({
    body: (
      <>
        <p>This {text && `stops ${text}, and `}removes the job with all its versions. It cannot be undone.</p>
        <OutOfReach jobs={[job]} />
        <ProvidesPlugin job={job} />
        <OwnedByGit job={job} />
      </>
    ),
    action: "Purge",
    danger: true,
    typeName: job.ID,
    run: async () => {
      const away = await outOfReach([job]).catch(() => "");
      await remove(route(job, ""), { namespace: job.Namespace, purge: true });
      navigate(link(["jobs"]));
      return `${job.ID} was purged${away && `, but ${away}`}`;
    },
  }));

/** @param {Job} job */
export const start = (job) =>
  ask({
    title: `Start ${job.ID}?`,
    body: (
      <p>
        This runs the job as it was when it was stopped:{" "}
        {job.TaskGroups.map((it) => `${it.Count} × ${it.Name}`).join(", ")}
        {job.Type.startsWith("sys") && " on each node"}.
      </p>
    ),
    action: "Start",
    run: async () => {
      // The stored job, not its text: that would lose later scaling, and variables from the environment.
      const [stored, Submission] = await Promise.all([exactJob(job), sourceOf(job, job.Version)]);
      const { EvalID } = await putJob(job, "", {
        Job: { ...stored, Stop: false },
        Submission,
        EnforceIndex: true,
        JobModifyIndex: job.JobModifyIndex,
      });
      noteVerdict(job, EvalID);
    },
  });

/** @type {(job: JobKey, id: string) => Promise<boolean>} Waits until it runs again; false if it had ended before. */
async function restartAllocation(job, id) {
  const [own, params] = [path("/allocation/{alloc_id}", id), { namespace: job.Namespace }];
  if ((await getJob(job, "/deployment"))?.Status === "running")
    throw new Error(`${job.ID} has a running deployment: wait for its end, or fail it`);
  const before = await get(own, params);
  if (before.ClientStatus !== "running" || before.DesiredStatus !== "run") return false;
  await put(path("/client/allocation/{alloc_id}/restart", id), {}, params);
  let [index, hasSettled] = ["", false];
  for (const deadline = Date.now() + RESTART_TIMEOUT_MS; Date.now() < deadline;) {
    const response = await request(own, { params: { ...params, index, wait: "5s" } });
    const { ClientStatus, TaskStates } = await json(response);
    if (/failed|complete|lost/.test(ClientStatus))
      throw new Error(`${before.Name} (${short(id)}) is ${ClientStatus} after its restart`);
    const tasks = Object.entries(TaskStates ?? {});
    const isNew = tasks.some(
      ([name, it]) => it.State === "running" && it.StartedAt !== before.TaskStates?.[name]?.StartedAt,
    );
    const runs =
      isNew && tasks.every(([name, it]) => it.State !== "pending" || before.TaskStates?.[name]?.State !== "running");
    if (runs && hasSettled) return true;
    if (runs) await new Promise((done) => setTimeout(done, SETTLE_MS));
    [index, hasSettled] = [runs ? "" : (response.headers.get("X-Nomad-Index") ?? ""), runs];
  }
  throw new Error(`${before.Name} (${short(id)}) does not run again after 5 minutes`);
}

/** @param {JobKey[]} jobs */
export async function restart(jobs) {
  // Of several jobs, one may still be deployed when its turn comes.
  const deployment = jobs.length === 1 ? await getJob(jobs[0], "/deployment").catch(() => null) : null;
  if (deployment?.Status !== "running") return askToRestart(jobs);
  ask({
    title: `${named(jobs)} is being deployed`,
    body: <p>Wait for the end of its deployment, or fail it. Then it can be restarted.</p>,
  });
}

/** @param {JobKey[]} jobs */
const askToRestart = (jobs) =>
  askAbout(`Restart ${named(jobs)}?`, jobs, "running", (text, found, isCut) => {
    if (!text) return { body: <p>No allocation runs, so there is nothing to restart.</p> };
    if (isCut) {
      const command = `orch job restart -batch-size=5% ${jobs.length === 1 ? `-namespace=${jobs[0]?.Namespace} ${named(jobs)}` : "JOB"}`;
      return {
        body: (
          <>
            <p>{text} are too many to restart one by one. Restart them in batches:</p>
            <Command text={command} />
          </>
        ),
      };
    }
    const current = signal("");
    let [next, restarted, isClosed] = [0, 0, false];
    const Progress = () => {
      useEffect(() => () => void (isClosed = true), []);
      return (
        <p role="status">
          {current.value && (
            <Bar value={next} max={found.length}>
              {current.value}
            </Bar>
          )}
        </p>
      );
    };
    return {
      body: (
        <>
          <p>This restarts the tasks of {text}. Each allocation must run again before the next is restarted.</p>
          <p>Keep this dialog open: closing it leaves the remaining allocations as they are.</p>
          <OutOfReach jobs={jobs} />
          {listed(jobs)}
          <Progress />
        </>
      ),
      action: "Restart",
      run: async () => {
        for (const [job, { ID, Name }] of found.slice(next)) {
          if (isClosed) break;
          current.value = `${next + 1} of ${found.length}: ${Name}`;
          if (await restartAllocation(job, ID)) restarted++;
          next++;
        }
        return `Restarted ${restarted} of ${count(found.length, "allocation")}`;
      },
    };
  });

/** @type {(title: string, text: string, action: string, send: () => Promise<unknown>, done: string, danger?: boolean) => void} */
export const confirm = (title, text, action, send, done, danger) =>
  ask({ title, body: <p>{text}</p>, action, danger, run: () => send().then(() => done) });

/** @type {(job: JobKey, title: string, text: string, action: string, send: () => Promise<{EvalID?: string}>) => void} */
const confirmChange = (job, title, text, action, send) =>
  ask({ title, body: <p>{text}</p>, action, run: () => send().then(({ EvalID }) => noteVerdict(job, EvalID)) });

/** @type {(label: string, attributes: object) => Children} */
const field = (label, attributes) => (
  <label class="field">
    <span>{label}</span>
    <input autocomplete="off" {...attributes} />
  </label>
);

/** @type {(job: Job, group: string, more: number) => number} Allocations without a node after adding `more`; 0 if that is not known. */
function useUnplaced(job, group, more) {
  const [unplaced, setUnplaced] = useState(0);
  useEffect(() => {
    let isWanted = more > 0;
    const Job = {
      ...job,
      TaskGroups: job.TaskGroups.map((it) => (it.Name === group ? { ...it, Count: it.Count + more } : it)),
    };
    const show = (/** @type {JobPlanResponse} */ plan) =>
      isWanted && setUnplaced((plan.FailedTGAllocs?.[group]?.CoalescedFailures ?? -1) + 1);
    // A token that may scale need not have the right to plan.
    setTimeout(() => isWanted && planJob(job, Job, false).then(show, () => {}), PLAN_DELAY_MS);
    setUnplaced(0);
    return () => void (isWanted = false);
  }, [more]);
  return unplaced;
}

/** @param {{job: Job, group: TaskGroup}} props */
function Count({ job, group: { Name, Count, Scaling } }) {
  const [more, setMore] = useState(0);
  const isPerNode = job.Type.startsWith("sys");
  const onInput = (/** @type {{currentTarget: HTMLInputElement}} */ { currentTarget: target }) =>
    setMore(target.validity.valid ? target.valueAsNumber - Count : 0);
  const unplaced = useUnplaced(job, Name, more);
  const limits = { min: Scaling?.Min ?? 0, max: isPerNode ? 1 : Scaling?.Max };
  const effect = `This ${more > 0 ? "adds" : "stops"} ${count(Math.abs(more), "allocation")}${isPerNode ? " on each node" : ""}.`;
  return (
    <>
      {field("Count", { name: "count", type: "number", required: true, defaultValue: Count, onInput, ...limits })}
      <p role="status">
        The count is {Count} now. {more !== 0 && effect}
      </p>
      {unplaced > 0 && <Notice tone="warn" title={`${count(unplaced, "allocation")} would wait for a node`} />}
    </>
  );
}

/** @type {(job: Job, group: TaskGroup) => void} */
export function scale(job, group) {
  const { Name } = group;
  const groupOf = (/** @type {Job} */ stored) => stored.TaskGroups.find((it) => it.Name === Name);
  const valuesOf = (/** @type {Job} */ stored) => new Map([["Count", String(groupOf(stored)?.Count)]]);
  let latest = group.Count;
  /** @type {Editable<Job>} */
  const editable = {
    name: `The count of ${Name}`,
    read: async () => {
      const stored = await getJob(job, "");
      latest = groupOf(stored)?.Count ?? latest;
      return groupOf(stored) && stored;
    },
    valuesOf,
    write: async (values, over) => {
      const Count = Number(values.get("Count"));
      const unchanged = { EnforceIndex: true, JobModifyIndex: over?.JobModifyIndex };
      await putJob(job, "/scale", { Count, Target: { Group: Name }, Message: "Scaled in the web UI", ...unchanged });
      latest = Count;
    },
  };
  const body = (
    <>
      <Count job={job} group={group} />
      {!group.Scaling?.Enabled && <OwnedByGit job={job} />}
    </>
  );
  askToSave(
    { title: `Scale ${Name}`, body, action: "Scale" },
    {
      editable: () => editable,
      base: valuesOf(job),
      mine: (form) => new Map([["Count", String(Number(form.get("count")))]]),
      done: () => `The count of ${Name} is ${latest}`,
    },
  );
}

/** @param {Job} job */
export function tryAgain(job) {
  const send = () => putJob(job, "/evaluate", { EvalOptions: { ForceReschedule: true } });
  const text =
    "This replaces failed allocations without their delay, also after the last attempt, and looks for room again. Running ones stay.";
  confirmChange(job, `Try ${job.ID} again now?`, text, "Try again", send);
}

/** @type {(job: JobKey & {Type?: string}, groups: string[]) => void} `groups` have failed or were skipped, if they are known. */
export function retry(job, groups) {
  const names =
    groups.slice(0, MAX_NAMED).join(", ") + (groups.length > MAX_NAMED ? ` and ${groups.length - MAX_NAMED} more` : "");
  const how = !job.Type || job.Type.endsWith("batch") ? "" : " The job gets a new version with the same specification.";
  const text = `This runs the failed and skipped groups again${names && `: ${names}`}. Completed allocations stay as they are.${how}`;
  confirmChange(job, `Retry ${job.ID}?`, text, "Retry", () =>
    put(path("/orch/job/{job_id}/retry", job.ID), undefined, { namespace: job.Namespace }),
  );
}

/** @param {Job} job */
export function runNow(job) {
  const text = "This launches a run now, also beside one that still runs. The schedule stays as it is.";
  confirmChange(job, `Run ${job.ID} now?`, text, "Run now", () => putJob(job, "/periodic/force"));
}

/** @param {Job} job */
export function dispatch(job) {
  const { MetaRequired, MetaOptional, Payload } = job.ParameterizedJob ?? {};
  const names = [...(MetaRequired ?? []), ...(MetaOptional ?? [])];
  /** @type {(name: string) => Children} */
  const meta = (name) => {
    const required = !!MetaRequired?.includes(name);
    return field(required ? name : `${name} (optional)`, {
      name: `meta.${name}`,
      required,
      placeholder: job.Meta?.[name],
    });
  };
  const required = Payload === "required";
  /** @type {Map<string, string>} The servers dispatch once for each token, also if an agent restarts between two attempts. */
  const tokens = new Map();
  ask({
    title: `Dispatch ${job.ID}`,
    body: (
      <>
        <p>This creates one run of the job.</p>
        {names.map(meta)}
        {Payload !== "forbidden" && (
          <label class="field">
            <span>Payload{!required && " (optional)"}</span>
            <textarea name="payload" rows={5} required={required} />
          </label>
        )}
      </>
    ),
    action: "Dispatch",
    run: async (form) => {
      const Meta = Object.fromEntries(
        names.map((name) => [name, form.get(`meta.${name}`)]).filter(([, value]) => value),
      );
      const bytes = new TextEncoder().encode(String(form.get("payload") ?? ""));
      const body = { Meta, Payload: btoa(Array.from(bytes, (it) => String.fromCharCode(it)).join("")) };
      const idempotency_token = tokens.get(JSON.stringify(body)) ?? randomKey();
      tokens.set(JSON.stringify(body), idempotency_token);
      const answer = await put(route(job, "/dispatch"), body, { namespace: job.Namespace, idempotency_token });
      navigate(jobLink({ ID: answer.DispatchedJobID, Namespace: job.Namespace }));
    },
  });
}

/**
 * @template {"promote" | "pause" | "fail"} Verb
 * @param {Deployment} deployment
 * @param {Verb} verb
 * @param {Body<FilledPath<`/deployment/${Verb}/{deployment_id}`>>} [body]
 */
const deploymentRequest =
  ({ ID, Namespace }, verb, body) =>
  () =>
    put(path(`/deployment/${verb}/{deployment_id}`, ID), body, { namespace: Namespace });

/** @param {Deployment} it */
export function promote(it) {
  const rest = Object.values(it.TaskGroups).reduce(
    (sum, group) => sum + Math.max(group.DesiredTotal - group.PlacedAllocs, 0),
    0,
  );
  const text = `The canaries take the place of old allocations${rest ? `, and the deployment goes on with ${rest} more` : ""}.`;
  confirmChange(
    { ID: it.JobID, Namespace: it.Namespace },
    `Promote version ${it.JobVersion}?`,
    text,
    "Promote",
    deploymentRequest(it, "promote", { DeploymentID: it.ID, All: true }),
  );
}

/** @param {JobKey} job */
export const promoteLatest = (job) =>
  getJob(job, "/deployment")
    .then((deployment) => (deployment ? promote(deployment) : Promise.reject(new Error(`${job.ID} has no deployment`))))
    .catch((error) => ask({ title: `Promote ${job.ID}?`, body: <Failure error={error} /> }));

/** @param {Deployment} it A paused deployment is resumed. */
export function pause(it) {
  const Pause = it.Status !== "paused";
  const [verb, text] = Pause
    ? ["Pause", "No more allocations are replaced until you resume it."]
    : ["Resume", "Allocations are replaced again."];
  confirm(
    `${verb} the deployment?`,
    text,
    verb,
    deploymentRequest(it, "pause", { DeploymentID: it.ID, Pause }),
    `The deployment was ${verb.toLowerCase()}d`,
  );
}

/** @param {Deployment} it */
export function fail(it) {
  const reverts = Object.values(it.TaskGroups).some((group) => group.AutoRevert);
  const then = reverts ? "The job returns to its last stable version, if it has one." : "Nothing is reverted.";
  const text = `Version ${it.JobVersion} replaces no more allocations. ${then}`;
  confirm("Fail the deployment?", text, "Fail", deploymentRequest(it, "fail"), "The deployment was failed", true);
}

/** @type {(job: Job, to: Job, effect: Children) => void} */
export const revert = (job, to, effect) =>
  ask({
    title: `Revert ${job.ID} to version ${to.Version}?`,
    body: (
      <>
        <p>This makes a new version that equals version {to.Version}.</p>
        {effect}
        <OwnedByGit job={job} />
      </>
    ),
    action: "Revert",
    run: () =>
      putJob(job, "/revert", { JobVersion: to.Version, EnforcePriorVersion: job.Version }).then(({ EvalID }) =>
        noteVerdict(job, EvalID),
      ),
  });

/**
 * @param {JobKey} job
 * @param {string} name
 */
const tagRoute = (job, name) => path("/job/{job_versions_name}/tag", job.ID, "versions", name);

/** @type {(version: Job, reload: () => void) => void} No event announces the tag of an earlier version. */
export const tag = (version, reload) =>
  ask({
    title: `Tag version ${version.Version}`,
    body: (
      <>
        <p>A version with a tag is kept, however many follow it.</p>
        {field("Name", { name: "name", required: true })}
        {field("Description (optional)", { name: "description" })}
      </>
    ),
    action: "Tag",
    run: async (form) => {
      await put(
        tagRoute(version, String(form.get("name"))),
        { Version: version.Version, Description: String(form.get("description")) },
        { namespace: version.Namespace },
      );
      reload();
    },
  });

/** @type {(version: Job, reload: () => void) => void} */
export function untag(version, reload) {
  const name = version.VersionTag?.Name ?? "";
  const send = () => remove(tagRoute(version, name), { namespace: version.Namespace }).then(reload);
  confirm(
    `Remove the tag ${name}?`,
    `Without it, the version is dropped like other old ones.`,
    "Remove",
    send,
    "The tag was removed",
  );
}
