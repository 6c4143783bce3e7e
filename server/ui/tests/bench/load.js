// Three browsers follow 2,000 changes a second: their time per frame, traffic and heap.
import { setTimeout as sleep } from "node:timers/promises";
import { browse } from "../harness.js";
import { TRACED, frameTimes, heapBytes } from "./chromium.js";
import { openBehindProxy } from "./proxy.js";
import { browserOf, figure, percentile } from "./shared.js";
import { BUSY_JOB, startUpdates } from "./updates.js";

const CHANGES_PER_SECOND = 2000;
const SECONDS = Number(process.env.UI_LOAD_SECONDS ?? 30);
/** Frames are those of the last seconds, because the trace of minutes is too large. */
const TRACED_SECONDS = Math.min(SECONDS, 30);
const PATHS = { overview: "topology", jobs: "jobs", "a job": `jobs/${BUSY_JOB}@default` };

browse("pages under load", async (first) => {
  const views = [];
  for (const [name, path] of Object.entries(PATHS)) {
    const view = await openBehindProxy(first, path);
    views.push({ ...view, name, heapBefore: await heapBytes(view.page), bytesBefore: view.received() });
  }
  const updates = await startUpdates(CHANGES_PER_SECOND);
  const begun = performance.now();
  try {
    await sleep((SECONDS - TRACED_SECONDS) * 1000);
    await browserOf(first).startTracing(undefined, { categories: TRACED });
    for (const { page, name } of views) await page.evaluate((name) => void performance.mark(name), name);
    await sleep(TRACED_SECONDS * 1000);
  } finally {
    await updates.stop();
  }
  const seconds = (performance.now() - begun) / 1000;
  figure("changes a second", (updates.changes() / seconds).toFixed(0), String(CHANGES_PER_SECOND));
  for (const { name, received, bytesBefore } of views) {
    figure(
      `from the server, as sent: ${name}`,
      `${((received() - bytesBefore) / 1000 / seconds).toFixed(1)} KB/s`,
      "≤ 100 KB/s",
    );
  }
  const { traceEvents } = JSON.parse(String(await browserOf(first).stopTracing()));
  for (const { name } of views) {
    const frames = frameTimes(traceEvents, name);
    const times = [50, 99].map((percent) => percentile(frames, percent).toFixed(1));
    figure(
      `script, layout and paint of a frame, median / p99: ${name}`,
      `${times.join(" / ")} ms of ${frames.length}`,
      "≤ 8 ms",
    );
  }
  for (const { name, page, heapBefore, close } of views) {
    const sizes = [heapBefore, await heapBytes(page)].map((bytes) => (bytes / 1e6).toFixed(1));
    figure(`heap at the start / after ${SECONDS} s: ${name}`, `${sizes.join(" / ")} MB`, "≤ 50 MB");
    await close();
  }
});
