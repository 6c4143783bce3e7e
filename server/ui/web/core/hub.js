// Holds the token and the event stream for all tabs, because a browser opens only six connections to one host.
import { jsonLines } from "./lines.js";

/**
 * @typedef {{Topic: string, Key: string, Namespace: string, FilterKeys: string[] | null}} Change
 * @typedef {{base?: string, token?: string, visible?: boolean, leaves?: boolean}} ToHub
 * @typedef {{token?: string, connected?: boolean, changes?: Change[], gap?: boolean}} FromHub After a gap, anything may have changed.
 */

/** The agent sends a heartbeat every 30 seconds. */
const SILENCE_MS = 45_000;
const MAX_PAUSE_MS = 10_000;

export class Hub {
  /** @type {Map<MessagePort, boolean>} Each tab, and whether it is visible. */
  #tabs = new Map();
  #base = "";
  #token = "";
  #isConnected = true;
  /** @type {AbortController | null} */
  #following = null;

  /** @param {MessagePort} tab */
  add(tab) {
    tab.onmessage = (/** @type {MessageEvent<ToHub>} */ { data }) => {
      const isNew = !this.#tabs.has(tab);
      this.#base = data.base ?? this.#base;
      if (data.leaves) this.#tabs.delete(tab);
      else this.#tabs.set(tab, data.visible ?? this.#tabs.get(tab) ?? false);
      if (data.token !== undefined && data.token !== this.#token) {
        this.#token = data.token;
        for (const other of this.#tabs.keys()) other.postMessage({ token: this.#token });
        this.#stop();
      } else if (isNew) {
        tab.postMessage({ token: this.#token });
      }
      tab.postMessage({ connected: this.#isConnected });
      if (![...this.#tabs.values()].includes(true)) this.#stop();
      else if (!this.#following) void this.#follow((this.#following = new AbortController()).signal);
    };
  }

  #stop() {
    this.#following?.abort();
    this.#following = null;
  }

  /** @param {FromHub} message */
  #tell(message) {
    this.#isConnected = message.connected ?? this.#isConnected;
    for (const [tab, isVisible] of this.#tabs) if (isVisible) tab.postMessage(message);
  }

  /** @param {AbortSignal} stopped */
  async #follow(stopped) {
    for (let failures = 0; !stopped.aborted; failures++) {
      try {
        await this.#read(stopped, () => (failures = 0));
      } catch {
        // A proxy may cut a stream at any time. Only a failure to open the next one is news.
        if (!stopped.aborted && failures > 0) this.#tell({ connected: false });
      }
      await new Promise((done) => setTimeout(done, Math.min(250 * 2 ** failures, MAX_PAUSE_MS) * (0.5 + Math.random() / 2)));
    }
  }

  /**
   * @param {AbortSignal} stopped
   * @param {() => void} onOpen
   */
  async #read(stopped, onOpen) {
    const attempt = new AbortController();
    const abort = () => attempt.abort();
    stopped.addEventListener("abort", abort, { signal: attempt.signal });
    let watchdog = setTimeout(abort, SILENCE_MS);
    try {
      const headers = new Headers(this.#token ? { "X-Nomad-Token": this.#token } : {});
      const url = `${this.#base}/v1/event/stream?namespace=*&payload=false&every=1s`;
      const response = await fetch(url, { headers, signal: attempt.signal });
      // Without the right to events, or without a leader, pages read again after each attempt instead.
      this.#tell({ connected: response.status <= 500, gap: true });
      if (!response.ok) return;
      onOpen();
      for await (const lines of jsonLines(response)) {
        clearTimeout(watchdog);
        watchdog = setTimeout(abort, SILENCE_MS);
        const changes = lines.flatMap((line) => line.Events ?? []);
        if (changes.length) this.#tell({ changes });
      }
    } finally {
      clearTimeout(watchdog);
      abort();
    }
  }
}
