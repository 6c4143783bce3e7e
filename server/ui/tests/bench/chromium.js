// Measurements inside Chromium, through its DevTools protocol.
import assert from "node:assert/strict";
import { browserOf } from "./shared.js";

/** @import {Page} from "playwright-core" */
/** @typedef {{name: string, pid: number, tid: number, ts: number, dur?: number, tdur?: number}} TraceEvent Times are in microseconds. */

export const TRACED = ["devtools.timeline", "disabled-by-default-devtools.timeline", "blink.user_timing"];
const FRAME_US = 1e6 / 60;

/**
 * The CPU time in milliseconds of each frame that was painted on the main thread with the mark `mark`: that of all tasks
 * since the last frame, or since the thread was idle for the length of one. Waiting for a core that the cluster uses does not count.
 * @param {TraceEvent[]} trace
 * @param {string} mark
 */
export function frameTimes(trace, mark) {
  const { pid, tid } = trace.find((it) => it.name === mark) ?? assert.fail(`the trace has no mark ${mark}`);
  const events = trace.filter((it) => it.pid === pid && it.tid === tid).sort((a, b) => a.ts - b.ts);
  const paints = events.filter((it) => it.name === "Paint");
  const frames = [];
  let [used, end] = [0, 0];
  for (const { ts, dur = 0, tdur = 0 } of events.filter((it) => it.name === "RunTask")) {
    used = (ts - end > FRAME_US ? 0 : used) + tdur;
    end = ts + dur;
    if (!paints.some((it) => it.ts >= ts && it.ts < end)) continue;
    frames.push(used / 1000);
    used = 0;
  }
  return frames;
}

/**
 * Bytes in the heaps of a page and of its shared worker after a garbage collection: JavaScript, DOM and buffers.
 * @param {Page} page
 */
export async function heapBytes(page) {
  const session = await browserOf(page).newBrowserCDPSession();
  const { targetInfos } = await session.send("Target.getTargets");
  const targets = targetInfos.filter((it) => it.url.startsWith(`${new URL(page.url()).origin}/`));
  assert.deepEqual(targets.map((it) => it.type).sort(), ["page", "shared_worker"]);
  let [bytes, lastId] = [0, 0];
  for (const { targetId } of targets) {
    // Playwright has no sessions for shared workers.
    const { sessionId } = await session.send("Target.attachToTarget", { targetId });
    /** @type {(method: string) => Promise<{usedSize: number, embedderHeapUsedSize: number, backingStorageSize: number}>} */
    const call = (method) =>
      new Promise((resolve, reject) => {
        const own = ++lastId;
        session.on("Target.receivedMessageFromTarget", ({ message }) => {
          const { id, result, error } = JSON.parse(message);
          if (id !== own) return;
          if (error) reject(new Error(`${method}: ${error.message}`));
          else resolve(result);
        });
        session
          .send("Target.sendMessageToTarget", { sessionId, message: JSON.stringify({ id: own, method }) })
          .catch(reject);
      });
    await call("HeapProfiler.collectGarbage");
    const { usedSize, embedderHeapUsedSize, backingStorageSize } = await call("Runtime.getHeapUsage");
    bytes += usedSize + embedderHeapUsedSize + backingStorageSize;
  }
  await session.detach();
  return bytes;
}
