// Interprets the states of an allocation and its tasks.
import { millis } from "../../core/format.js";

/** @import {Allocation, AllocListStub, TaskEvent, TaskResourceUsage, TaskState} from "../../core/api_types.js" */

/** @typedef {Allocation | AllocListStub} AllocationBase A full allocation, or a row of a list. */

/** @type {(alloc: AllocationBase) => import("../../core/address.js").JobKey} */
export const jobOf = (alloc) => ({ ID: alloc.JobID, Namespace: alloc.Namespace });

/** @param {Allocation} alloc */
export const groupOf = (alloc) => alloc.Job.TaskGroups.find((group) => group.Name === alloc.TaskGroup);

/** @param {AllocationBase} alloc */
export const hasEnded = (alloc) => ["complete", "failed", "lost"].includes(alloc.ClientStatus);

/** @param {AllocationBase} alloc Whether it runs, or is meant to. */
export const isActive = (alloc) => !hasEnded(alloc) && alloc.DesiredStatus === "run";

/** @param {AllocationBase} alloc Whether it has failed, and has no replacement yet. */
export const isUnreplaced = (alloc) =>
  alloc.ClientStatus === "failed" && alloc.DesiredStatus === "run" && !alloc.NextAllocation;

/** @param {AllocationBase} alloc A lost allocation keeps the last states that its node reported. */
export const runningTasks = (alloc) =>
  hasEnded(alloc)
    ? []
    : Object.entries(alloc.TaskStates ?? {}).flatMap(([name, task]) => (task.State === "running" ? [name] : []));

/** @param {AllocationBase} alloc The holds of its tasks. A node that is away cannot report that one has expired. */
export const holdsOf = (alloc) =>
  Object.entries(hasEnded(alloc) ? {} : (alloc.TaskStates ?? {})).flatMap(([task, { Hold }]) =>
    Hold && millis(Hold.Until) > Date.now() ? [{ task, ...Hold }] : [],
  );

/** @param {AllocationBase} alloc */
export function stateOf(alloc) {
  if (alloc.DesiredStatus === "run" || ["failed", "lost"].includes(alloc.ClientStatus)) return alloc.ClientStatus;
  return hasEnded(alloc) ? "stopped" : "stopping";
}

/** @param {TaskState | undefined} task */
export const taskStateOf = (task) =>
  task?.State === "dead" ? (task.Failed ? "failed" : "ended") : (task?.State ?? "pending");

/**
 * Whether an event reports a failure. An exit that orch requested is not a failure.
 * @param {TaskEvent} event
 * @param {number} index
 * @param {TaskEvent[]} events
 */
export function isFailure(event, index, events) {
  if (event.Type !== "Terminated") return event.FailsTask || /Fail|Unhealthy|Exceeded/.test(event.Type);
  const before = events.slice(0, index).findLast((it) => /^(Started|Killing|Restart Signaled|Pausing)$/.test(it.Type));
  return !!(event.ExitCode || event.Signal) && (!before || before.Type === "Started");
}

/** @param {TaskState | undefined} task The failure that keeps it from running, if any. */
export function failureOf(task) {
  if (!task?.Failed && task?.State !== "pending") return undefined;
  const failures = task.Events?.filter(isFailure) ?? [];
  // These two follow from an earlier failure, if there is one.
  return failures.findLast((event) => !/^(Not Restarting|Alloc Unhealthy)$/.test(event.Type)) ?? failures.at(-1);
}

/** @param {TaskEvent} event */
export function eventMessage({ Type, DisplayMessage, Details, ExitCode, Signal }) {
  if (Type === "Started") return "Started";
  if (Details?.waits_for) return `Waits for ${Details.waits_for}`;
  if (Type !== "Terminated") return DisplayMessage || Type;
  if (Details?.oom_killed === "true") return "OOM killed: it used all its memory";
  const message = Details?.exit_message && JSON.stringify(Details.exit_message);
  if (ExitCode === -1 && !Signal) return `Ended without an exit code${message ? `: ${message}` : ""}`;
  return `${Signal ? `Ended by signal ${Signal}` : `Exited with code ${ExitCode}`}${message ? `: ${message}` : ""}`;
}

/** @param {AllocationBase} alloc The cause of its failure, or else its latest event. */
export function statusMessage(alloc) {
  const tasks = Object.values(alloc.TaskStates ?? {});
  if (alloc.ClientStatus === "lost") return { text: "Lost, because its node is down", failed: true };
  const failures = tasks.flatMap((task) => failureOf(task) ?? []);
  const failure = failures.find((it) => it.Type !== "Alloc Unhealthy") ?? failures[0];
  if (failure) return { text: eventMessage(failure), failed: true };
  const latest = tasks.flatMap((task) => task.Events ?? []).sort((a, b) => b.Time - a.Time)[0];
  const stopReason = alloc.DesiredStatus !== "run" && (alloc.StopText ?? alloc.DesiredDescription);
  return { text: stopReason || (latest && eventMessage(latest)) || alloc.ClientDescription || "Placed", failed: false };
}

/** @param {Pick<TaskResourceUsage, "ResourceUsage">} usage In bytes. Some drivers do not measure RSS. */
export const memoryOf = ({ ResourceUsage: { MemoryStats } }) => MemoryStats.RSS || MemoryStats.Usage;

/**
 * @param {Allocation} alloc
 * @param {string[]} tasks
 */
export function reservedFor(alloc, tasks) {
  const all = tasks.flatMap((task) => alloc.AllocatedResources?.Tasks?.[task] ?? []);
  return {
    cpu: all.reduce((sum, it) => sum + it.Cpu.CpuShares, 0),
    memory: all.reduce((sum, it) => sum + it.Memory.MemoryMB * 2 ** 20, 0),
  };
}
