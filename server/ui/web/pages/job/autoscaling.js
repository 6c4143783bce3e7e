// Count and load of autoscaled groups over time, and what the autoscaler decides.
import { path } from "../../core/api.js";
import { millis, number } from "../../core/format.js";
import { Table } from "../../core/list.js";
import { Facts, Failure, Section } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html } from "../../lib/core.js";
import { LiveChart } from "../charts.js";
import { watching } from "./api.js";

/** @import {AutoscalingStatus, CheckStatus, Job} from "../../core/api_types.js" */

/** Readings and decisions have no events. */
const EVERY_MS = 2000;

/** @type {(value: number | null) => string} */
const figure = (value) => (value === null ? "–" : Math.abs(value) < 1 ? String(+value.toPrecision(2)) : number(value));

/** @type {import("../../core/list.js").Column<CheckStatus>[]} */
const CHECKS = [
  { title: "Check", cell: (it) => it.Name },
  {
    title: "Query",
    kind: "wide wrap",
    cell: (it) => html`<code>${it.Query}</code>${it.Problem && html`<p class="toned warn">${it.Problem}</p>`}`,
  },
  { title: "Reading", kind: "number", cell: (it) => figure(it.Reading) },
  { title: "Recommends", kind: "number", cell: (it) => figure(it.Recommendation) },
];

/** @param {{status: AutoscalingStatus}} props */
function Autoscaler({ status }) {
  const { Group, Count, Ready, Min, Max, Recommendation, Summary, Checks, History } = status;
  /** @type {(valueOf: (point: NonNullable<typeof History>[0]) => number | null) => [number, number | null][]} */
  const series = (valueOf) => (History ?? []).map((it) => [millis(it.Time) / 1000, valueOf(it)]);
  const facts = { Count, Ready, Recommended: figure(Recommendation), Bounds: `${Min} to ${Max}`, Decision: Summary };
  return html`<${Section} title="Autoscaling of ${Group}">
    <${Facts} facts=${Object.entries(facts)} />
    <div class="columns traffic">
      <${LiveChart} title="Count" value=${Count} limit=${Max} limitName="at most" history=${series((it) => it.Count)} stepped at=${status} />
      ${Checks?.map((check, index) => {
        const history = series((it) => it.Readings?.[index] ?? null);
        const value = check.Reading ?? history.at(-1)?.[1] ?? undefined;
        return (
          check.Query &&
          html`<${LiveChart} key=${check.Name} title="Check ${check.Name}" value=${value} format=${figure} history=${history} at=${status} />`
        );
      })}
    </div>
    <${Table} label="Checks of ${Group}" columns=${CHECKS} rows=${Checks ?? []} rowKey=${(/** @type {CheckStatus} */ it) => it.Name} />
  <//>`;
}

/** @param {{job: Job}} props */
export default function Autoscaling({ job }) {
  const options = { params: { namespace: job.Namespace }, watch: watching(job, "Job"), every: EVERY_MS };
  const { data, error } = useRead(path("/orch/job/{job_id}/autoscaling", job.ID), options);
  if (error && !data)
    return html`<${Section} title="Autoscaling"><${Failure} error=${error} what="the autoscaler's state" /><//>`;
  return data?.map((it) => html`<${Autoscaler} key=${it.Group} status=${it} />`);
}
