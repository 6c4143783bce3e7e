// Follows the merged log of a job, across lost connections and hidden tabs, and holds its newest lines.
import { ApiError, request } from "../../core/api.js";
import { jsonLines } from "../../core/lines.js";
import { signal } from "../../lib/core.js";
import { plainText } from "./text.js";

/** @import {JobLogLine} from "../../core/api_types.js" */

/**
 * @typedef {object} Line
 * @property {number} id Counts up.
 * @property {number} time Microseconds since 1970; 0 if unknown.
 * @property {string} alloc
 * @property {string} task
 * @property {string} stream
 * @property {string} raw With colour codes.
 * @property {string} text
 */

export const MAX_LINES = 100_000;
const MAX_CHARACTERS = 32 * 2 ** 20;
/** A new connection begins this much before the newest line, because the clocks of nodes differ. */
const OVERLAP_MICROS = 60e6;
/** An idle log has a heartbeat each second, but a search may keep the first line back. */
const SILENCE_MS = 45_000;
const MAX_PAUSE_MS = 10_000;
const DRAW_EVERY_MS = 100;

/** @param {string | null | undefined} time RFC 3339. */
const micros = (time) =>
  time ? Date.parse(time) * 1000 + Number((/\.\d{3}(\d{1,3})/.exec(time)?.[1] ?? "").padEnd(3, "0")) : 0;

/** @param {Line} line */
const sourceOf = (line) => `${line.alloc} ${line.stream} ${line.task}`;

/**
 * A filter for the lines that a new connection repeats: whether a line is newer than the `held` lines.
 * @param {Line[]} held
 * @returns {(line: Line) => boolean}
 */
function newerThan(held) {
  // Lines that were written together share their time. Among them, the last one is known by its text and how often that occurred.
  /** @type {Map<string, {time: number, raw: string, times: number}>} */
  const ends = new Map();
  for (const line of held.toReversed()) {
    const end = ends.get(sourceOf(line));
    if (!end) ends.set(sourceOf(line), { time: line.time, raw: line.raw, times: 1 });
    else if (end.time === line.time && end.raw === line.raw) end.times++;
  }
  const start = held[0]?.time ?? 0;
  return (line) => {
    const end = ends.get(sourceOf(line));
    if (!end) return !line.time || line.time >= start;
    if (line.time !== end.time) return line.time > end.time;
    if (!end.times) return true;
    if (line.raw === end.raw) end.times--;
    return false;
  };
}

export class LogFeed {
  /** @type {Line[]} Oldest first. */
  lines = [];
  /** Number of lines so far, including dropped lines. */
  total = 0;
  /** @type {"loading" | "live" | "disconnected"} */
  state = "loading";
  /** @type {ApiError | undefined} */
  error;
  /** @type {Map<string, JobLogLine>} Why output is missing, by allocation, or by the reason itself if it is about none. */
  missing = new Map();
  /** Changes after the fields above, at most ten times a second. */
  version = signal(0);
  #params;
  #characters = 0;
  #isDrawPlanned = false;

  /** @param {import("../../core/address.js").Params} params */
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
    const newest = this.lines.reduce((time, line) => Math.max(time, line.time), 0);
    const since = new Date(Math.max(newest - OVERLAP_MICROS, this.lines[0]?.time ?? 0) / 1000).toISOString();
    const params = { ...this.#params, ...(newest && { since, tail: MAX_LINES }), follow: true, stale: true };
    const isNew = newerThan(this.lines);
    try {
      const response = await request("/orch/job-logs", { params, signal: AbortSignal.any([stopped, silence.signal]) });
      this.error = undefined;
      this.missing.clear();
      let isPast = true;
      for await (const entries of jsonLines(response)) {
        if (stopped.aborted) return;
        clearTimeout(watchdog);
        watchdog = setTimeout(() => silence.abort(), SILENCE_MS);
        for (const entry of /** @type {JobLogLine[]} */ (entries)) {
          if (entry.Error) this.missing.set(entry.Allocation || entry.Error, entry);
          else if (entry.Allocation) this.#add(entry, isPast ? isNew : undefined);
          else if (isPast) [isPast, this.state] = [false, "live"];
          else continue;
          this.#changed();
        }
        if (!isPast) onLive();
        this.#dropOldest();
      }
    } finally {
      clearTimeout(watchdog);
    }
  }

  /** @type {(entry: JobLogLine, isNew?: (line: Line) => boolean) => void} */
  #add({ Time, Allocation: alloc = "", Task: task = "", Stream: stream = "", Text = "", Truncated }, isNew) {
    const raw = Truncated ? `${Text} […]` : Text;
    const line = { id: this.total, time: micros(Time), alloc, task, stream, raw, text: plainText(raw) };
    this.missing.delete(alloc);
    if (isNew && !isNew(line)) return;
    this.lines.push(line);
    this.total++;
    this.#characters += raw.length;
  }

  #dropOldest() {
    let dropped = 0;
    while (this.lines.length - dropped > MAX_LINES || this.#characters > MAX_CHARACTERS)
      this.#characters -= this.lines[dropped++]?.raw.length ?? 0;
    this.lines.splice(0, dropped);
  }

  #changed() {
    if (this.#isDrawPlanned) return;
    this.#isDrawPlanned = true;
    setTimeout(() => ((this.#isDrawPlanned = false), this.version.value++), DRAW_EVERY_MS);
  }
}
