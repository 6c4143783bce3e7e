// Notes that say what has become of a change.
import { note } from "./dialog.js";

/** @typedef {{text: string, isSettled: boolean}} Outcome `isSettled` is false while the change is under way. */

const WAIT_MS = 5000;
const EVERY_MS = 400;

/**
 * Reads the state until the change has settled, but at most for five seconds, and notes what is so then.
 * @param {() => Promise<Outcome>} read
 */
export function noteOutcome(read) {
  const deadline = Date.now() + WAIT_MS;
  const look = async () => {
    const { text, isSettled } = await read();
    if (isSettled || Date.now() > deadline) return note(text);
    setTimeout(lookOrFail, EVERY_MS);
  };
  const lookOrFail = () =>
    void look().catch((error) => note(`The change was accepted, but its result cannot be read: ${error.message}`));
  lookOrFail();
}
