// Follows the merged log of a job, across lost connections and hidden tabs, and holds its newest lines.
import { ApiError, request } from "../../core/api.js";
import { jsonLines } from "../../core/lines.js";
import { signal } from "../../lib/core.js";
import { plainText } from "./text.js";

/** @import {JobLogLine, LogCursor} from "../../core/api_types.js" */

/**
 * @typedef {object} Line
 * @property {number} id Counts up.
 * @property {number} time Microseconds since 1970; 0 if unknown.
 * @property {string} alloc
 * @property {string} task
 * @property {string} stream
 * @property {string} raw With colour codes.
 * @property {string} text
 * @property {boolean} [isReplaced] Whether it had no end, and has come again since.
 */

export const MAX_LINES = 100_000;
/** The stream of a line that stands for missing output. */
const GAP = "gap";
const DEFAULT_TAIL = 1000;
const MAX_CHARACTERS = 32 * 2 ** 20;
/** An idle log has a heartbeat each second, but a search may keep the first line back. */
const SILENCE_MS = 45_000;
const MAX_PAUSE_MS = 10_000;
const DRAW_EVERY_MS = 100;

/** @param {string | null | undefined} time RFC 3339. */
const micros = (time) =>
  time ? Date.parse(time) * 1000 + Number((/\.\d{3}(\d{1,3})/.exec(time)?.[1] ?? "").padEnd(3, "0")) : 0;

/** @param {JobLogLine} entry */
const streamKey = (entry) => `${entry.Allocation}/${entry.Task}/${entry.Stream}`;

export class LogFeed {
  /** @type {Line[]} Oldest first. */
  lines = [];
  /** Number of lines so far, including dropped and replaced lines. */
  total = 0;
  /** Whether older lines than the first exist, or may exist. */
  isCut = false;
  /** @type {"loading" | "live" | "disconnected"} */
  state = "loading";
  /** @type {ApiError | undefined} */
  error;
  /** @type {Map<string, JobLogLine>} Why output is missing. The report of a silent node goes when the node is back. */
  missing = new Map();
  /** Changes after the fields above, at most ten times a second. */
  version = signal(0);
  #params;
  /** @type {LogCursor | undefined} Where a new connection continues; unset until the past lines have come. */
  #cursor;
  /** @type {Map<string, Line>} The line without an end of each stream. */
  #unfinished = new Map();
  #characters = 0;
  #isDrawPlanned = false;

  /** @param {import("../../core/address.js").Params & {tail?: number}} params */
  constructor(params) {
    this.#params = params;
  }

  /** Follows the log while the tab is visible. Returns the function that ends this. */
  start() {
    let following = new AbortController();
    const update = () => {
      following.abort();
      following = new AbortController();
      if (!document.hidden) void this.#follow(following.signal);
    };
    document.addEventListener("visibilitychange", update);
    update();
    return () => (document.removeEventListener("visibilitychange", update), following.abort());
  }

  /** @param {AbortSignal} stopped */
  async #follow(stopped) {
    for (let failures = 0; !stopped.aborted; failures++) {
      try {
        await this.#read(stopped, () => (failures = 0));
      } catch (error) {
        if (stopped.aborted) return;
        this.error = error instanceof ApiError ? error : undefined;
      }
      // A proxy may cut a stream at any time. Only a failure to reconnect is reported.
      if (this.error || failures > 0) this.state = "disconnected";
      this.#changed();
      if ([400, 403].includes(this.error?.status ?? 0)) return;
      await new Promise((done) => setTimeout(done, Math.min(250 * 2 ** failures, MAX_PAUSE_MS)));
    }
  }

  /**
   * @param {AbortSignal} stopped
   * @param {() => void} onLive
   */
  async #read(stopped, onLive) {
    const silence = new AbortController();
    let watchdog = setTimeout(() => silence.abort(), SILENCE_MS);
    const params = { tail: DEFAULT_TAIL, ...this.#params, follow: true, stale: true };
    const options = { params, signal: AbortSignal.any([stopped, silence.signal]) };
    try {
      const response = await (this.#cursor
        ? request("/orch/job-logs", { ...options, method: "PUT", body: this.#cursor, isQuery: true })
        : request("/orch/job-logs", options));
      this.error = undefined;
      /** @type {JobLogLine[] | undefined} They count only once they are complete. */
      let past = [];
      for await (const entries of jsonLines(response)) {
        if (stopped.aborted) return;
        clearTimeout(watchdog);
        watchdog = setTimeout(() => silence.abort(), SILENCE_MS);
        for (const entry of /** @type {JobLogLine[]} */ (entries)) {
          const isHeartbeat = !entry.Allocation && !entry.Error && !entry.ReturnedNode;
          if (past && isHeartbeat) {
            this.#takePast(past, params.tail);
            past = undefined;
          } else if (past) past.push(entry);
          else if (!isHeartbeat) this.#take(entry);
        }
        if (!past) onLive();
        this.#dropOldest();
      }
    } finally {
      clearTimeout(watchdog);
    }
  }

  /** @type {(entries: JobLogLine[], tail: number) => void} */
  #takePast(entries, tail) {
    if (!this.#cursor) {
      const lines = entries.filter((entry) => !entry.Error);
      this.isCut = lines.length >= tail;
      this.#cursor = { Positions: {}, Since: (this.isCut && lines[0]?.Time) || null };
    }
    // The new connection names the nodes that are still silent.
    this.#forgetSilence(() => true);
    // A gap lies before the lines that follow an interruption.
    for (const entry of entries) if (entry.Error) this.#take(entry);
    for (const entry of entries) if (!entry.Error) this.#take(entry);
    this.state = "live";
    this.#changed();
  }

  /** @param {JobLogLine} entry */
  #take(entry) {
    if (entry.ReturnedNode) this.#forgetSilence((node) => node === entry.ReturnedNode);
    else if (entry.Error) this.missing.set(`${entry.Allocation} ${entry.SilentNode ?? entry.Error}`, entry);
    else this.#add(entry);
    if (entry.Error && entry.Allocation && !entry.SilentNode)
      this.#add({ ...entry, Task: "", Stream: GAP, Text: `[orch: ${entry.Error}]` });
    this.#changed();
  }

  /** @param {(node: string) => boolean} isBack */
  #forgetSilence(isBack) {
    for (const [key, { SilentNode }] of this.missing) if (SilentNode && isBack(SilentNode)) this.missing.delete(key);
  }

  /** @param {JobLogLine} entry */
  #add(entry) {
    const { Time, Allocation: alloc = "", Task: task = "", Stream: stream = "", Text = "", Next } = entry;
    const key = streamKey(entry);
    const raw = entry.Truncated ? `${Text} […]` : Text;
    const line = { id: this.total, time: micros(Time), alloc, task, stream, raw, text: plainText(raw) };
    if (Next && this.#cursor?.Positions) this.#cursor.Positions[key] = Next;
    this.#removeUnfinished(key);
    if (entry.Unfinished) this.#unfinished.set(key, line);
    this.lines.push(line);
    this.total++;
    this.#characters += raw.length;
  }

  /** @param {string} key */
  #removeUnfinished(key) {
    const line = this.#unfinished.get(key);
    if (!line) return;
    this.#unfinished.delete(key);
    line.isReplaced = true;
    const index = this.lines.lastIndexOf(line);
    if (index < 0) return;
    this.lines.splice(index, 1);
    this.#characters -= line.raw.length;
  }

  #dropOldest() {
    let dropped = 0;
    while (this.lines.length - dropped > MAX_LINES || this.#characters > MAX_CHARACTERS)
      this.#characters -= this.lines[dropped++]?.raw.length ?? 0;
    this.lines.splice(0, dropped);
    this.isCut ||= dropped > 0;
  }

  #changed() {
    if (this.#isDrawPlanned) return;
    this.#isDrawPlanned = true;
    setTimeout(() => ((this.#isDrawPlanned = false), this.version.value++), DRAW_EVERY_MS);
  }
}
