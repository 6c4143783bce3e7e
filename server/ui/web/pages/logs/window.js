// The scrolling part of a log. Only the visible lines are in the page.
import { allocationLink } from "../../core/address.js";
import { short } from "../../core/format.js";
import { useLayoutEffect, useMemo, useRef, useState } from "../../lib/core.js";
import { styledText } from "./text.js";

/** @import {Line} from "./feed.js" */

/** Height of a row of text, as in `logs.css`. */
const ROW = 20;
/** Pixels that are drawn above and below the visible ones. */
const MARGIN = 400;

/**
 * The first index below `length` for which `isReached` holds; else `length`.
 * @type {(length: number, isReached: (index: number) => boolean) => number}
 */
function bisect(length, isReached) {
  let [low, high] = [0, length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isReached(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/**
 * The top of each line, and the height of all. Tabs and wide characters make this an estimate, which only the scroll bar shows.
 * @type {(lines: Line[], columns: number) => Float64Array}
 */
function topsOf(lines, columns) {
  const tops = new Float64Array(lines.length + 1);
  lines.forEach((line, index) => (tops[index + 1] = tops[index] + ROW * (Math.ceil(line.text.length / columns) || 1)));
  return tops;
}

/** @type {(value: number, digits?: number) => string} */
const padded = (value, digits = 2) => String(value).padStart(digits, "0");

/** @param {{line: Line, instance?: string, pattern?: RegExp}} props */
function Row({ line, instance, pattern }) {
  return useMemo(() => {
    const at = new Date(line.time / 1000);
    const day = `${padded(at.getMonth() + 1)}-${padded(at.getDate())} `;
    const clock = [at.getHours(), at.getMinutes(), at.getSeconds()].map((part) => padded(part)).join(":");
    const hue = { "--ink": `oklch(0.6 0.12 ${parseInt(line.alloc.slice(0, 4), 16) % 360})` };
    return (
      <div class={`log-line ${line.stream}`}>
        <span class="log-time" title={line.time ? at.toISOString() : "The time was not recorded"}>
          {line.time > 0 && (
            <>
              <span class="log-day">{day}</span>
              {clock}
              <span class="log-millis">.{padded(at.getMilliseconds(), 3)}</span>
            </>
          )}
        </span>
        <a
          class="log-alloc log-ink"
          style={hue}
          tabindex={-1}
          href={allocationLink(line.alloc)}
          title={short(line.alloc)}
        >
          {instance ?? short(line.alloc)}
        </a>
        <span class="log-task" title={line.task}>
          {line.task}
        </span>
        <span class="log-stream" title={line.stream}>
          {line.stream.slice(3)}
        </span>
        <span class="log-text">{styledText(line, pattern)}</span>
      </div>
    );
  }, [line, instance, pattern]);
}

/**
 * @param {object} props
 * @param {Line[]} props.lines
 * @param {Map<string, string>} props.instances The names of the allocations that the servers know, by ID.
 * @param {RegExp} [props.pattern] Its matches are marked.
 * @param {boolean} props.wraps
 * @param {boolean} props.follows Whether the last line stays in sight.
 * @param {(isAtEnd: boolean) => void} props.onMove The user has scrolled up, or down to the end.
 */
export function LogWindow({ lines, instances, pattern, wraps, follows, onMove }) {
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [columns, setColumns] = useState(100);
  const [height, setHeight] = useState(0);
  const [, redraw] = useState(0);
  const tops = useMemo(() => topsOf(lines, wraps ? columns : Infinity), [lines, wraps, columns]);
  const end = tops[lines.length];
  /** @param {number} top */
  const lineAt = (top) => bisect(lines.length, (index) => tops[index + 1] > top);

  // `id` is the line at the top. It stays there when the search or the width changes, so a match can be read in its context.
  const position = useRef({ top: 0, id: 0, tops }).current;
  const isRelaid = position.tops !== tops;
  const anchored = isRelaid ? tops[bisect(lines.length, (index) => lines[index].id >= position.id)] : position.top;
  const top = Math.max(Math.min(follows ? end : anchored, end - height), 0);
  const [first, last] = [lineAt(top - MARGIN), lineAt(top + height + MARGIN)];

  /** @param {HTMLElement} box */
  const remember = (box) =>
    Object.assign(position, { top: box.scrollTop, id: lines[lineAt(box.scrollTop)]?.id ?? 0, tops });
  useLayoutEffect(() => {
    const box = /** @type {HTMLElement} */ (element.current);
    if (follows) box.scrollTop = box.scrollHeight;
    else if (isRelaid) box.scrollTop = top;
    if (follows || isRelaid) remember(box);
  }, [tops, follows, height]);
  useLayoutEffect(() => {
    const box = /** @type {HTMLElement} */ (element.current);
    const [text, character] = [...box.querySelectorAll(".log-ruler .log-text, .log-ruler i")];
    const sizes = new ResizeObserver(() => {
      setHeight(box.clientHeight);
      setColumns(
        Math.max(Math.floor(text.getBoundingClientRect().width / character.getBoundingClientRect().width), 10),
      );
    });
    for (const measured of [box, text]) sizes.observe(measured);
    return () => sizes.disconnect();
  }, []);

  /** @param {{currentTarget: HTMLElement}} event */
  const onScroll = ({ currentTarget: box }) => {
    const [moved, isAtEnd] = [box.scrollTop - position.top, box.scrollHeight - box.scrollTop - box.clientHeight < 2];
    if (!moved) return;
    remember(box);
    // A window that grows moves its content up, but stays at the end.
    if (isAtEnd ? moved > 0 : moved < 0) onMove(isAtEnd);
    redraw(box.scrollTop);
  };
  return (
    <div
      class={`log-window mono ${wraps ? "wraps" : ""}`}
      ref={element}
      onScroll={onScroll}
      tabindex={0}
      role="log"
      aria-live="off"
      aria-label="Lines"
    >
      <div class="log-line log-ruler" aria-hidden="true">
        <span class="log-time" />
        <span class="log-alloc" />
        <span class="log-task" />
        <span class="log-stream" />
        <span class="log-text">
          <i />
        </span>
      </div>
      <div style={{ paddingTop: `${tops[first]}px`, minHeight: `${end}px` }}>
        {lines.slice(first, last + 1).map((line) => (
          <Row key={line.id} line={line} instance={instances.get(line.alloc)} pattern={pattern} />
        ))}
      </div>
    </div>
  );
}
