// The controls above a log, and the search that they describe. All of it stands in the address.
import { param, setParams } from "../../core/address.js";
import { FilterLine } from "../../parts/list.js";
import { MAX_LINES } from "./feed.js";

/** @import {Line} from "./feed.js" */
/** @typedef {[value: string, text: string]} Option */

/** @type {Option[]} */
const RANGES = [
  ["", "Last 1,000 lines"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["all", "All kept lines"],
];

/** @param {string} name The parameter that holds the search text. `(?i)`, as `job logs -grep` takes it, is implied. */
const sourceOf = (name) =>
  param("regex") ? param(name).replace(/^\(\?i\)/, "") : param(name).replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/** The patterns of the search. Case is ignored. */
export const patternSources = () => [sourceOf("search"), sourceOf("hide")];

/**
 * @param {string[]} sources
 * @returns {{pattern?: RegExp, problem?: string, select: (lines: Line[]) => Line[]}}
 */
export function compileSearch(sources) {
  try {
    const [pattern, hidden] = sources.map((source) => (source ? new RegExp(source, "giu") : undefined));
    // Each line is tested once, although the log is drawn ten times a second.
    let [found, tested] = [/** @type {Line[]} */ ([]), -1];
    /** @param {Line} line */
    const isShown = ({ id, text }) =>
      id > tested && (!pattern || text.search(pattern) >= 0) && (!hidden || text.search(hidden) < 0);
    /** @param {Line[]} lines The lines of the last call; old lines may be dropped, and new lines appended. */
    const select = (lines) => {
      const oldest = lines[0]?.id ?? Infinity;
      found = found.filter((line) => line.id >= oldest && !line.isReplaced).concat(lines.filter(isShown));
      tested = lines.at(-1)?.id ?? tested;
      return found;
    };
    return { pattern, select };
  } catch (error) {
    return { problem: /** @type {Error} */ (error).message, select: (lines) => lines.slice() };
  }
}

/** @param {boolean} isValid With a range of time, the nodes search. Without one, the last lines are searched here. */
export function rangeParams(isValid) {
  const [since, source] = [param("since"), sourceOf("search")];
  return since
    ? { since: since === "all" ? "" : since, tail: MAX_LINES, grep: isValid && source && `(?i)${source}` }
    : {};
}

/** @param {{name: string, label: string, options: Option[]}} props A choice that is a parameter of the address. */
export function Choice({ name, label, options }) {
  const value = param(name);
  const all = options.some((option) => option[0] === value) ? options : [...options, [value, value]];
  return (
    <select aria-label={label} value={value} onChange={(event) => setParams({ [name]: event.currentTarget.value })}>
      {all.map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
}

export function SearchLine() {
  const isRegex = !!param("regex");
  return (
    <FilterLine label="Search the log">
      <input
        type="search"
        class="log-hide"
        aria-label="Hide lines with"
        placeholder="Hide lines with"
        value={param("hide")}
        onInput={(event) => setParams({ hide: event.currentTarget.value })}
      />
      <button type="button" class="button" aria-pressed={isRegex} onClick={() => setParams({ regex: !isRegex })}>
        Regex
      </button>
      <Choice name="since" label="Range" options={RANGES} />
    </FilterLine>
  );
}
