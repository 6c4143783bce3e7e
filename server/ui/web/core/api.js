// Requests to the agent.
import { queryOf, region, settings } from "./address.js";
import { token } from "./session.js";

/** @import {Params} from "./address.js" */

export class ApiError extends Error {
  /**
   * @param {number} status 0 if the agent did not answer.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @param {{message: string} | undefined} error Whether a client agent failed the request because it has no server. */
export const needsServer = (error) => !!error?.message.startsWith("this client has no connection to a server");

/**
 * A template tag for paths below `/v1` that encodes each value: path`/job/${id}`.
 * @param {TemplateStringsArray} texts
 * @param {string[]} values
 */
export const path = (texts, ...values) => String.raw({ raw: texts }, ...values.map(encodeURIComponent));

/**
 * `text` as a string in a filter expression.
 * @param {string} text
 */
export const quote = (text) => JSON.stringify(text);

/** @type {(route: string, params?: Params) => string} */
export const apiUrl = (route, params = {}) =>
  `${settings.base}/v1${route}${queryOf({ region: region.value, ...params })}`;

/**
 * Sends a request to a route below `/v1`. Throws an `ApiError` unless it succeeds.
 * @param {string} route
 * @param {{method?: string, params?: Params, body?: unknown, signal?: AbortSignal, secret?: string}} [options]
 */
export async function request(route, { method = "GET", params, body, signal, secret = token.peek() } = {}) {
  const headers = new Headers(secret ? { "X-Nomad-Token": secret } : {});
  const text = body === undefined ? null : JSON.stringify(body);
  const response = await fetch(apiUrl(route, params), { method, headers, body: text, signal, cache: "no-store" }).catch(
    (error) => {
      throw signal?.aborted ? error : new ApiError(0, "The agent does not answer");
    },
  );
  if (!response.ok) throw new ApiError(response.status, (await response.text()).trim() || `Status ${response.status}`);
  return response;
}

/**
 * @param {Response} response
 * @returns {Promise<any>} `null` for an empty body.
 */
export const json = async (response) => JSON.parse((await response.text()) || "null");

/** @type {(route: string, params?: Params) => Promise<any>} */
export const get = (route, params) => request(route, { params }).then(json);
/** @type {(route: string, body?: unknown, params?: Params) => Promise<any>} */
export const put = (route, body, params) => request(route, { method: "PUT", body, params }).then(json);
/** @type {(route: string, params?: Params) => Promise<any>} */
export const remove = (route, params) => request(route, { method: "DELETE", params }).then(json);
