// What the states of an allocation and its tasks mean.

/** @import {Allocation, AllocationBase, TaskEvent, TaskState, Usage} from "./types.d.ts" */

/** @type {(alloc: AllocationBase) => import("../../core/address.js").JobKey} */
export const jobOf = (alloc) => ({ ID: alloc.JobID, Namespace: alloc.Namespace });

/** @param {Allocation} alloc */
export const groupOf = (alloc) => alloc.Job.TaskGroups.find((group) => group.Name === alloc.TaskGroup);

/** @param {AllocationBase} alloc */
export const hasEnded = (alloc) => ["complete", "failed", "lost"].includes(alloc.ClientStatus);

/** @param {AllocationBase} alloc Whether it runs, or is meant to. */
export const isActive = (alloc) => !hasEnded(alloc) && alloc.DesiredStatus === "run";

/** @param {AllocationBase} alloc Whether it has failed, and has no replacement yet. */
export const isUnreplaced = (alloc) => alloc.ClientStatus === "failed" && alloc.DesiredStatus === "run" && !alloc.NextAllocation;

/** @param {AllocationBase} alloc */
export const runningTasks = (alloc) => Object.entries(alloc.TaskStates ?? {}).flatMap(([name, task]) => (task.State === "running" ? [name] : []));

/** @param {AllocationBase} alloc */
export function stateOf(alloc) {
  if (alloc.DesiredStatus === "run" || ["failed", "lost"].includes(alloc.ClientStatus)) return alloc.ClientStatus;
  return hasEnded(alloc) ? "stopped" : "stopping";
}

/** @param {TaskState | undefined} task */
export const taskStateOf = (task) => (task?.State === "dead" ? (task.Failed ? "failed" : "ended") : (task?.State ?? "pending"));

/**
 * Whether an event tells of a failure. An exit that orch has asked for is none.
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
  return task.Events?.filter(isFailure).findLast((event) => event.Type !== "Not Restarting");
}

/** @param {Usage} usage In bytes. Some drivers do not measure RSS. */
export const memoryOf = ({ ResourceUsage: { MemoryStats } }) => MemoryStats.RSS || MemoryStats.Usage;

/**
 * @param {Allocation} alloc
 * @param {string[]} tasks
 */
export function reservedFor(alloc, tasks) {
  const all = tasks.flatMap((task) => alloc.AllocatedResources?.Tasks[task] ?? []);
  return { cpu: all.reduce((sum, it) => sum + it.Cpu.CpuShares, 0), memory: all.reduce((sum, it) => sum + it.Memory.MemoryMB * 2 ** 20, 0) };
}
