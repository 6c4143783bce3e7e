// The latest events of a job: those of its tasks, deployments and evaluations in one table.
import { allocationLink, jobLink, link } from "../../core/address.js";
import { short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useState } from "../../lib/core.js";
import { Section, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { eventMessage, isFailure, statusMessage } from "../allocation/state.js";
import { useJob, watching } from "./api.js";

/** @import {AllocListStub, Deployment, Evaluation, Job} from "../../core/api_types.js" */

/** @typedef {{time: number, subject: string, href: string, text: string, tone?: "warn" | "bad" | false}} Row */

const [FIRST_ROWS, MAX_ROWS] = [8, 50];
/** Number of allocations, of deployments and of evaluations that are read. */
const SOURCES = 20;
/** Events that every start of a task has. They are not shown. */
const ROUTINE = /^(Received|Task Setup)$/;

/** @type {Record<string, string>} Triggers of evaluations. The others repeat what deployments and tasks say. */
const TRIGGERS = {
  "job-register": "The job was submitted",
  "job-deregister": "The job was stopped",
  "job-scaling": "The job was scaled",
  "node-update": "A node changed",
  "node-drain": "A node is drained",
  "alloc-stop": "An allocation was stopped",
  preemption: "Another job needed the room",
};

/** @type {(alloc: AllocListStub) => Row[]} */
function allocationRows(alloc) {
  const subject = `${alloc.Name.slice(alloc.JobID.length + 1)} ${short(alloc.ID)}`;
  const [href, tasks] = [allocationLink(alloc.ID), Object.entries(alloc.TaskStates ?? {})];
  if (alloc.ClientStatus === "lost")
    return [{ time: alloc.ModifyTime, subject, href, text: statusMessage(alloc).text, tone: "bad" }];
  return tasks.flatMap(([name, { Events }]) =>
    (Events ?? []).flatMap((it, ...place) => {
      const text = (tasks.length > 1 ? `${name}: ` : "") + eventMessage(it);
      return ROUTINE.test(it.Type)
        ? []
        : { time: it.Time, subject, href, text, tone: isFailure(it, ...place) && "bad" };
    }),
  );
}

/** @type {(job: Job, deployment: Deployment) => Row[]} */
function deploymentRows(job, { JobVersion, Status, StatusDescription, CreateTime, ModifyTime }) {
  const begun = {
    time: CreateTime,
    subject: `Version ${JobVersion}`,
    href: jobLink(job, "deployments"),
    text: "Deployment began",
  };
  return Status === "running"
    ? [begun]
    : [begun, { ...begun, time: ModifyTime, text: StatusDescription, tone: Status === "failed" && "bad" }];
}

/** @type {(evaluation: Evaluation) => Row[]} */
function evaluationRows({ ID, TriggeredBy, FailedTGAllocs, CreateTime }) {
  const unplaced = Object.keys(FailedTGAllocs ?? {}).join(", ");
  const text = [TRIGGERS[TriggeredBy], unplaced && `No node for ${unplaced}`].filter(Boolean).join(". ");
  const href = link(["evaluations"], { currentEval: ID });
  return text ? [{ time: CreateTime, subject: `Evaluation ${short(ID)}`, href, text, tone: !!unplaced && "warn" }] : [];
}

/** @type {import("../../parts/list.js").Column<Row>[]} */
const COLUMNS = [
  { title: "When", kind: "muted", cell: (it) => <Time at={it.time} /> },
  { title: "Of", cell: (it) => <a href={it.href}>{it.subject}</a> },
  {
    title: "Event",
    kind: "wide wrap",
    cell: (it) => <span class={it.tone ? `toned ${it.tone}` : ""}>{it.text}</span>,
  },
];

/** @param {{job: Job}} props */
export function Events({ job }) {
  const [isLong, setLong] = useState(false);
  const newest = { reverse: true, per_page: SOURCES };
  const { data: deployments = [] } = useJob(job, "/deployments", "Deployment", newest);
  const { data: evaluations = [] } = useRead("/evaluations", {
    params: { namespace: job.Namespace, job: job.ID, ...newest },
    watch: watching(job, "Evaluation"),
  });
  const { data: allocations = [] } = useRead("/allocations", {
    params: { namespace: job.Namespace, job_id: job.ID, sort: "modified", per_page: SOURCES },
    watch: watching(job, "Allocation"),
  });
  const all = [
    allocations.flatMap(allocationRows),
    deployments.flatMap((it) => deploymentRows(job, it)),
    evaluations.flatMap(evaluationRows),
  ];
  const rows = all
    .flat()
    .reverse()
    .sort((a, b) => b.time - a.time);
  const more = rows.length > FIRST_ROWS && (
    <button type="button" class="button small" onClick={() => setLong(!isLong)}>
      {isLong ? "Show fewer" : "Show more"}
    </button>
  );
  return (
    rows.length > 0 && (
      <Section title="Events" aside={more}>
        <Table
          label="Latest events"
          columns={COLUMNS}
          rows={rows.slice(0, isLong ? MAX_ROWS : FIRST_ROWS)}
          rowKey={JSON.stringify}
        />
      </Section>
    )
  );
}
