// Requests that the ingress proxies have passed to services in the last minute.
import { path } from "../../core/api.js";
import { latency, percentage, rate } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useMemo, useRef } from "../../lib/core.js";
import { Section } from "../../parts/basics.js";
import { none } from "../../parts/cells.js";
import { Table } from "../../parts/list.js";
import History from "../history.js";
import { USAGE_EVERY_MS } from "../usage.js";

/** @import {TrafficRow} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @typedef {Pick<TrafficRow, "Namespace" | "Service" | "Route">} Target An empty `Route` is the whole service. */
/** @typedef {TrafficRow & {rates: number[]}} Series `rates` are the last values of `RequestsPerSecond`. */

const POINTS = 24;

/** @param {Target} it */
export const targetKey = (it) => JSON.stringify([it.Namespace, it.Service, it.Route]);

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
  return (
    <svg class="sparkline" viewBox={`0 0 ${rates.length} 1`} preserveAspectRatio="none" aria-hidden="true">
      <polyline points={points.join(" ")} />
    </svg>
  );
}

/** @param {TrafficRow} it */
const errorShare = ({ ErrorsPerSecond, RequestsPerSecond }) => (
  <span class={ErrorsPerSecond ? "toned bad" : "muted"}>{percentage(ErrorsPerSecond, RequestsPerSecond)}</span>
);

/** @type {[title: string, cell: (it: Series) => import("preact").ComponentChildren][]} */
const FIGURES = [
  [
    "Requests",
    (it) => (
      <>
        {sparkline(it.rates)}
        {rate(it.RequestsPerSecond)}
      </>
    ),
  ],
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
  const options = { params: { namespace: Namespace }, watch: [`Service:${Service}`] };
  const instances = useRead(path("/service/{service_name}", Service), {
    ...options,
    params: { namespace: Namespace, per_page: 1 },
  });
  // A service that sleeps has no instance that could name its job.
  const asleep = useRead(instances.data?.length === 0 ? "/orch/routes" : null, options).data?.find(
    (it) => it.Service === Service,
  );
  const job = instances.data?.[0]?.JobID ?? asleep?.JobID;
  const group = instances.data?.[0]?.TaskGroup ?? asleep?.Group;
  const routes = [...traffic.values()].filter((it) => it.Route);
  /** @type {Column<Series>[]} */
  const columns = [
    { title: "Router", kind: "wide", cell: (it) => it.Route },
    ...trafficColumns(traffic, (/** @type {Series} */ it) => it),
  ];
  return (
    <>
      {job && (
        <History
          title={`Requests to the group ${group} of ${job}`}
          route={path("/orch/job/{job_id}/stats", job)}
          params={{ namespace: Namespace, group }}
          requests
          usage={false}
          isOptional
        />
      )}
      {routes.length > 0 && (
        <Section title="Traffic" aside={<span class="muted">Through the ingress, over the last minute</span>}>
          <Table label="Traffic by router" columns={columns} rows={routes} rowKey={targetKey} />
        </Section>
      )}
    </>
  );
}
