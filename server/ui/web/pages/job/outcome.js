// Notes about the state of jobs after a change.
import { get, path } from "../../core/api.js";
import { count } from "../../core/format.js";
import { noteOutcome } from "../../parts/outcome.js";
import { getJob } from "./api.js";

/** @import {JobKey} from "../../core/address.js" */

/**
 * Notes the verdict on a job, once the scheduler has acted on it.
 * @param {JobKey} job
 * @param {string} [evaluation] The ID of the evaluation that the change has created.
 */
export const noteVerdict = (job, evaluation) =>
  noteOutcome(async () => {
    const params = { namespace: job.Namespace };
    const made = evaluation ? await get(path("/evaluation/{eval_id}", evaluation), params) : undefined;
    // A launch has created a job of its own.
    const id = made?.JobID ?? job.ID;
    if (made?.Status === "pending") return { text: `${id} waits for the scheduler`, isSettled: false };
    const { Health, Title } = await get(path("/orch/job/{job_id}/why", id), params);
    const text = `${id} is ${Health?.replaceAll("_", " ")}${Title ? `: ${Title}` : ""}`;
    return { text, isSettled: Health !== "starting" && Health !== "deploying" };
  });

/**
 * The lost allocations whose nodes are still away, as the end of a sentence; empty if there are none.
 * @param {JobKey[]} jobs
 */
export async function outOfReach(jobs) {
  const params = { filter: 'ClientStatus == "lost"', task_states: "false", per_page: 1000 };
  const lost = (await Promise.all(jobs.map((job) => getJob(job, "/allocations", params)))).flat();
  if (!lost.length) return "";
  // A token may lack the right to read nodes.
  const absent = await get("/nodes", { filter: 'Status != "ready"' }).catch(() => undefined);
  const away = lost.filter((it) => !absent || absent.some((node) => node.ID === it.NodeID));
  const nodes = [...new Set(away.map((it) => it.NodeName))].slice(0, 3).join(", ");
  return away.length ? `${count(away.length, "lost allocation")} may still run out of reach, on ${nodes}` : "";
}

/** @type {(jobs: JobKey[], name: string) => void} */
export const noteStop = (jobs, name) =>
  noteOutcome(async () => {
    const params = { filter: 'ClientStatus matches "running|pending|unknown"', task_states: "false", per_page: 1000 };
    const lists = await Promise.all(jobs.map((job) => getJob(job, "/allocations", params)));
    const left = lists.flat().length;
    if (!left) {
      const away = await outOfReach(jobs);
      return { text: away ? `Stopped ${name}, but ${away}` : `Stopped ${name}`, isSettled: true };
    }
    return {
      text: `Stopping ${name}: ${count(left, "allocation has", "allocations have")} not ended`,
      isSettled: false,
    };
  });
