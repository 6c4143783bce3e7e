// Evaluations: each is one run of the scheduler for a job.
import { jobLink, link, namespace, nodeLink, param, setParams } from "../core/address.js";
import { path } from "../core/api.js";
import { count, duration, millis, number, short } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Empty, Facts, Id, loaded, Notice, Page, Section, State, Time } from "../parts/basics.js";
import { byId, jobAnchor, namespaceTag } from "../parts/cells.js";
import { List, Table, wordsIn } from "../parts/list.js";
import { AllocationList } from "./allocation/list.js";
import { resultOf } from "./job/evaluation_result.js";

/** @import {Link} from "../parts/basics.js" */
/** @import {AllocMetric, Evaluation} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

const STATUSES = ["pending", "blocked", "complete", "failed", "canceled"];

/** @param {Evaluation} it From its creation to its end, with the time that it waited. */
function took({ Status, CreateTime, ModifyTime }) {
  const ms = millis(ModifyTime) - millis(CreateTime);
  return Status === "pending" || Status === "blocked" ? "" : ms < 1000 ? `${Math.round(ms)} ms` : duration(ms);
}

/** @type {Column<Evaluation>[]} */
const COLUMNS = [
  {
    title: "Evaluation",
    cell: (it) => <Id id={it.ID} href={link(["evaluations"], { currentEval: it.ID })} />,
  },
  {
    title: "Job",
    cell: (it) => (
      <>
        {jobAnchor(it)} {namespaceTag(it.Namespace)}
      </>
    ),
  },
  { title: "Trigger", cell: (it) => it.TriggeredBy },
  { title: "Status", cell: (it) => <State of={it.Status} /> },
  { title: "Result", kind: "wide", cell: resultOf },
  { title: "Took", kind: "number minor", cell: took },
  { title: "Created", kind: "minor", cell: (it) => <Time at={it.CreateTime} /> },
];

/** @param {AllocMetric} failure */
function reasons({ NodesEvaluated, NodePool, ClassFiltered, ConstraintFiltered, DimensionExhausted, QuotaExhausted }) {
  /** @type {(counts: AllocMetric["ClassFiltered"], text: string) => string[]} */
  const lines = (counts, text) =>
    Object.entries(counts ?? {}).map(([reason, nodes]) => `${count(nodes, "node")} ${text}: ${reason}`);
  return [
    ...(NodesEvaluated
      ? []
      : [`No node is ready and eligible in the job's datacenters and the pool ${NodePool || "default"}`]),
    ...lines(ConstraintFiltered, "left out"),
    ...lines(ClassFiltered, "left out, of the class"),
    ...lines(DimensionExhausted, "without room"),
    ...(QuotaExhausted ?? []).map((reason) => `The quota is used up: ${reason}`),
  ];
}

/** Deeper rows of the tree are not indented further. */
const MAX_DEPTH = 10;

/** @type {(all: Evaluation[]) => (Evaluation & {depth: number})[]} Each evaluation stands below the one that created it. */
function treeOf(all) {
  const sorted = all.toSorted((a, b) => a.CreateIndex - b.CreateIndex);
  /** @param {Evaluation} it */
  const parentOf = (it) =>
    sorted.find((other) =>
      it.PreviousEval ? other.ID === it.PreviousEval : [other.NextEval, other.BlockedEval].includes(it.ID),
    );
  const parents = new Map(sorted.map((it) => [it, parentOf(it)]));
  /** @type {(parent: Evaluation | undefined, depth: number) => (Evaluation & {depth: number})[]} */
  const below = (parent, depth) =>
    sorted.filter((it) => parents.get(it) === parent).flatMap((it) => [{ ...it, depth }, ...below(it, depth + 1)]);
  return below(undefined, 0);
}

/** @param {Evaluation & {depth: number}} it */
function branch(it) {
  const marginLeft = `${16 * Math.min(Math.max(it.depth - 1, 0), MAX_DEPTH)}px`;
  return (
    <span class={it.depth ? "branch" : ""} style={{ marginLeft }}>
      {COLUMNS[0].cell(it)}
    </span>
  );
}

/** @param {{evaluation: Evaluation}} props */
function Details({ evaluation: it }) {
  const related = treeOf([it, ...(it.RelatedEvals ?? [])]);
  /** @param {Evaluation} other */
  const relation = ({ ID, Status, CreateIndex }) =>
    ID === it.ID ? (
      <strong>this one</strong>
    ) : Status === "blocked" ? (
      "waits for room"
    ) : ID === it.PreviousEval ? (
      "led to this"
    ) : CreateIndex < it.CreateIndex ? (
      "earlier"
    ) : (
      "later"
    );
  const columns = [{ title: "Evaluation", cell: branch }, { title: "Relation", cell: relation }, ...COLUMNS.slice(2)];
  const explain = (
    <a class="button" href={jobLink({ ID: it.JobID, Namespace: it.Namespace })}>
      The job as it is now
    </a>
  );
  return (
    <>
      {Object.entries(it.FailedTGAllocs ?? {}).map(([group, failure]) => (
        <Notice
          tone="warn"
          title={`Could not place ${count(failure.CoalescedFailures + 1, "allocation")} of group ${group}`}
          actions={explain}
        >
          <ul class="plain-list">
            {reasons(failure).map((reason) => (
              <li>{reason}</li>
            ))}
          </ul>
        </Notice>
      ))}
      <Facts
        facts={[
          ["ID", <Id id={it.ID} />],
          [
            "Job",
            <>
              {jobAnchor(it)} {namespaceTag(it.Namespace)}
            </>,
          ],
          ["Trigger", it.TriggeredBy],
          ["Node", it.NodeID && <Id id={it.NodeID} href={nodeLink(it.NodeID)} />],
          ["Scheduler", it.Type],
          ["Priority", number(it.Priority)],
          ["Created", <Time at={it.CreateTime} />],
          ["Not before", millis(it.WaitUntil) > 0 && <Time at={it.WaitUntil} />],
          ["Took", took(it)],
        ]}
      />
      {related.length > 1 && (
        <Section title="Related evaluations">
          <Table label="Related evaluations" columns={columns} rows={related} rowKey={byId} />
        </Section>
      )}
      <Section title="Placed allocations">
        <AllocationList
          route={path("/evaluation/{eval_id}/allocations", it.ID)}
          params={{ namespace: it.Namespace }}
          watch={[`Allocation:${it.JobID}`]}
          showNode
          empty={<p class="muted">No allocation comes from this evaluation.</p>}
        />
      </Section>
    </>
  );
}

/** @param {{id: string}} props */
function EvaluationPage({ id }) {
  const read = useRead(path("/evaluation/{eval_id}", id), { params: { related: true }, watch: ["Evaluation"] });
  /** @type {Link[]} */
  const crumbs = [["Evaluations", link(["evaluations"])]];
  return (
    <Page
      title={`Evaluation ${short(id)}`}
      state={read.data?.Status}
      note={read.data?.StatusDescription}
      crumbs={crumbs}
    >
      {loaded(read, "the evaluation", (evaluation) => (
        <Details evaluation={evaluation} />
      ))}
    </Page>
  );
}

export default function Evaluations() {
  if (param("currentEval")) return <EvaluationPage id={param("currentEval")} />;
  const status = param("status");
  const choose = (/** @type {{currentTarget: HTMLSelectElement}} */ event) =>
    setParams({ status: event.currentTarget.value, nextToken: "" });
  const tools = (
    <select aria-label="Status" value={status} onChange={choose}>
      <option value="">Any status</option>
      {STATUSES.map((it) => (
        <option>{it}</option>
      ))}
    </select>
  );
  const search = (/** @type {string} */ text) => ({ filter: wordsIn(text, ["JobID", "TriggeredBy", "Status", "ID"]) });
  const empty = (
    <Empty title={`No ${status} evaluations`}>
      <p>
        Each change of a job, and each failure of its allocations or nodes, makes the scheduler evaluate the job. Old
        evaluations are removed.
      </p>
    </Empty>
  );
  return (
    <Page title="Evaluations">
      <List
        label="Evaluations"
        route="/evaluations"
        params={{ namespace: namespace(), status, reverse: true }}
        watch={["Evaluation"]}
        search={search}
        hint="Filter by job, trigger or ID"
        tools={tools}
        columns={COLUMNS}
        rowKey={byId}
        empty={empty}
      />
    </Page>
  );
}
