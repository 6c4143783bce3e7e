// The log of an agent, from the moment that the page opens.
import { param, setParams } from "../../core/address.js";
import { request } from "../../core/api.js";
import { token } from "../../core/session.js";
import { useEffect, useState } from "../../lib/core.js";
import { Failure, State } from "../../parts/basics.js";
import { FilterLine } from "../../parts/list.js";
import { isSearched } from "../../parts/local_list.js";

/** @typedef {{number: number, text: string}} Line */

const LEVELS = ["error", "warn", "info", "debug", "trace"];
const KEPT_LINES = 2000;
const RETRY_MS = 3000;

/** @type {(text: string) => string} */
const toneOfLine = (text) =>
  ({ ERROR: "toned bad", WARN: "toned warn" })[/\b(ERROR|WARN)\b/.exec(text.slice(0, 50))?.[1] ?? ""] ?? "";

/** @param {{target: {node_id: string} | {server_id: string}}} props */
export function AgentLog({ target }) {
  const level = LEVELS.includes(param("level")) ? param("level") : "info";
  const [lines, setLines] = useState(/** @type {Line[]} */ ([]));
  const [status, setStatus] = useState(/** @type {{isOpen?: boolean, error?: unknown}} */ ({}));
  const [isPaused, setPaused] = useState(false);
  const [isHidden, setHidden] = useState(document.hidden);

  // A browser has six connections for all its tabs, so a hidden tab closes its stream.
  useEffect(() => {
    const update = () => setHidden(document.hidden);
    document.addEventListener("visibilitychange", update);
    return () => document.removeEventListener("visibilitychange", update);
  }, []);

  useEffect(() => {
    if (isPaused || isHidden) return;
    const ended = new AbortController();
    /** @param {string[]} texts */
    const append = (texts) =>
      setLines((last) =>
        [...last, ...texts.map((text, index) => ({ text, number: (last.at(-1)?.number ?? 0) + index + 1 }))].slice(
          -KEPT_LINES,
        ),
      );
    const follow = async () => {
      const response = await request("/agent/monitor", {
        params: { ...target, log_level: level, plain: true },
        signal: ended.signal,
      });
      const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
      setStatus({ isOpen: true });
      append([`Following at level ${level} since ${new Date().toLocaleTimeString()}`]);
      let rest = "";
      for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
        const texts = (rest + piece.value).split("\n");
        rest = texts.pop() ?? "";
        append(texts);
      }
      setStatus({});
    };
    void (async () => {
      while (!ended.signal.aborted) {
        await follow().catch((error) => ended.signal.aborted || setStatus({ error }));
        await new Promise((done) => setTimeout(done, RETRY_MS));
      }
    })();
    return () => (ended.abort(), setStatus({}));
  }, [level, isPaused, isHidden, token.value]);

  return (
    <>
      <FilterLine label="Filter the log">
        <select aria-label="Level" value={level} onChange={(event) => setParams({ level: event.currentTarget.value })}>
          {LEVELS.map((it) => (
            <option>{it}</option>
          ))}
        </select>
        <button type="button" class="button" onClick={() => setPaused(!isPaused)}>
          {isPaused ? "Resume" : "Pause"}
        </button>
        <State
          of={isPaused ? "paused" : status.isOpen ? "following" : "connecting"}
          tone={status.isOpen ? "good" : "idle"}
        />
      </FilterLine>
      {status.error && <Failure error={status.error} what="the agent's log" />}
      {lines.length > 0 && (
        <>
          <div class="agent-log card" role="log" aria-live="off" aria-label="Log of the agent" tabindex={0}>
            <pre>
              {lines
                .filter((it) => isSearched(it.text))
                .map((it) => (
                  <span key={it.number} class={toneOfLine(it.text)}>
                    {it.text}
                  </span>
                ))}
            </pre>
          </div>
          <p class="muted">
            The agent sends new lines only, and none while the log is paused or this tab is hidden. The last 2,000 stay
            here.
          </p>
        </>
      )}
    </>
  );
}
