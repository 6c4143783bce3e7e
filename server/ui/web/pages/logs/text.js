// The text of a log line, with its colours and the matches of a search.
import { Anser } from "../../lib/ansi.js";

/* oxlint-disable no-control-regex */
const COLOUR_CODES = /\x1b\[[\d;]*m/g;
/** Other sequences and control characters move a cursor, which a log does not have. Tabs stay. */
const CONTROLS =
  /(\x1b\[[\d;]*m)|\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]|[\0-\x08\x0a-\x1f\x7f]/g;
/** In one line. A pattern such as `.` matches each character. */
const MAX_MARKS = 100;

/** @param {string} raw */
export const plainText = (raw) => raw.replace(CONTROLS, "$1").replace(COLOUR_CODES, "");

/**
 * `text`, which begins at `offset` of its line, with marks around `matches`.
 * @type {(text: string, offset: number, matches: [start: number, end: number][]) => import("preact").ComponentChildren}
 */
function marked(text, offset, matches) {
  const pieces = [];
  let done = 0;
  for (const [start, end] of matches) {
    const [from, to] = [Math.max(start - offset, 0), Math.min(end - offset, text.length)];
    if (from >= to) continue;
    pieces.push(text.slice(done, from), <mark>{text.slice(from, to)}</mark>);
    done = to;
  }
  return [...pieces, text.slice(done)];
}

/**
 * @param {{raw: string, text: string}} line
 * @param {RegExp | undefined} pattern With the flag `g`.
 */
export function styledText({ raw, text }, pattern) {
  /** @type {[number, number][]} */
  const matches = [];
  for (const { index, 0: found } of pattern ? text.matchAll(pattern) : []) {
    if (found && matches.push([index, index + found.length]) === MAX_MARKS) break;
  }
  if (raw === text) return marked(text, 0, matches);
  let offset = 0;
  return Anser.ansiToJson(raw.replace(CONTROLS, "$1"), { remove_empty: true }).map(
    ({ content, fg, bg, decorations }) => {
      const style = { "--ink": fg && `rgb(${fg})`, "--paper": bg && `rgb(${bg})` };
      const kinds = [fg && "ink", bg && "paper", ...decorations].filter(Boolean).map((kind) => `log-${kind}`);
      offset += content.length;
      return (
        <span class={kinds.join(" ")} style={style}>
          {marked(content, offset - content.length, matches)}
        </span>
      );
    },
  );
}
