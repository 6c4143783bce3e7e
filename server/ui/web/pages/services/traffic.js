// Requests that the ingress proxies have passed to services in the last minute.
import { number } from "../../core/format.js";
import { Table } from "../../core/list.js";
import { Section } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html, useMemo, useRef } from "../../lib/core.js";
import { LiveChart } from "../charts.js";
import { none } from "../cluster/parts.js";
import { USAGE_EVERY_MS } from "../usage.js";

/** @import {TrafficRow} from "../../core/api_types.js" */
/** @import {Column} from "../../core/list.js" */

/** @typedef {Pick<TrafficRow, "Namespace" | "Service" | "Route">} Target An empty `Route` is the whole service. */
/** @typedef {TrafficRow & {rates: number[]}} Series `rates` are the last values of `RequestsPerSecond`. */

const POINTS = 24;

/** @param {Target} it */
export const targetKey = (it) => JSON.stringify([it.Namespace, it.Service, it.Route]);
/** @param {number} value */
const rate = (value) => `${value < 1 ? +value.toFixed(2) : number(value)}/s`;
/** @param {number} ms */
const latency = (ms) => (ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`);

/**
 * Traffic by `targetKey`. The map is a new one after each answer.
 * @param {string} namespace
 * @param {string} [service]
 */
export function useTraffic(namespace, service) {
  const { data, error } = useRead("/orch/traffic", { params: { namespace, service }, every: USAGE_EVERY_MS });
  const last = useRef(/** @type {Map<string, Series>} */ (new Map()));
  /** @param {TrafficRow} it */
  const extended = (it) => ({
    ...it,
    rates: [...(last.current.get(targetKey(it))?.rates ?? []), it.RequestsPerSecond].slice(-POINTS),
  });
  return useMemo(
    () => (last.current = new Map(error ? [] : data?.map((it) => [targetKey(it), extended(it)]))),
    [data, error],
  );
}

/** @param {number[]} rates */
function sparkline(rates) {
  const max = Math.max(...rates) || 1;
  const points = [rates[0], ...rates].map((it, index) => `${index},${1 - it / max}`);
  return html`<svg class="sparkline" viewBox="0 0 ${rates.length} 1" preserveAspectRatio="none" aria-hidden="true">
    <polyline points=${points.join(" ")} />
  </svg>`;
}

/** @param {TrafficRow} it */
const errorShare = ({ ErrorsPerSecond, RequestsPerSecond }) =>
  html`<span class=${ErrorsPerSecond ? "toned bad" : "muted"}>${number((100 * ErrorsPerSecond) / (RequestsPerSecond || 1))} %</span>`;

/** @type {[title: string, cell: (it: Series) => import("preact").ComponentChildren][]} */
const FIGURES = [
  ["Requests", (it) => html`${sparkline(it.rates)}${rate(it.RequestsPerSecond)}`],
  ["Errors", errorShare],
  ["Median", (it) => latency(it.MedianMs)],
  ["99th percentile", (it) => latency(it.P99Ms)],
];

/** @type {<T>(traffic: Map<string, Series>, targetOf: (row: T) => Target | undefined) => Column<T>[]} None without any traffic. */
export const trafficColumns = (traffic, targetOf) =>
  (traffic.size ? FIGURES : []).map(([title, figure]) => ({
    title,
    kind: "number",
    cell: (row) => {
      const target = targetOf(row);
      const found = target && traffic.get(targetKey(target));
      return found ? figure(found) : none;
    },
  }));

/** @param {{Namespace: string, Service: string}} props Nothing until the service has had a request. */
export function ServiceTraffic({ Namespace, Service }) {
  const traffic = useTraffic(Namespace, Service);
  const whole = traffic.get(targetKey({ Namespace, Service, Route: "" }));
  const hadRequests = useRef(false);
  if (!(hadRequests.current ||= !!whole)) return null;
  const routes = [...traffic.values()].filter((it) => it.Route);
  /** @type {Column<Series>[]} */
  const columns = [
    { title: "Router", kind: "wide", cell: (it) => it.Route },
    ...trafficColumns(traffic, (/** @type {Series} */ it) => it),
  ];
  return html`<${Section} title="Traffic" aside=${html`<span class="muted">Through the ingress, over the last minute</span>`}>
    <div class="columns traffic">
      <${LiveChart} title="Requests" value=${whole?.RequestsPerSecond} format=${rate} at=${traffic} />
      <${LiveChart} title="Errors, status 5xx" value=${whole?.ErrorsPerSecond} format=${rate} at=${traffic} />
      <${LiveChart} title="Latency, 99th percentile" value=${whole?.P99Ms} format=${latency} at=${traffic} />
    </div>
    ${routes.length > 0 && html`<${Table} label="Traffic by router" columns=${columns} rows=${routes} rowKey=${targetKey} />`}
  <//>`;
}
