// Connects a terminal with a command in a task.
import { apiUrl, path, request } from "../../core/api.js";
import { token } from "../../core/session.js";

/** @import {Terminal} from "../../lib/terminal.js" */
/**
 * @typedef {{stdout?: {data?: string}, stderr?: {data?: string}, exited?: boolean, result?: {exit_code?: number}}} Message
 *   A message of the websocket, which OpenAPI does not describe.
 * @typedef {{signal: AbortSignal, onOutput?: () => void}} Watcher
 * @typedef {object} Ending
 * @property {number} [exitCode]
 * @property {Error} [error]
 * @property {boolean} [isMissing] Whether the task may lack this command, so that the next shell should be tried.
 */

/** Bytes of input in one message. */
const PIECE = 16 * 1024;
/** A websocket cannot slow its sender down, so output is dropped while the terminal's backlog has this many bytes. */
const MAX_BACKLOG = 8 * 2 ** 20;
/** Exit codes of a container runtime that cannot start the command. */
const CANNOT_START = [126, 127];

/** @param {string} line Words, which quotes keep together. */
export const splitWords = (line) =>
  (line.match(/("[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));

/**
 * A browser does not tell why a websocket was refused. The same request without the upgrade does, and starts nothing.
 * @type {(route: import("../../core/api_types.js").Route, params: import("../../core/address.js").Params) => Promise<Error>}
 */
async function refusal(route, params) {
  const error = await request(route, { params }).then(
    () => null,
    (error) => error,
  );
  if (error && error.code !== "needs_upgrade") return error;
  return new Error(
    "The websocket was refused. A proxy in front of the agent must pass on the headers Upgrade and Host.",
  );
}

/** @type {(terminal: Terminal, options: {alloc: string, task: string, command: string} & Watcher) => Promise<Ending>} */
export const runCommand = (terminal, { alloc, task, command, ...watcher }) =>
  runSocket(terminal, {
    route: path("/client/allocation/{alloc_id}/exec", alloc),
    params: { task, command: JSON.stringify(splitWords(command)) },
    ...watcher,
  });

/**
 * Runs the command of a websocket route until it ends, or until `signal` ends it.
 * @param {Terminal} terminal
 * @param {{route: import("../../core/api_types.js").Route, params: import("../../core/address.js").Params} & Watcher} options
 * @returns {Promise<Ending>}
 */
export function runSocket(terminal, { route, params: given, signal, onOutput }) {
  const params = { ...given, tty: true };
  // The only way for a browser to put a token into the request.
  const protocols = token.peek() ? ["orch", `orch.token.${token.peek()}`] : [];
  const socket = new WebSocket(location.origin.replace("http", "ws") + apiUrl(route, params), protocols);
  let [hasOpened, hasInput, backlog] = [false, false, 0];
  /** @type {number | undefined} */
  let exitCode;
  /** @param {object} message */
  const send = (message) => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(message));
  const sendSize = () => send({ tty_size: { height: terminal.rows, width: terminal.cols } });
  /** @param {string} binary A character for each byte. */
  const sendInput = (binary) => {
    hasInput = true;
    for (let at = 0; at < binary.length; at += PIECE) send({ stdin: { data: btoa(binary.slice(at, at + PIECE)) } });
  };
  const listeners = [
    terminal.onResize(sendSize),
    terminal.onBinary(sendInput),
    terminal.onData((text) =>
      sendInput(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("")),
    ),
  ];
  signal.onabort = () => ((socket.onmessage = null), socket.close());
  socket.onopen = () => {
    hasOpened = true;
    sendSize();
  };
  socket.onmessage = ({ data }) => {
    /** @type {Message} */
    const { stdout, stderr, exited, result } = JSON.parse(data);
    if (exited) exitCode = result?.exit_code ?? 0;
    const output = atob((stdout ?? stderr)?.data ?? "");
    if (!output || backlog > MAX_BACKLOG) return;
    backlog += output.length;
    terminal.write(
      Uint8Array.from(output, (character) => character.charCodeAt(0)),
      () => (backlog -= output.length),
    );
    onOutput?.();
  };
  return new Promise((resolve) => {
    socket.onclose = async ({ reason }) => {
      for (const listener of listeners) listener.dispose();
      if (signal.aborted) resolve({});
      else if (!hasOpened) resolve({ error: await refusal(route, params) });
      else if (exitCode !== undefined) resolve({ exitCode, isMissing: !hasInput && CANNOT_START.includes(exitCode) });
      else resolve({ error: new Error(reason || "The connection was lost"), isMissing: !hasInput && !!reason });
    };
  });
}
