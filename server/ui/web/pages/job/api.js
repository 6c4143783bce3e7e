// Requests about one job.
import { jobLink, queryOf } from "../../core/address.js";
import { get, path, put, query, request } from "../../core/api.js";
import { compareNames } from "../../core/format.js";
import { useRead } from "../../core/read.js";

/** @import {JobKey, Params} from "../../core/address.js" */
/** @import {Body, FilledPath, GroupReasons, Job, JobPlanResponse, JobSubmission, Method, Pattern} from "../../core/api_types.js" */

/**
 * The routes of a job that have the method, without their common start: `""`, `"/versions"`.
 * @template {Method} M
 * @template [P=Pattern<M>]
 * @typedef {P extends `/job/{job_id}${infer Rest}` ? Rest : never} JobSuffix
 */

/** @type {<Rest extends JobSuffix<Method>>(job: JobKey, rest: Rest) => FilledPath<`/job/{job_id}${Rest}`>} */
export const route = (job, rest) => path(`/job/{job_id}${rest}`, job.ID);

/**
 * @template {JobSuffix<"GET">} Rest
 * @param {JobKey} job
 * @param {Rest} rest
 * @param {Params} [params]
 */
export const getJob = (job, rest, params) => get(route(job, rest), { namespace: job.Namespace, ...params });

/**
 * @template {JobSuffix<"PUT">} Rest
 * @param {JobKey} job
 * @param {Rest} rest
 * @param {Body<FilledPath<`/job/{job_id}${Rest}`>>} [body]
 */
export const putJob = (job, rest, body) => put(route(job, rest), body, { namespace: job.Namespace });

/** @type {(job: JobKey, topics: string) => string[]} */
export const watching = (job, topics) => topics.split(" ").map((topic) => `${topic}:${job.ID}`);

/**
 * @template {JobSuffix<"GET">} Rest
 * @param {JobKey} job
 * @param {Rest | null} rest
 * @param {string} topics Separated by spaces.
 * @param {Params} [params]
 */
export const useJob = (job, rest, topics, params) =>
  useRead(rest === null ? null : route(job, rest), {
    params: { namespace: job.Namespace, ...params },
    watch: watching(job, topics),
  });

/** @param {JobKey} job Its versions with what each has changed, oldest first. */
export const useChanges = (job) =>
  useRead(path("/orch/job/{job_id}/changes", job.ID), {
    params: { namespace: job.Namespace },
    watch: watching(job, "Job Deployment"),
  }).data;

/** @type {(job: Job) => boolean} Whether it runs only through its children. */
export const isTemplate = (job) => !!job.Periodic || (!!job.ParameterizedJob && !job.Dispatched);

/** Tabs hide the pages of groups with these names. */
const TAB_NAMES =
  /^(dispatch|allocations|clients|definition|versions|deployments|evaluations|services|variables)(\/|$)/;

/** @type {(job: JobKey, name: string) => string} */
export const groupLink = (job, name) =>
  TAB_NAMES.test(name) ? jobLink(job, "allocations") + queryOf({ taskGroup: name }) : jobLink(job, name);

/** @type {(job: Job) => JobKey[]} The other jobs that it depends on. */
export function awaitedJobs(job) {
  const ids = [job, ...job.TaskGroups].flatMap((it) => it.DependsOn ?? []).map((it) => it.Job);
  return [...new Set(ids)].filter(Boolean).map((ID) => ({ ID, Namespace: job.Namespace }));
}

/** @type {(group: GroupReasons) => boolean} */
export const needsRetry = ({ Stage }) => Stage === "failed" || Stage === "skipped";

/** @type {(a: {Name: string}, b: {Name: string}) => number} */
export const byName = (a, b) => compareNames(a.Name, b.Name);

/** @type {(text: string) => any} Parses a job that is sent back: integers above 2^53 keep their digits. */
export const parseExactly = (text) =>
  JSON.parse(text, (_, value, /** @type {{source: string} | undefined} */ context = undefined) =>
    typeof value === "number" && context && String(value) !== context.source
      ? /** @type {any} */ (JSON).rawJSON(context.source)
      : value,
  );

/** @type {(job: JobKey) => Promise<Job>} */
export const exactJob = async (job) =>
  parseExactly(await (await request(route(job, ""), { params: { namespace: job.Namespace } })).text());

const BOOKKEEPING = /^(Stop|Stable|Status|StatusDescription|Version|VersionTag|SubmitTime|(Job)?ModifyIndex)$/;
/** @type {(job: Job) => string} */
const specification = (job) => JSON.stringify(Object.entries(job).filter(([name]) => !BOOKKEEPING.test(name)));

/**
 * The submitted text of a version.
 * Stop and start create versions without a text; then the text of an equal earlier version is returned.
 * @type {(job: JobKey, version: number) => Promise<JobSubmission | null>}
 */
export async function sourceOf(job, version) {
  const { Versions } = await getJob(job, "/versions");
  const wanted = Versions.find((it) => it.Version === version);
  for (const it of Versions.filter(
    (it) => wanted && it.Version <= version && specification(it) === specification(wanted),
  )) {
    const found = await getJob(job, "/submission", { version: it.Version }).catch((error) =>
      error.status === 404 ? null : Promise.reject(error),
    );
    if (found?.Source) return found;
  }
  return null;
}

/** @type {(job: JobKey, planned: Job, hasDiff?: boolean) => Promise<JobPlanResponse>} */
export const planJob = (job, planned, hasDiff = true) =>
  query(route(job, "/plan"), { Job: planned, Diff: hasDiff }, { namespace: job.Namespace });
