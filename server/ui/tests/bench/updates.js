// Keeps the cluster changing at a given rate, by rolling updates of its jobs.
import { once } from "node:events";
import { get } from "node:http";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { agent, api } from "../harness.js";
import { JOBS } from "./shared.js";

/** Updated again as soon as its deployment has ended, so that its page always has changes. */
export const BUSY_JOB = "job-1";
/** Deployments at a time. With a limit, a slow server lowers the rate and builds no backlog. */
const MAX_DEPLOYMENTS = 16;
const STEP_MS = 100;
/** Ended allocations are removed this often, so that the cluster keeps its size. */
const GC_EVERY_MS = 5000;

/** @param {string} id */
async function update(id) {
  const job = await api(`/job/${id}`);
  job.TaskGroups[0].Tasks[0].Env = { VERSION: String(job.Version + 1) };
  await api("/jobs", { body: { Job: job } });
}

/**
 * A change is an event of the stream without `every`. `changes` counts them.
 * @param {number} perSecond
 */
export async function startUpdates(perSecond) {
  const [stream] = await once(get(`${agent}/v1/event/stream?payload=false`), "response");
  let [changes, isStopped] = [0, false];
  createInterface(stream).on("line", (line) => (changes += JSON.parse(line).Events?.length ?? 0));
  const others = Array.from({ length: JOBS }, (_, number) => `job-${number}`).filter((id) => id !== BUSY_JOB);
  const run = async () => {
    const begun = performance.now();
    let [turn, collected] = [0, begun];
    while (!isStopped) {
      /** @type {{JobID: string}[]} */
      const running = await api(`/deployments?filter=${encodeURIComponent('Status == "running"')}`);
      const isBehind = changes < (perSecond * (performance.now() - begun)) / 1000;
      if (isBehind && running.length < MAX_DEPLOYMENTS) {
        await update(running.some((it) => it.JobID === BUSY_JOB) ? (others[turn++ % others.length] ?? "") : BUSY_JOB);
      }
      if (performance.now() - collected > GC_EVERY_MS) {
        await api("/system/gc", { method: "PUT" });
        collected = performance.now();
      }
      await sleep(STEP_MS);
    }
  };
  const ended = run().finally(() => stream.destroy());
  return { changes: () => changes, stop: () => ((isStopped = true), ended) };
}
