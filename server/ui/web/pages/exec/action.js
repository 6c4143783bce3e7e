// Runs an action of a job in a terminal inside a dialog.
import { count, short } from "../../core/format.js";
import { useEffect, useRef, useState } from "../../lib/core.js";
import { Failure, State } from "../../parts/basics.js";
import { route } from "../job/api.js";
import { runSocket } from "./session.js";
import { openTerminal } from "./terminal.js";

/** @import {JobKey} from "../../core/address.js" */
/** @import {AllocListStub, JobAction} from "../../core/api_types.js" */

/** @param {{job: JobKey, action: JobAction, allocations: AllocListStub[]}} props It stops at the first allocation in which the action fails. */
export function ActionOutput({ job, action, allocations }) {
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [{ done, exitCode, error }, setProgress] = useState(
    /** @type {import("./session.js").Ending & {done: number}} */ ({ done: 0 }),
  );
  useEffect(() => {
    const element = /** @type {HTMLElement} */ (box.current);
    const { terminal, close } = openTerminal(element, () => element.closest("form")?.querySelector("button")?.focus());
    const ended = new AbortController();
    const run = async () => {
      for (const [index, { ID, Name }] of allocations.entries()) {
        // A name must not carry control sequences into the terminal.
        if (allocations.length > 1)
          terminal.writeln(`${index ? "\r\n" : ""}\x1b[1m${short(ID)} ${Name.replace(/\p{Cc}/gu, "")}\x1b[0m`);
        const params = { namespace: job.Namespace, action: action.Name, task: action.TaskName, allocID: ID };
        const ending = await runSocket(terminal, { route: route(job, "/action"), params, signal: ended.signal });
        if (ended.signal.aborted) return;
        setProgress({ done: index + 1, ...ending });
        if (ending.exitCode !== 0) return;
      }
    };
    void run();
    return () => (ended.abort(), close());
  }, []);
  const left = allocations.length - done;
  const [hasFailed, isRunning] = [!!(error || exitCode), left > 0];
  const state = error ? "disconnected" : hasFailed || !isRunning ? `exit code ${exitCode}` : "running";
  return (
    <>
      <div class="action-output shell card">
        <div class="shell-screen">
          <div ref={box} />
        </div>
      </div>
      {error && <Failure error={error} />}
      <p class="row" role="status">
        <State of={state} tone={hasFailed ? "bad" : isRunning ? "busy" : "good"} />
        <span class="muted">
          {isRunning &&
            (hasFailed
              ? `It was not run in ${count(left, "other allocation")}.`
              : "Closing this dialog ends the command.")}
        </span>
      </p>
    </>
  );
}
