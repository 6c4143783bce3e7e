// Requests to the agent.
import { queryOf, region, settings } from "./address.js";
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

/**
 * Sends a request to a route below `/v1`. Throws an `ApiError` unless it succeeds.
 * @template {Route<M>} R
 * @template {Method} [M="GET"]
 * @param {R} route
 * @param {{method?: M, params?: Params, body?: Body<R>, signal?: AbortSignal, secret?: string}} [options]
 * @returns {Promise<JsonResponse<Answer<R, M>>>}
 */
export async function request(route, { method, params, body, signal, secret = token.peek() } = {}) {
  const headers = new Headers(secret ? { "X-Nomad-Token": secret } : {});
  const text = body === undefined ? null : JSON.stringify(body);
  const response = await fetch(apiUrl(route, params), { method, headers, body: text, signal, cache: "no-store" }).catch(
    (error) => {
      throw signal?.aborted ? error : new ApiError(0, "The agent does not answer");
    },
  );
  if (response.ok) return response;
  const message = (await response.text()).trim() || `Status ${response.status}`;
  throw new ApiError(response.status, message, response.headers.get("X-Orch-Error") ?? "");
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
 * @template {Route<"DELETE">} R
 * @param {R} route
 * @param {Params} [params]
 */
export const remove = (route, params) => request(route, { method: "DELETE", params }).then(json);
