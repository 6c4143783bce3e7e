// A browser behind a proxy that records its traffic. Playwright sees no requests of a shared worker, which holds the event stream.
import { once } from "node:events";
import { Agent, createServer, request } from "node:http";
import { pipeline } from "node:stream";
import { agent } from "../harness.js";
import { browserOf, open } from "./shared.js";

/** @import {AddressInfo, Socket} from "node:net" */
/** @import {Page} from "playwright-core" */

/**
 * @typedef {object} Recorded
 * @property {string} path
 * @property {import("node:http").IncomingHttpHeaders} headers
 * @property {number} at On the clock of `performance.now()`.
 * @property {boolean} isOpen
 */

/**
 * Opens `path` in a new browser. `received` counts what the agent has sent to it: headers, and bodies as they are compressed.
 * @param {Page} first Only for its browser.
 * @param {string} path
 */
export async function openBehindProxy(first, path) {
  const { hostname, host } = new URL(agent);
  const pool = new Agent({ keepAlive: true });
  /** @type {Recorded[]} */
  const requests = [];
  /** @type {Set<Socket>} */
  const sockets = new Set();
  const server = createServer((incoming, outgoing) => {
    const recorded = {
      path: incoming.url ?? "",
      headers: { ...incoming.headers, host },
      at: performance.now(),
      isOpen: true,
    };
    requests.push(recorded);
    outgoing.on("close", () => (recorded.isOpen = false));
    const forwarded = request(
      agent + recorded.path,
      { method: incoming.method, headers: incoming.headers, agent: pool },
      (answer) => {
        pipeline(answer, outgoing.writeHead(answer.statusCode ?? 502, answer.rawHeaders), () => {});
      },
    );
    incoming.pipe(forwarded.on("socket", (socket) => sockets.add(socket)).on("error", () => outgoing.destroy()));
  });
  await once(server.listen(0, hostname).unref(), "listening");
  const origin = `http://${hostname}:${/** @type {AddressInfo} */ (server.address()).port}`;
  const page = await browserOf(first).newPage({ viewport: first.viewportSize() });
  await open(page, `${origin}/ui/${path}`);
  return {
    page,
    requests,
    received: () => [...sockets].reduce((sum, socket) => sum + socket.bytesRead, 0),
    close: async () => {
      await page.close();
      server.close();
      pool.destroy();
    },
  };
}
