// The past of a job or machine, as its nodes have kept it.
import { nodeLink, param, setParams } from "../core/address.js";
import { latency, mebibytes, megahertz, millis, number, rate } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Failure, Notice, Section } from "../parts/basics.js";
import { Chart } from "./charts.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {MissingNode, RouteTo, Stats} from "../core/api_types.js" */

const PERIODS = ["1h", "6h", "24h", "7d"];
/** Nodes add a point every 30 seconds. */
const EVERY_MS = 10_000;
const MAX_NAMED_NODES = 5;

const period = () => PERIODS.find((it) => it === param("since")) ?? "1h";

const Periods = () => (
  <div class="periods" role="group" aria-label="Period">
    {PERIODS.map((it) => (
      <button type="button" aria-pressed={it === period()} onClick={() => setParams({ since: it !== "1h" && it })}>
        {it}
      </button>
    ))}
  </div>
);

/** @param {{nodes: MissingNode[]}} props */
const Missing = ({ nodes }) => (
  <Notice tone="warn" title="The charts lack a part">
    {nodes.slice(0, MAX_NAMED_NODES).map((it) => (
      <p>
        Node <a href={nodeLink(it.ID)}>{it.Name}</a> {it.Reason}.
      </p>
    ))}
    {nodes.length > MAX_NAMED_NODES && <p>And {number(nodes.length - MAX_NAMED_NODES)} more.</p>}
  </Notice>
);

/**
 * @typedef {object} Shown
 * @property {boolean} [requests] Whether their charts are shown without any request; `false` hides them always.
 * @property {boolean} [usage] `false` hides CPU, memory and restarts.
 * @property {{cpu?: number, memory?: number, disk?: number, name: string}} [limits] In MHz and MiB.
 */

/** @param {Shown & {stats: Stats}} props */
function Charts({ stats: { Start, StepSeconds, Total, DiskMB, Changes }, requests, usage = true, limits }) {
  // A young job gets the whole width. The newest slot may still be measured.
  const first = Math.max(
    Total.CPU.findIndex((it) => it !== null),
    0,
  );
  const end = Total.CPU.length - Number(Total.CPU.at(-1) === null);
  /** @type {<T>(values: T[]) => T[]} */
  const cut = (values) => values.slice(first, end);
  const allTimes = Total.CPU.map((_, index) => millis(Start) / 1000 + (index + 1) * StepSeconds);
  const times = cut(allTimes).map((time) => Math.min(time, Math.floor(Date.now() / 1000)));
  const marks = Changes.map((it) => ({
    time: millis(it.Time) / 1000,
    label: `v${it.Version}`,
    hasFailed: it.Status === "failed",
  }));
  const shared = { times, marks, empty: "Nothing is measured yet. That takes up to 30 seconds" };
  /** @type {(...curves: import("./charts.js").Curve[]) => Pick<import("./charts.js").ChartProps, "times" | "curves" | "figures">} */
  const drawn = (...curves) => ({
    ...shared,
    curves: curves.map((it) => ({ ...it, values: cut(it.values) })),
    figures: curves.map((it) => it.values[end - 1]),
  });
  const restarts = Total.Restarts.reduce((/** @type {number} */ sum, it) => sum + (it ?? 0), 0);
  return (
    <div class="charts">
      {(requests ?? Total.Requests.some(Boolean)) && (
        <>
          <Chart
            title="Requests"
            format={rate}
            {...drawn({ name: "all", values: Total.Requests }, { name: "errors", colour: "bad", values: Total.Errors })}
          />
          <Chart
            title="Latency"
            format={latency}
            {...drawn({ name: "median", values: Total.MedianMs }, { name: "p95", colour: "warn", values: Total.P95Ms })}
            empty="No requests in this time"
          />
        </>
      )}
      {usage && (
        <>
          <Chart
            title="CPU"
            format={megahertz}
            limit={limits?.cpu}
            limitName={limits?.name}
            {...drawn({ values: Total.CPU })}
          />
          <Chart
            title="Memory"
            format={mebibytes}
            unit={1024}
            limit={limits?.memory}
            limitName={limits?.name}
            {...drawn({ values: Total.MemoryMB })}
          />
        </>
      )}
      {!!DiskMB?.length && (
        <Chart
          title="Disk"
          format={mebibytes}
          unit={1024}
          limit={limits?.disk}
          limitName={limits?.name}
          {...drawn({ values: DiskMB })}
        />
      )}
      {usage && restarts > 0 && (
        <Chart
          title="Restarts"
          shape="bars"
          {...drawn({ colour: "bad", values: Total.Restarts })}
          figures={[restarts]}
        />
      )}
    </div>
  );
}

/**
 * @param {Shown & {title: string, route: RouteTo<Stats>, params?: import("../core/address.js").Params, tools?: Children, isOptional?: boolean}} props
 *   An optional section is left out while nothing was measured.
 */
export default function History({ title, route, params, tools, isOptional, ...shown }) {
  const { data, error } = useRead(route, { params: { ...params, since: period() }, every: EVERY_MS, keep: true });
  const curve = shown.usage === false ? data?.Total.Requests.some(Boolean) : data?.Total.CPU.some((it) => it !== null);
  if (isOptional && !curve && !data?.Missing.length && !param("since")) return null;
  return (
    <Section
      title={title}
      aside={
        <>
          {tools}
          <Periods />
        </>
      }
    >
      {!data && error && <Failure error={error} what="the charts" />}
      {!data && !error && <p class="card charts-loading loading muted">Loading the charts…</p>}
      {!!data?.Missing.length && <Missing nodes={data.Missing} />}
      {data && <Charts stats={data} {...shown} />}
    </Section>
  );
}
