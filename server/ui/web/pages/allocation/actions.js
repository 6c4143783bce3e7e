// Restarting, stopping and signalling allocations, and the links to their shells.
import { link, settings } from "../../core/address.js";
import { get, path, put } from "../../core/api.js";
import { count, short } from "../../core/format.js";
import { ask } from "../../parts/dialog.js";
import { noteOutcome } from "../../parts/outcome.js";
import { noteVerdict } from "../job/outcome.js";
import { hasEnded, isActive, jobOf, runningTasks } from "./state.js";

/** @import {AllocationBase} from "./state.js" */

const SIGNALS = ["SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGTERM", "SIGKILL", "SIGSTOP", "SIGCONT"];

/** @param {AllocationBase[]} allocs */
const named = (allocs) =>
  allocs.length === 1 ? `allocation ${short(allocs[0]?.ID ?? "")}` : count(allocs.length, "allocation");

/** @param {AllocationBase[]} allocs */
function where(allocs) {
  const nodes = [...new Set(allocs.map((alloc) => alloc.NodeID))];
  return `on ${nodes.length === 1 ? `node ${allocs[0]?.NodeName || short(nodes[0] ?? "")}` : count(nodes.length, "node")}`;
}

/** @typedef {(now: AllocationBase, before: AllocationBase) => boolean} IsDone */

/** @type {(allocs: AllocationBase[], isDone: IsDone, result: string) => void} */
function noteResult(allocs, isDone, result) {
  let open = allocs;
  noteOutcome(async () => {
    const states = await Promise.all(
      open.map((it) => get(path("/allocation/{alloc_id}", it.ID), { namespace: it.Namespace })),
    );
    open = open.filter((before, index) => !isDone(states[index], before));
    const text = open.length ? `Not ${result} yet: ${named(open)}` : `${named(allocs)}: ${result}`;
    return { text: text.replace(/^a/, "A"), isSettled: !open.length };
  });
}

/** @type {IsDone} */
const runsAgain = (now, before) =>
  runningTasks(now).some((task) => now.TaskStates?.[task]?.StartedAt !== before.TaskStates?.[task]?.StartedAt);

/**
 * Asks, and then sends a request for each active allocation. After a failure, the button continues with the rest.
 * @param {AllocationBase[]} chosen
 * @param {object} change
 * @param {string} change.verb
 * @param {string} [change.subject]
 * @param {(allocs: AllocationBase[]) => string} change.effect
 * @param {(id: string) => Promise<unknown>} change.send
 * @param {IsDone} change.isDone
 * @param {string} change.result What an allocation is once that is so.
 */
function changeEach(chosen, { verb, subject = "", effect, send, isDone, result }) {
  const allocs = chosen.filter(isActive);
  if (!allocs.length)
    return ask({
      title: `Nothing to ${verb.toLowerCase()}`,
      body: <p>All of these have ended or are stopping.</p>,
    });
  const skipped = chosen.length - allocs.length;
  let done = 0;
  ask({
    title: `${verb} ${subject}${named(allocs)}?`,
    body: (
      <>
        <p>{effect(allocs)}</p>
        {skipped > 0 && <p class="muted">Left out, because ended or stopping: {count(skipped, "allocation")}.</p>}
      </>
    ),
    action: verb,
    danger: verb === "Stop",
    run: async () => {
      for (const { ID } of allocs.slice(done)) {
        await send(ID).catch((error) => {
          throw allocs.length > 1
            ? new Error(`Done for ${done} of ${allocs.length}. Allocation ${short(ID)}: ${error.message}`)
            : error;
        });
        done++;
      }
      noteResult(allocs, isDone, result);
    },
  });
}

/** @type {(allocs: AllocationBase[], task?: string) => void} */
export const restart = (allocs, task) =>
  changeEach(allocs, {
    verb: "Restart",
    subject: task && `task ${task} of `,
    effect: (all) =>
      `Stops ${task ? "the task" : "the running tasks"} ${where(all)}, and starts ${task ? "it" : "them"} again in place.` +
      (all.length > 1 ? " It does not wait for one allocation to be healthy before it restarts the next." : ""),
    send: (id) => put(path("/client/allocation/{alloc_id}/restart", id), { TaskName: task ?? "" }),
    isDone: runsAgain,
    result: "running again",
  });

/** @param {AllocationBase[]} allocs */
export const stop = (allocs) =>
  changeEach(allocs, {
    verb: "Stop",
    effect: (all) =>
      `Stops all tasks of ${named(all)} ${where(all)}. The job keeps its count, so the scheduler places replacements.`,
    send: (id) => put(path("/allocation/{alloc_id}/stop", id)),
    isDone: hasEnded,
    result: "stopped",
  });

/** @param {AllocationBase} alloc A failed allocation. */
export const replace = (alloc) =>
  ask({
    title: `Replace ${named([alloc])} now?`,
    body: (
      <p>
        Places a new allocation of the group {alloc.TaskGroup}, without the delay and the limit of its reschedule
        policy.
      </p>
    ),
    action: "Replace",
    run: () =>
      put(path("/allocation/{alloc_id}/stop", alloc.ID), undefined, { reschedule: true }).then(({ EvalID }) =>
        noteVerdict(jobOf(alloc), EvalID),
      ),
  });

/** @type {(alloc: AllocationBase, task?: string) => void} */
export const signal = (alloc, task) =>
  ask({
    title: `Send a signal to ${task ? `task ${task} of ` : ""}${named([alloc])}?`,
    body: (
      <>
        <p>
          It goes to {task ?? runningTasks(alloc).join(", ")} {where([alloc])}. Most signals end a program that does not
          handle them.
        </p>
        <label class="field">
          Signal
          <select name="signal">
            {SIGNALS.map((name) => (
              <option>{name}</option>
            ))}
          </select>
        </label>
      </>
    ),
    action: "Send",
    run: async (form) => {
      await put(path("/client/allocation/{alloc_id}/signal", alloc.ID), {
        Task: task ?? "",
        Signal: String(form.get("signal")),
      });
      return `${form.get("signal")} sent`;
    },
  });

/** @param {{alloc: AllocationBase, task?: string, small?: boolean}} props Nothing if no task runs. */
export function ShellLink({ alloc, task, small }) {
  if (settings.readOnly || !runningTasks(alloc).some((name) => !task || name === task)) return null;
  const href = link(["exec", alloc.JobID, alloc.TaskGroup, ...(task ? [task] : [])], {
    allocation: short(alloc.ID),
    namespace: alloc.Namespace,
  });
  const label = small ? `Shell in ${task ?? short(alloc.ID)}` : undefined;
  return (
    <a class={`button ${small ? "small" : ""}`} data-key="e" href={href} aria-label={label}>
      Shell
    </a>
  );
}
