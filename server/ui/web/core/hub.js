// Holds the token and the event stream of each region for all tabs, because a browser opens only six connections to one host.
import { jsonLines } from "./lines.js";

/** @import {Event, Events} from "./api_types.js" */

/**
 * @typedef {{base?: string, token?: string, remember?: boolean, remembered?: string, visible?: boolean, region?: string, leaves?: boolean}} ToHub
 * `token` signs in or out, and the hub always confirms it. `remembered` is the token that a tab has kept while it was away.
 * @typedef {{token?: string, remember?: boolean, connected?: boolean, changes?: Event[], gap?: boolean}} FromHub After a gap, anything may have changed.
 */

/** The agent sends a heartbeat every 30 seconds. */
const SILENCE_MS = 45_000;
const MAX_PAUSE_MS = 10_000;

export class Hub {
  /** @type {Map<MessagePort, {isVisible: boolean, region: string}>} */
  #tabs = new Map();
  #base = "";
  #token = "";
  /** Whether a tab has signed in or out. That is newer than any token that another tab remembers. */
  #isTokenSet = false;
  /** @type {Set<string>} Regions whose stream cannot be opened. */
  #lost = new Set();
  /** @type {Map<string, AbortController>} The stream of each region that a visible tab shows. */
  #following = new Map();

  /** @param {MessagePort} tab */
  add(tab) {
    tab.onmessage = (/** @type {MessageEvent<ToHub>} */ { data }) => {
      const last = this.#tabs.get(tab);
      const region = data.region ?? last?.region ?? "";
      this.#base = data.base ?? this.#base;
      if (data.leaves) this.#tabs.delete(tab);
      else this.#tabs.set(tab, { isVisible: data.visible ?? last?.isVisible ?? false, region });
      const token = this.#isTokenSet ? data.token : (data.token ?? data.remembered);
      if (token !== undefined) this.#isTokenSet = true;
      if (token !== undefined && token !== this.#token) {
        this.#token = token;
        for (const other of this.#tabs.keys()) other.postMessage({ token: this.#token, remember: data.remember });
        this.#followOnly([]);
      } else if (!last || data.token !== undefined) {
        tab.postMessage({ token: this.#token });
      }
      tab.postMessage({ connected: !this.#lost.has(region) });
      this.#followOnly([...this.#tabs.values()].filter((it) => it.isVisible).map((it) => it.region));
    };
  }

  /** @param {string[]} regions */
  #followOnly(regions) {
    for (const [region, stream] of this.#following) {
      if (regions.includes(region)) continue;
      stream.abort();
      this.#following.delete(region);
    }
    for (const region of regions) {
      if (this.#following.has(region)) continue;
      const stream = new AbortController();
      this.#following.set(region, stream);
      void this.#follow(region, stream.signal);
    }
  }

  /**
   * @param {string} region
   * @param {FromHub} message
   */
  #broadcast(region, message) {
    if (message.connected !== undefined) this.#lost[message.connected ? "delete" : "add"](region);
    for (const [tab, it] of this.#tabs) if (it.isVisible && it.region === region) tab.postMessage(message);
  }

  /**
   * @param {string} region
   * @param {AbortSignal} stopped
   */
  async #follow(region, stopped) {
    for (let failures = 0; !stopped.aborted; failures++) {
      try {
        await this.#read(region, stopped, () => (failures = 0));
      } catch {
        // A proxy may cut a stream at any time. Only a failure to reconnect is reported.
        if (!stopped.aborted && failures > 0) this.#broadcast(region, { connected: false });
      }
      await new Promise((done) =>
        setTimeout(done, Math.min(250 * 2 ** failures, MAX_PAUSE_MS) * (0.5 + Math.random() / 2)),
      );
    }
  }

  /**
   * @param {string} region
   * @param {AbortSignal} stopped
   * @param {() => void} onOpen
   */
  async #read(region, stopped, onOpen) {
    const attempt = new AbortController();
    const abort = () => attempt.abort();
    stopped.addEventListener("abort", abort, { signal: attempt.signal });
    let watchdog = setTimeout(abort, SILENCE_MS);
    try {
      const headers = new Headers(this.#token ? { "X-Nomad-Token": this.#token } : {});
      const url = `${this.#base}/v1/event/stream?namespace=*&payload=false&every=1s${region && `&region=${encodeURIComponent(region)}`}`;
      const response = await fetch(url, { headers, signal: attempt.signal });
      // Without the right to events, or without a leader, pages read again after each attempt instead.
      this.#broadcast(region, { connected: response.status <= 500, gap: true });
      // There is no token. A token starts a new stream at once, and each further attempt is a line in the audit log.
      if (response.status === 403 && !this.#token) await new Promise((done) => setTimeout(done, SILENCE_MS));
      if (!response.ok) return;
      onOpen();
      for await (const lines of jsonLines(response)) {
        clearTimeout(watchdog);
        watchdog = setTimeout(abort, SILENCE_MS);
        const changes = lines.flatMap((/** @type {Events} */ line) => line.Events ?? []);
        if (changes.length) this.#broadcast(region, { changes });
      }
    } finally {
      clearTimeout(watchdog);
      abort();
    }
  }
}
