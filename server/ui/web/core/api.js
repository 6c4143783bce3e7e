// Requests to the agent.
import { queryOf, region, settings } from "./address.js";
import { recordAnswer, recordSilence } from "./contact.js";
import { token } from "./session.js";

/** @import {Params} from "./address.js" */
/** @import {Answer, Body, FilledPath, JsonResponse, Method, Pattern, Route} from "./api_types.js" */

export class ApiError extends Error {
  /**
   * @param {number} status 0 if the agent did not answer.
   * @param {string} message
   * @param {string} [code] From the header `X-Orch-Error`.
   */
  constructor(status, message, code = "") {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/** @param {unknown} error */
export const codeOf = (error) => (error instanceof ApiError ? error.code : "");

/** @param {unknown} error Whether a client agent failed the request because it has no server. */
export const needsServer = (error) => ["no_server", "needs_local_token"].includes(codeOf(error));

/**
 * Fills in the parameter of a path below `/v1`: `path("/job/{job_id}", id)`.
 * Several parts are joined by slashes, and each is encoded.
 * @template {Pattern} P
 * @param {P} pattern
 * @param {string[]} parts
 */
export const path = (pattern, ...parts) =>
  /** @type {FilledPath<P>} */ (pattern.replace(/\{\w+\}/, parts.map(encodeURIComponent).join("/")));

/**
 * `text` as a string in a filter expression.
 * @param {string} text
 */
export const quote = (text) => JSON.stringify(text);

/** @type {(route: string, params?: Params) => string} */
export const apiUrl = (route, params = {}) =>
  `${settings.base}/v1${route}${queryOf({ region: region.value, ...params })}`;

/** Time until the agent must begin its response. A write may wait for an election, a node or a git server. */
const DEADLINES_MS = { GET: 15_000, PUT: 60_000, DELETE: 60_000 };

/** @type {Map<string, string>} The `Idempotency-Key` of each write without an answer. Its repetition has the same. */
const unanswered = new Map();

export const randomKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/** Makes each further write a new one, also if it equals one that has got no answer. */
export const forgetUnanswered = () => unanswered.clear();

/**
 * @typedef {object} RequestOptions
 * @property {Params} [params]
 * @property {AbortSignal} [signal]
 * @property {string} [secret] In place of the present token.
 * @property {number} [deadlineMs]
 * @property {boolean} [isQuery] For a `PUT` that changes nothing.
 */

/**
 * Sends a request to a route below `/v1`. Throws an `ApiError` unless it succeeds.
 * @template {Route<M>} R
 * @template {Method} [M="GET"]
 * @param {R} route
 * @param {RequestOptions & {method?: M, body?: Body<R>}} [options]
 * @returns {Promise<JsonResponse<Answer<R, M>>>}
 */
export async function request(route, { method, params, body, signal, secret = token.peek(), ...options } = {}) {
  const url = apiUrl(route, params);
  const headers = new Headers(secret ? { "X-Nomad-Token": secret } : {});
  const text = body === undefined ? null : JSON.stringify(body);
  const write = method && method !== "GET" && !options.isQuery ? `${method} ${url} ${text}` : "";
  if (write) {
    const key = unanswered.get(write) ?? randomKey();
    unanswered.set(write, key);
    headers.set("Idempotency-Key", key);
  }
  const deadlineMs = options.deadlineMs ?? DEADLINES_MS[method ?? "GET"];
  const response = await fetchWithin(deadlineMs, url, { method, headers, body: text, signal, cache: "no-store" });
  if (!response) {
    const outcome = write
      ? ". It may have made the change. If you try again here, it is made once, unless the agent has restarted"
      : "";
    throw new ApiError(0, `The agent does not answer${outcome}`);
  }
  // A proxy answers with such a status if it has lost the agent's response.
  if (response.status < 500) unanswered.delete(write);
  if (response.ok) return response;
  const message = (await response.text()).trim() || `Status ${response.status}`;
  throw new ApiError(response.status, message, response.headers.get("X-Orch-Error") ?? "");
}

/**
 * `null` if no response begins in time. The body has no deadline, because it may be a stream.
 * @type {(deadlineMs: number, url: string, init: RequestInit) => Promise<Response | null>}
 */
async function fetchWithin(deadlineMs, url, init) {
  const sentAt = Date.now();
  const late = new AbortController();
  const timer = setTimeout(() => late.abort(), deadlineMs);
  try {
    const signal = AbortSignal.any(init.signal ? [init.signal, late.signal] : [late.signal]);
    const response = await fetch(url, { ...init, signal });
    recordAnswer();
    return response;
  } catch (error) {
    if (init.signal?.aborted) throw error;
    recordSilence(sentAt);
    return null;
  } finally {
    clearTimeout(timer);
  }
}

/**
 * @template T
 * @param {JsonResponse<T>} response
 * @returns {Promise<T>} `null` for an empty body.
 */
export const json = async (response) => JSON.parse((await response.text()) || "null");

/**
 * @template {Route} R
 * @param {R} route
 * @param {Params} [params]
 */
export const get = (route, params) => request(route, { params }).then(json);

/**
 * @template {Route<"PUT">} R
 * @param {R} route
 * @param {Body<R>} [body]
 * @param {Params} [params]
 */
export const put = (route, body, params) => request(route, { method: "PUT", body, params }).then(json);

/**
 * A `PUT` that changes nothing, such as a plan.
 * @template {Route<"PUT">} R
 * @param {R} route
 * @param {Body<R>} [body]
 * @param {Params} [params]
 */
export const query = (route, body, params) => request(route, { method: "PUT", body, params, isQuery: true }).then(json);

/**
 * @template {Route<"DELETE">} R
 * @param {R} route
 * @param {Params} [params]
 */
export const remove = (route, params) => request(route, { method: "DELETE", params }).then(json);
