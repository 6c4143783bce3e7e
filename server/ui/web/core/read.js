// Data that stays current: read once, and again after each change that concerns it.
import { signal, useLayoutEffect, useState } from "../lib/core.js";
import { ApiError, apiUrl, needsServer, request } from "./api.js";
import { Staleness } from "./contact.js";
import { listeners, token } from "./session.js";

/** @import {Answer, Event, Route} from "./api_types.js" */
/** @import {Params} from "./address.js" */

/**
 * @template T
 * @typedef {object} Read
 * @property {T | undefined} data The last answer. It is kept during an outage, and cleared by status 403 or 404.
 * @property {Headers | undefined} headers
 * @property {ApiError | undefined} error
 * @property {() => void} reload
 */

/**
 * @typedef {object} ReadOptions
 * @property {Params} [params]
 * @property {string[]} [watch] Topics of the event stream, as `Job` or `Allocation:KEY`; a key is an object's ID or its job's.
 * @property {number} [every] Milliseconds between reads, for data without events.
 * @property {boolean} [keep] Whether the last answer stays until one with new parameters arrives.
 */

/** Whether the agent knew a leader when it last answered. */
export const hasLeader = signal(true);
/** Whether the agent is a client that has no server, and answers only about its own node. */
export const isCutOff = signal(false);

const RETRY_MS = 5000;
const CACHED_ANSWERS = 40;
/** @type {Map<string, {data: unknown, headers: Headers}>} Shown at once when a page is opened again. */
const cache = new Map();
token.subscribe(() => cache.clear());

/** @type {(watched: string, change: Event) => boolean} */
function matches(watched, change) {
  if (watched === change.Topic) return true;
  const key = watched.startsWith(`${change.Topic}:`) && watched.slice(change.Topic.length + 1);
  return key !== false && (change.Key === "*" || change.Key === key || !!change.FilterKeys?.includes(key));
}

/**
 * Reads a route below `/v1`; nothing while `route` is `null`.
 * @template {Route} R
 * @param {R | null} route
 * @param {ReadOptions} [options]
 * @returns {Read<Answer<R>>}
 */
export function useRead(route, { params = {}, watch = [], every, keep = false } = {}) {
  const url = route === null ? "" : apiUrl(route, params);
  const secret = token.value;
  const [state, setState] = useState(/** @type {Partial<Read<Answer<R>>> & {url?: string, secret?: string}} */ ({}));

  // Unlike `useEffect`, this sends the request before the browser lays out and paints the page.
  useLayoutEffect(() => {
    if (route === null) return;
    const ended = new AbortController();
    let [isReading, isOutdated, isRefused] = [false, false, false];
    /** @type {string | undefined} */
    let lastContent;
    /** When the last answer arrived; 0 without one. */
    let loadedAt = 0;
    let retry = 0;
    const staleness = new Staleness();
    const reload = async () => {
      isOutdated = true;
      if (isReading || document.hidden) return;
      isReading = true;
      while (isOutdated && !ended.signal.aborted) {
        isOutdated = false;
        const sentAt = Date.now();
        const { content, ...answer } = await read(route, params, ended.signal);
        if (ended.signal.aborted) return;
        const outage = answer.error && (answer.error.status === 0 || answer.error.status >= 500) && answer.error;
        if (!outage) loadedAt = answer.error ? 0 : Date.now();
        // Data with events was current until an event, or a gap, asked for this read.
        if (outage && loadedAt) staleness.begin(every ? loadedAt : sentAt, outage);
        else staleness.end();
        clearTimeout(retry);
        const isPolledSoon = !!every && every <= RETRY_MS;
        if (outage && !isPolledSoon && (loadedAt || outage.status === 0)) retry = window.setTimeout(reload, RETRY_MS);
        // An equal answer is not rendered again, unless it is polled: charts add a point for each.
        if (content && content === lastContent && !every) continue;
        lastContent = content;
        isRefused = answer.error?.status === 403;
        cache.delete(url);
        if (answer.headers) cache.set(url, { data: answer.data, headers: answer.headers });
        if (cache.size > CACHED_ANSWERS) cache.delete(cache.keys().next().value ?? "");
        setState((last) => ({
          ...(outage && last.url === url && last.secret === secret ? last : {}),
          ...answer,
          url,
          secret,
          reload,
        }));
      }
      isReading = false;
    };
    /** @param {Event[] | null} changes */
    const listener = (changes) => {
      // The stream is refused too, and reports a gap at each attempt.
      if (isRefused && !changes) return;
      if (!changes || changes.some((change) => watch.some((watched) => matches(watched, change)))) void reload();
    };
    listeners.add(listener);
    // A refused read is not polled, because each attempt is a line in the audit log.
    const timer = every && setInterval(() => isRefused || reload(), every);
    void reload();
    return () => {
      ended.abort();
      listeners.delete(listener);
      clearInterval(timer);
      clearTimeout(retry);
      staleness.end();
    };
  }, [url, secret, watch.join("\n"), every]);

  const isCurrent = state.secret === secret && (state.url === url || (keep && !cache.has(url)));
  const shown = /** @type {Partial<Read<Answer<R>>>} */ (isCurrent ? state : (cache.get(url) ?? {}));
  return { data: shown.data, headers: shown.headers, error: shown.error, reload: () => state.reload?.() };
}

/**
 * @template {Route} R
 * @param {R} route
 * @param {Params} params
 * @param {AbortSignal} ended
 * @returns {Promise<{data?: Answer<R>, headers?: Headers, content?: string, error?: ApiError}>}
 *   `content` joins the body and the paging headers, to detect an unchanged answer.
 */
async function read(route, params, ended) {
  try {
    // A stale read comes from the state that sent the event, and works without a leader.
    const response = await request(route, { params: { stale: true, ...params }, signal: ended });
    const [text, { headers }] = [(await response.text()) || "null", response];
    const leader = headers.get("X-Nomad-KnownLeader");
    if (leader) [hasLeader.value, isCutOff.value] = [leader === "true", headers.has("X-Orch-Cut-Off")];
    return {
      data: JSON.parse(text),
      headers,
      content: [headers.get("X-Nomad-NextToken"), headers.get("X-Orch-Total"), text].join(),
    };
  } catch (error) {
    if (error instanceof ApiError && needsServer(error)) isCutOff.value = true;
    return { error: error instanceof ApiError ? error : new ApiError(0, "The answer of the agent broke off") };
  }
}
