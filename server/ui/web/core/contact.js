// Whether the agent answers, and how old the data on the page is if it does not.
import { signal } from "../lib/core.js";

/** When the agent last answered a request. */
export const answeredAt = signal(Date.now());

/** Whether a request has got no answer, and no other has got one since it was sent. */
export const isSilent = signal(false);

/** The reads that fail, while their last answer is still shown. `since` is when that was last known to be current. */
export const staleReads = signal(/** @type {{since: number, error: Error}[]} */ ([]));

export function recordAnswer() {
  answeredAt.value = Date.now();
  isSilent.value = false;
}

/** @param {number} sentAt */
export function recordSilence(sentAt) {
  if (answeredAt.value <= sentAt) isSilent.value = true;
}

/** The entry of one read in `staleReads`. */
export class Staleness {
  /** @type {{since: number, error: Error} | undefined} */
  #entry;

  /** @type {(since: number, error: Error) => void} Further failures keep the time of the first. */
  begin(since, error) {
    if (this.#entry) return;
    this.#entry = { since, error };
    staleReads.value = [...staleReads.peek(), this.#entry];
  }

  end() {
    if (!this.#entry) return;
    staleReads.value = staleReads.peek().filter((it) => it !== this.#entry);
    this.#entry = undefined;
  }
}
