// The server's CPU time for 200 open browsers while nothing changes. They repeat the requests of real pages.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Agent, get } from "node:http";
import { finished } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { agent, browse, env } from "../harness.js";
import { openBehindProxy } from "./proxy.js";
import { figure } from "./shared.js";

/** @import {IncomingMessage} from "node:http" */
/** @import {Recorded} from "./proxy.js" */
/** @typedef {{streams: Recorded[], polls: Recorded[]}} Recording */

const BROWSERS = 200;
/** Length of a recording and of a measurement. A multiple of the intervals at which the pages poll. */
const PERIOD_MS = 10_000;
/** The unit of times in `/proc`. */
const TICK_MS = 10;

/** @type {(page: import("playwright-core").Page, path: string) => Promise<Recording>} */
async function record(page, path) {
  const { requests, close } = await openBehindProxy(page, path);
  // The last requests of the page's start.
  await sleep(1000);
  const begun = performance.now();
  await sleep(PERIOD_MS);
  const streams = requests.filter((it) => it.at < begun && it.isOpen);
  const polls = requests.filter((it) => it.at >= begun && it.at < begun + PERIOD_MS);
  await close();
  return { streams, polls };
}

/**
 * Connects like a browser. Its polls keep their distances, and are shifted by `offset` within the period.
 * @param {Recording} recording
 * @param {number} offset
 */
async function connect({ streams, polls }, offset) {
  const pool = new Agent({ keepAlive: true });
  /** @param {Recorded} recorded */
  const send = async ({ path, headers }) => {
    const [answer] = /** @type {[IncomingMessage]} */ (
      await once(get(agent + path, { headers, agent: pool }), "response")
    );
    assert.equal(answer.statusCode, 200, path);
    return answer.resume();
  };
  const open = await Promise.all(streams.map(send));
  return {
    poll: () =>
      Promise.all(
        polls.map((it) =>
          sleep((it.at + offset) % PERIOD_MS, it)
            .then(send)
            .then(finished),
        ),
      ),
    close: () => {
      assert(
        open.every((it) => !it.closed),
        "the server has ended a stream",
      );
      pool.destroy();
    },
  };
}

/** User and system time of the server, in milliseconds. */
function cpuTime() {
  const fields = readFileSync(`/proc/${env("ORCH_PID")}/stat`, "utf8")
    .replace(/^.*\) /s, "")
    .split(" ");
  return (Number(fields[11]) + Number(fields[12])) * TICK_MS;
}

/** @param {() => Promise<unknown>} [work] */
async function cpuShare(work) {
  const [used, begun] = [cpuTime(), performance.now()];
  await Promise.all([sleep(PERIOD_MS), work?.()]);
  return `${((100 * (cpuTime() - used)) / (performance.now() - begun)).toFixed(1)} % of a core`;
}

browse("idle browsers", async (page) => {
  const [overview, jobs] = await Promise.all([record(page, "topology"), record(page, "jobs")]);
  for (const [name, { streams, polls }] of Object.entries({ overview, jobs })) {
    figure(
      `open streams / requests a minute of an idle page: ${name}`,
      `${streams.length} / ${(polls.length * 60_000) / PERIOD_MS}`,
    );
  }
  figure("CPU of the server without browsers", await cpuShare());
  const browsers = [];
  for (let number = 0; number < BROWSERS; number++)
    browsers.push(await connect(number % 2 ? jobs : overview, (PERIOD_MS * number) / BROWSERS));
  const polls = browsers.map((it) => it.poll);
  figure(
    `CPU of the server with ${BROWSERS} idle browsers`,
    await cpuShare(() => Promise.all(polls.map((poll) => poll()))),
    "≤ 5 %",
  );
  for (const it of browsers) it.close();
});
