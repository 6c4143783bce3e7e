// A chart of one figure over the time for which its page has been open, or over a history that the server keeps.
import { number } from "../core/format.js";
import { loadStyle } from "../core/parts.js";
import { uPlot } from "../lib/charts.js";
import { html, useEffect, useRef, useState } from "../lib/core.js";

await Promise.all(["lib/charts.css", "pages/charts.css"].map(loadStyle));

/** Bounds of the time axis, in seconds. */
const [MIN_SPAN, MAX_SPAN] = [60, 600];
/** Seconds without a point after which the line is interrupted, as when the tab was hidden. */
const GAP = 15;

/**
 * @typedef {object} ChartProps
 * @property {string} title
 * @property {number | undefined} value
 * @property {number} [limit] Drawn as a dashed line.
 * @property {string} [limitName] Such as "reserved".
 * @property {(value: number) => string} [format]
 * @property {[seconds: number, value: number | null][]} [history] Drawn in place of the collected points.
 * @property {boolean} [stepped] Whether a value holds until the next one.
 * @property {unknown} at A point is added whenever this changes.
 */

/** @type {(seconds: number) => string} */
const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString("en-GB");

/**
 * @param {HTMLElement} element
 * @param {{current: {limit: number, stepped?: boolean, format: (value: number) => string}}} props
 * @param {(index: number | null) => void} onPoint
 */
function createPlot(element, props, onPoint) {
  const style = getComputedStyle(element);
  const axis = { stroke: () => style.color, font: `11px ${style.fontFamily}`, ticks: { show: false }, gap: 6 };
  /** @param {uPlot} plot */
  const drawLimit = ({ ctx, bbox, valToPos }) => {
    if (!props.current.limit) return;
    const y = Math.round(valToPos(props.current.limit, "y", true));
    ctx.fillStyle = style.color;
    for (let x = 0; x < bbox.width; x += 8 * devicePixelRatio)
      ctx.fillRect(bbox.left + x, y, 4 * devicePixelRatio, devicePixelRatio);
  };
  // A single value makes no line.
  const points = { show: (/** @type {uPlot} */ plot) => plot.data[0].length === 1 };
  const shape = props.current.stepped ? { paths: uPlot.paths.stepped?.({ align: 1 }) } : {};
  /** @type {uPlot.Options} */
  const options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    scales: {
      x: {
        time: false,
        range: ({ data: [times] }) => [
          times[0] ?? 0,
          Math.max(times[times.length - 1] ?? 0, (times[0] ?? 0) + MIN_SPAN),
        ],
      },
      y: { range: (_, _min, max) => [0, Math.max(max ?? 0, props.current.limit) || 1] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        gap: 10,
        space: 90,
        incrs: [15, 30, 60, 120, 300],
        grid: { show: false },
        values: (_, times) => times.map(clock),
      },
      {
        ...axis,
        size: 68,
        grid: { stroke: () => style.borderTopColor, width: 1 },
        splits: (_, _axis, _min, max) => [0, max / 2, max],
        values: (_, values) => values.map((value) => props.current.format(value)),
      },
    ],
    series: [
      {},
      {
        width: 2,
        stroke: () => style.caretColor,
        fill: () => style.caretColor.replace(")", ", 0.12)"),
        points,
        ...shape,
      },
    ],
    hooks: { drawAxes: [drawLimit], setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)] },
  };
  return new uPlot(options, [[], []], element);
}

/** @param {ChartProps} props */
export function LiveChart({ title, value, limit = 0, limitName = "", format = number, history, stepped, at }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const points = useRef(/** @type {[seconds: number, value: number | null][]} */ ([]));
  const props = useRef({ limit, format, stepped });
  props.current = { limit, format, stepped };
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));

  useEffect(() => {
    const box = /** @type {HTMLElement} */ (element.current);
    const created = (plot.current = createPlot(box, props, setPointed));
    const sizes = new ResizeObserver(() => created.setSize({ width: box.clientWidth, height: box.clientHeight }));
    sizes.observe(box);
    const theme = matchMedia("(prefers-color-scheme: dark)");
    theme.onchange = () => created.redraw();
    return () => (sizes.disconnect(), (theme.onchange = null), created.destroy());
  }, []);

  useEffect(() => {
    if (value === undefined && !history) return;
    const now = Date.now() / 1000;
    const kept = (points.current = history ?? points.current.filter(([time]) => now - time <= MAX_SPAN));
    if (!history) {
      if (now - (kept.at(-1)?.[0] ?? now) > GAP) kept.push([now - 1, null]);
      kept.push([now, value ?? null]);
    }
    plot.current?.setData([kept.map((point) => point[0]), kept.map((point) => point[1])]);
  }, [at]);

  const [time, shown] = points.current[pointed ?? -1] ?? [0, value];
  const share = `of ${format(limit)} ${limitName}${typeof shown === "number" ? ` · ${Math.round((100 * shown) / limit)}%` : ""}`;
  return html`<figure class="chart card" aria-label=${title}>
    <figcaption>
      <span>${title}</span>
      <strong>${typeof shown === "number" ? format(shown) : "–"}</strong>
      <span class="muted">${time ? `at ${clock(time)}` : limit > 0 && share}</span>
    </figcaption>
    <div class="plot ${value === undefined && !points.current.length ? "unknown" : ""}" ref=${element} aria-hidden="true" />
  </figure>`;
}
