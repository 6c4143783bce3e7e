// One terminal, with the choice of its allocation, task and command.
import { allocationLink, preference } from "../../core/address.js";
import { short } from "../../core/format.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../lib/core.js";
import { Failure, State } from "../../parts/basics.js";
import { runningTasks } from "../allocation/state.js";
import { runCommand } from "./session.js";
import { openTerminal } from "./terminal.js";

/** @import {AllocListStub} from "../../core/api_types.js" */
/** @import {Terminal} from "../../lib/terminal.js" */
/** @typedef {{alloc: AllocListStub, task: string, command?: string}} Target Without a command, the first shell that the task has. */

const lastShell = preference("shell", "bash");
export const screenReader = preference("screen-reader", "false");
/** Only a shell is remembered, because it is started without a question in the next task. */
const SHELL = /^(\S*\/)?(a|ba|da|fi|k|tc|z)?sh$/;

/** @param {{first: Target, allocs: AllocListStub[], onClose?: () => void}} props `allocs` are the running ones. */
export function Pane({ first, allocs, onClose }) {
  const [target, setTarget] = useState(first);
  const [command, setCommand] = useState("");
  const [status, setStatus] = useState(
    /** @type {{state: string, exitCode?: number, error?: Error}} */ ({ state: "connecting" }),
  );
  const [terminal, setTerminal] = useState(/** @type {Terminal | null} */ (null));
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const field = useRef(/** @type {HTMLInputElement | null} */ (null));

  useLayoutEffect(() => {
    const { terminal, close } = openTerminal(/** @type {HTMLElement} */ (box.current), () => field.current?.focus());
    setTerminal(terminal);
    return close;
  }, []);
  useEffect(
    () => void (terminal && (terminal.options.screenReaderMode = screenReader.value === "true")),
    [terminal, screenReader.value],
  );

  useEffect(() => {
    if (!terminal) return;
    const ended = new AbortController();
    const run = async () => {
      for (const command of target.command ? [target.command] : new Set([lastShell.peek(), "bash", "sh"])) {
        let hasOutput = false;
        const onOutput = () => {
          if (!hasOutput) setStatus({ state: "connected" });
          hasOutput = true;
        };
        terminal.reset();
        setCommand(command);
        setStatus({ state: "connecting" });
        const ending = await runCommand(terminal, {
          alloc: target.alloc.ID,
          task: target.task,
          command,
          signal: ended.signal,
          onOutput,
        });
        if (ended.signal.aborted) return;
        setStatus({ state: ending.error ? "disconnected" : "ended", ...ending });
        if (!ending.isMissing) return;
      }
    };
    void run();
    terminal.focus();
    return () => ended.abort();
  }, [terminal, target]);

  const current = allocs.find((it) => it.ID === target.alloc.ID);
  const choices = current ? allocs : [target.alloc, ...allocs];
  const tasks = [...new Set([...runningTasks(current ?? target.alloc), target.task])];
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const chooseAllocation = (event) => {
    const alloc = choices[event.currentTarget.selectedIndex];
    setTarget({
      alloc,
      task: runningTasks(alloc).find((name) => name === target.task) ?? runningTasks(alloc)[0] ?? target.task,
    });
  };
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    if (SHELL.test(command.trim())) lastShell.value = command.trim();
    setTarget({ ...target, command: command.trim() });
  };
  const tone = status.state === "connected" ? "good" : status.state === "connecting" ? "busy" : undefined;
  return (
    <div class="shell card" role="group" aria-label={`Terminal in ${target.task} of ${short(target.alloc.ID)}`}>
      <form class="row" onSubmit={submit}>
        <select aria-label="Allocation" value={target.alloc.ID} onChange={chooseAllocation}>
          {choices.map((it) => (
            <option key={it.ID} value={it.ID}>
              {short(it.ID)} · {it.Name.slice(it.JobID.length + 1)} · {it.NodeName}
            </option>
          ))}
        </select>
        <select
          aria-label="Task"
          value={target.task}
          onChange={(event) => setTarget({ alloc: target.alloc, task: event.currentTarget.value })}
        >
          {tasks.map((name) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
        <input
          ref={field}
          class="mono"
          aria-label="Command"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          value={command}
          onInput={(event) => setCommand(event.currentTarget.value)}
        />
        <button class="button">Run</button>
        <div class="row">
          <span role="status">
            <State of={status.state === "ended" ? `exit code ${status.exitCode}` : status.state} tone={tone} />
          </span>
          <a class="button small" href={allocationLink(target.alloc.ID, target.task)} target="_blank">
            Task
          </a>
          {onClose && (
            <button type="button" class="button small" onClick={onClose}>
              Close
            </button>
          )}
        </div>
      </form>
      {status.error && (
        <div class="padded">
          <Failure error={status.error} />
        </div>
      )}
      <div class="shell-screen">
        <div ref={box} />
      </div>
    </div>
  );
}
