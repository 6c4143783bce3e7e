// Count and load of autoscaled groups over time, and what the autoscaler decides.
import { path } from "../../core/api.js";
import { millis, number } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Facts, Failure, Section } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { Chart } from "../charts.js";
import { watching } from "./api.js";

/** @import {AutoscalingStatus, CheckStatus, Job} from "../../core/api_types.js" */

/** Readings and decisions have no events. */
const EVERY_MS = 2000;

/** @type {(value: number | null) => string} */
const figure = (value) => (value === null ? "–" : Math.abs(value) < 1 ? String(+value.toPrecision(2)) : number(value));

/** @type {import("../../parts/list.js").Column<CheckStatus>[]} */
const CHECKS = [
  { title: "Check", cell: (it) => it.Name },
  {
    title: "Query",
    kind: "wide wrap",
    cell: (it) => (
      <>
        <code>{it.Query}</code>
        {it.Problem && <p class="toned warn">{it.Problem}</p>}
      </>
    ),
  },
  { title: "Reading", kind: "number", cell: (it) => figure(it.Reading) },
  { title: "Recommends", kind: "number", cell: (it) => figure(it.Recommendation) },
];

/** @param {{status: AutoscalingStatus}} props */
function Autoscaler({ status }) {
  const { Group, Count, Ready, Min, Max, Recommendation, Summary, Checks, History } = status;
  const points = History ?? [];
  const times = points.map((it) => millis(it.Time) / 1000);
  const facts = { Count, Ready, Recommended: figure(Recommendation), Bounds: `${Min} to ${Max}`, Decision: Summary };
  return (
    <Section title={`Autoscaling of ${Group}`}>
      <Facts facts={Object.entries(facts)} />
      <div class="charts">
        <Chart
          title="Count"
          times={times}
          curves={[{ values: points.map((it) => it.Count) }]}
          figures={[Count]}
          limit={Max}
          limitName="at most"
          shape="steps"
        />
        {Checks?.map((check, index) => {
          const values = points.map((it) => it.Readings?.[index] ?? null);
          return (
            check.Query && (
              <Chart
                key={check.Name}
                title={`Check ${check.Name}`}
                times={times}
                curves={[{ values }]}
                figures={[check.Reading ?? values.at(-1)]}
                format={figure}
              />
            )
          );
        })}
      </div>
      <Table
        label={`Checks of ${Group}`}
        columns={CHECKS}
        rows={Checks ?? []}
        rowKey={(/** @type {CheckStatus} */ it) => it.Name}
      />
    </Section>
  );
}

/** @param {{job: Job}} props */
export default function Autoscaling({ job }) {
  const options = { params: { namespace: job.Namespace }, watch: watching(job, "Job"), every: EVERY_MS };
  const { data, error } = useRead(path("/orch/job/{job_id}/autoscaling", job.ID), options);
  if (error && !data)
    return (
      <Section title="Autoscaling">
        <Failure error={error} what="the autoscaler's state" />
      </Section>
    );
  return data?.map((it) => <Autoscaler key={it.Group} status={it} />);
}
