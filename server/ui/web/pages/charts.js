// A chart of one or two figures over time.
import { number } from "../core/format.js";
import { uPlot } from "../lib/charts.js";
import { useEffect, useRef, useState } from "../lib/core.js";
import { loadStyle } from "../parts/basics.js";

await Promise.all(["lib/charts.css", "pages/charts.css"].map(loadStyle));

/** The shortest time axis, in seconds. It always ends at the newest time. */
const MIN_SPAN = 300;
const DAY = 86_400;
/** Seconds between ticks. */
const TICKS = [60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, DAY, 2 * DAY];
/** A limit that is this many times the highest value would press the curve flat, and is not drawn. */
const FAR_LIMIT = 4;

/**
 * @typedef {object} Curve
 * @property {(number | null)[]} values `null` interrupts the line.
 * @property {string} [name] Shown beside its figure.
 * @property {"accent" | "bad" | "warn" | "busy"} [colour]
 */

/** @typedef {{time: number, label: string, hasFailed?: boolean}} Mark A moment, in seconds since 1970. */

/**
 * @typedef {object} ChartProps
 * @property {string} title
 * @property {number[]} times Seconds since 1970.
 * @property {Curve[]} curves The first is filled. Their number does not change.
 * @property {(number | null | undefined)[]} figures For each curve, what the heading shows unless a point is pointed at.
 * @property {(value: number) => string} [format]
 * @property {number} [unit] The larger unit of `format`, such as 1024, in which ticks are round.
 * @property {number} [limit] Drawn as a dashed line.
 * @property {string} [limitName] Such as "reserved".
 * @property {"steps" | "bars"} [shape]
 * @property {Mark[]} [marks]
 * @property {string} [empty] Shown while there is no point.
 */

/** @type {(seconds: number, withSeconds?: boolean) => string} */
const clock = (seconds, withSeconds) =>
  new Date(seconds * 1000).toLocaleTimeString("en-GB").slice(0, withSeconds ? 8 : 5);
/** @type {(seconds: number) => string} */
const weekday = (seconds) => new Date(seconds * 1000).toLocaleDateString("en-GB", { weekday: "short", day: "numeric" });

/** @type {(value: number, unit?: number) => number} The next round number whose half is round too. */
function roundUp(value, unit = Infinity) {
  if (value > 0.8 * unit) return unit * roundUp(Math.max(value / unit, 1));
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find((it) => it * power >= value) ?? 10);
}

/** @type {(min: number, max: number, step: number) => number[]} Multiples of `step` in local time. */
function timeTicks(min, max, step) {
  const offset = new Date(max * 1000).getTimezoneOffset() * 60;
  const first = Math.ceil((min - offset) / step) * step + offset;
  return Array.from({ length: Math.max(Math.floor((max - first) / step) + 1, 0) }, (_, index) => first + index * step);
}

/**
 * @param {HTMLElement} element
 * @param {{current: ChartProps}} props
 * @param {(index: number | null) => void} onPoint
 */
function createPlot(element, props, onPoint) {
  const style = getComputedStyle(element);
  // A canvas knows neither variables nor `light-dark()`, so colours are read from elements that have them.
  const colour = (/** @type {string} */ name) => getComputedStyle(element.querySelector(`i.${name}`) ?? element).color;
  const axis = { stroke: () => style.color, font: `11px ${style.fontFamily}`, ticks: { show: false }, gap: 6 };
  /** @param {uPlot} plot */
  const drawLimit = ({ ctx, bbox, valToPos, scales }) => {
    const { limit = 0 } = props.current;
    if (!limit || limit > (scales.y?.max ?? 0)) return;
    const y = Math.round(valToPos(limit, "y", true));
    ctx.fillStyle = style.color;
    for (let x = 0; x < bbox.width; x += 8 * devicePixelRatio)
      ctx.fillRect(bbox.left + x, y, 4 * devicePixelRatio, devicePixelRatio);
  };
  /** @param {uPlot} plot */
  const drawMarks = ({ ctx, bbox, valToPos }) => {
    ctx.save();
    Object.assign(ctx, {
      font: `600 ${10 * devicePixelRatio}px ${style.fontFamily}`,
      textAlign: "center",
      textBaseline: "bottom",
    });
    let labelled = Infinity;
    // The newest of several marks that are close together gets the label.
    for (const { time, label, hasFailed } of (props.current.marks ?? []).toReversed()) {
      const x = Math.min(Math.round(valToPos(time, "x", true)), bbox.left + bbox.width);
      if (x < bbox.left) continue;
      ctx.fillStyle = hasFailed ? colour("bad") : style.color;
      for (let y = 0; y < bbox.height; y += 4 * devicePixelRatio)
        ctx.fillRect(x, bbox.top + y, devicePixelRatio, 2 * devicePixelRatio);
      if (labelled - x < 22 * devicePixelRatio) continue;
      ctx.fillText(label, x, bbox.top - 2 * devicePixelRatio);
      labelled = x;
    }
    ctx.restore();
  };
  /** @type {uPlot.Series.Points.Filter} A value between two gaps makes no line. */
  const lonePoints = ({ data }, series) => {
    const values = [...(data[series] ?? [])];
    return values.flatMap((it, index) =>
      it !== null && (values[index - 1] ?? values[index + 1] ?? null) === null ? index : [],
    );
  };
  const { shape, curves } = props.current;
  const paths =
    shape && { steps: uPlot.paths.stepped?.({ align: 1 }), bars: uPlot.paths.bars?.({ size: [0.7, 12] }) }[shape];
  /** @type {uPlot.Options} */
  const options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [16, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    scales: {
      x: {
        time: false,
        range: ({ data: [times] }) => {
          const last = times[times.length - 1] ?? Date.now() / 1000;
          const first = times[0] ?? last;
          // A job is deployed shortly before its first point.
          const lead = 2 * ((times[1] ?? first) - first);
          const marks = (props.current.marks ?? []).map((it) => it.time).filter((time) => time >= first - lead);
          return [Math.min(first, last - MIN_SPAN, ...marks), last];
        },
      },
      y: {
        range: (_, _min, max) => {
          const { limit = 0, unit } = props.current;
          const highest = Math.max(max ?? 0, limit < FAR_LIMIT * (max ?? 0) ? limit : 0);
          // Half a restart would be a strange tick, and so would a fraction of a MiB.
          return [0, roundUp(Math.max(highest, highest && !shape && !unit ? 0 : 2), unit)];
        },
      },
    },
    axes: [
      {
        ...axis,
        size: 26,
        gap: 8,
        space: 70,
        incrs: TICKS,
        grid: { show: false },
        splits: (_, _axis, min, max, step) => timeTicks(min, max, step),
        values: (_, times) => times.map((time) => (clock(time) === "00:00" ? weekday(time) : clock(time))),
      },
      {
        ...axis,
        size: 62,
        grid: { stroke: () => style.borderTopColor, width: 1 },
        splits: (_, _axis, _min, max) => [0, max / 2, max],
        values: (_, values) => values.map((value) => (props.current.format ?? number)(value)),
      },
    ],
    series: [
      {},
      ...curves.map(({ colour: name = "accent" }, index) => ({
        width: shape === "bars" ? 0 : 1.75,
        stroke: () => colour(name),
        fill: () => colour(name).replace(")", `, ${shape === "bars" ? 1 : index ? 0 : 0.1})`),
        points:
          shape === "bars" ? { show: false } : { show: false, filter: lonePoints, size: 5, fill: () => colour(name) },
        ...(paths && { paths }),
      })),
    ],
    hooks: { drawAxes: [drawLimit, drawMarks], setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)] },
  };
  return new uPlot(options, [[], ...curves.map(() => [])], element);
}

/** @param {ChartProps} given */
export function Chart(given) {
  const { title, times, curves, figures, format = number, limit = 0, limitName = "", marks, empty } = given;
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const props = useRef(given);
  props.current = given;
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

  /** @type {uPlot.AlignedData} */
  const data = [times, ...curves.map((it) => it.values)];
  useEffect(() => plot.current?.setData(data), [JSON.stringify([data, limit, marks])]);

  const time = times[pointed ?? -1];
  const shown = curves.map(({ values }, index) => (time ? values[pointed ?? -1] : figures[index]));
  const isLong = (times.at(-1) ?? 0) - (times[0] ?? 0) > DAY / 2;
  const isEmpty = !curves.some(({ values }) => values.some((it) => it !== null));
  return (
    <figure class="chart card" aria-label={title}>
      <figcaption>
        <span class="chart-title">
          {title}
          <span class="muted">{time && `${isLong ? weekday(time) : "at"} ${clock(time, !isLong)}`}</span>
        </span>
        {curves.map(({ name, colour = "accent" }, index) => {
          const value = shown[index];
          return (
            <span class="chart-figure">
              <strong>{typeof value === "number" ? format(value) : "–"}</strong>
              {name && (
                <span class="muted">
                  {curves.length > 1 && <i class={colour} />}
                  {name}
                </span>
              )}
            </span>
          );
        })}
        {limit > 0 && (
          <span class="muted">
            of {format(limit)} {limitName}
          </span>
        )}
      </figcaption>
      <div
        class="plot"
        data-empty={isEmpty ? (empty ?? "No figure has arrived yet") : undefined}
        ref={element}
        aria-hidden="true"
      >
        <i class="accent" />
        <i class="bad" />
        <i class="warn" />
        <i class="busy" />
      </div>
    </figure>
  );
}
