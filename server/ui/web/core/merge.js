// The rules of editing: which values a save writes, and which bytes an edit of a text keeps.

/** @typedef {Map<string, string>} Values The fields of an object, each under a key of its own. */

/** @type {(one: Values, other: Values) => string[]} The keys whose values differ, or that only one of the two has. */
export const changedKeys = (one, other) =>
  [...new Set([...one.keys(), ...other.keys()])].filter((key) => one.get(key) !== other.get(key));

/** @type {(values: Values, key: string, value: string | undefined) => Values} A copy; `undefined` removes the key. */
export function withValue(values, key, value) {
  const copy = new Map(values);
  if (value === undefined) copy.delete(key);
  else copy.set(key, value);
  return copy;
}

/**
 * Applies the user's changes, from `base` to `mine`, to the stored values.
 * `conflicts` are the keys that have been changed to something else meanwhile.
 * @type {(base: Values, mine: Values, stored: Values) => {merged: Values, conflicts: string[]}}
 */
export function merge(base, mine, stored) {
  let merged = stored;
  const conflicts = [];
  for (const key of changedKeys(base, mine)) {
    if (stored.get(key) !== base.get(key) && stored.get(key) !== mine.get(key)) conflicts.push(key);
    merged = withValue(merged, key, mine.get(key));
  }
  return { merged, conflicts };
}

/** @param {string} text The same as a text control holds it: each line end is `\n`. */
export const asShown = (text) => text.replace(/\r\n?/g, "\n");

/**
 * `text` after an edit in a text control. Lines that were not touched keep their ends.
 * @param {string} text
 * @param {string} typed The content of the control.
 */
export function withEdit(text, typed) {
  if (!text.includes("\r")) return typed;
  // One element for each UTF-16 unit that the control has shown.
  /** @type {string[]} */
  const units = text.match(/\r\n|[^]/g) ?? [];
  const shown = (/** @type {number} */ index) => asShown(units[index]);
  const shorter = Math.min(units.length, typed.length);
  let start = 0;
  while (start < shorter && shown(start) === typed[start]) start++;
  let end = 0;
  while (end < shorter - start && shown(units.length - 1 - end) === typed[typed.length - 1 - end]) end++;
  const lineEnd = units.includes("\r\n") && !units.includes("\n") ? "\r\n" : "\n";
  const inserted = typed.slice(start, typed.length - end).replaceAll("\n", lineEnd);
  return units.slice(0, start).join("") + inserted + units.slice(units.length - end).join("");
}
