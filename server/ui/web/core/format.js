// Numbers and times as text.

/** @param {number} value Not through `Intl`, whose first use loads locale data and delays the first page. */
export const number = (value) => String(Math.round(value * 10) / 10).replace(/\B(?=(\d{3})+\b)/g, ",");

/** @type {Intl.Collator | undefined} Made once: `localeCompare` with options builds one at each call. */
let collator;

/** @type {(a: string, b: string) => number} Sorts `web-2` before `web-10`. */
export const compareNames = (a, b) => (collator ??= new Intl.Collator("en", { numeric: true })).compare(a, b);

/** @type {(amount: number, noun: string, plural?: string) => string} */
export const count = (amount, noun, plural = `${noun}s`) => `${number(amount)} ${amount === 1 ? noun : plural}`;

/** @param {number} amount */
export function bytes(amount) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(amount, 1)) / 10), units.length - 1);
  return `${number(amount / 1024 ** power)} ${units[power]}`;
}

/** @param {number} amount */
export const mebibytes = (amount) => bytes(amount * 1024 * 1024);

/** @param {number} amount */
export const megahertz = (amount) =>
  amount < 1000 ? `${number(Math.round(amount))} MHz` : `${number(amount / 1000)} GHz`;

/**
 * Milliseconds since 1970, or 0 for no time.
 * @param {number | string | null | undefined} time Nanoseconds since 1970, or RFC 3339.
 */
export const millis = (time) => Math.max(typeof time === "string" ? Date.parse(time) || 0 : (time ?? 0) / 1e6, 0);

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.floor(Math.abs(ms) / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 2 * 86_400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** @param {string} id */
export const short = (id) => id.slice(0, 8);

/** @param {string} text A reason that may name a deployment. */
export const withShortIds = (text) => text.replace(/(?<=[dD]eployment \w{8})-[\w-]{27}/, "");

/** @param {number} value Requests per second. */
export const rate = (value) =>
  `${value < 1 ? +value.toPrecision(2) : number(value < 100 ? value : Math.round(value))}/s`;

/** @param {number} ms */
export const latency = (ms) => (ms < 1000 ? `${number(ms < 10 ? ms : Math.round(ms))} ms` : `${number(ms / 1000)} s`);

/** @type {(part: number, whole: number) => string} */
export const percentage = (part, whole) => `${number((100 * part) / (whole || 1))} %`;
