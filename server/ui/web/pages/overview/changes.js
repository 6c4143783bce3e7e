// The allocations that changed last.
import { allocationLink, jobLink, namespace, nodeLink } from "../../core/address.js";
import { short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Id, Section, State, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { jobOf, stateOf, statusMessage } from "../allocation/state.js";

/** @import {AllocListStub} from "../../core/api_types.js" */

const ROWS = 10;

/** @type {import("../../parts/list.js").Column<AllocListStub>[]} */
const COLUMNS = [
  { title: "When", kind: "muted", cell: (it) => <Time at={it.ModifyTime} /> },
  { title: "Allocation", cell: (it) => <Id id={it.ID} href={allocationLink(it.ID)} /> },
  {
    title: "Job and group",
    cell: (it) => (
      <>
        <a href={jobLink(jobOf(it))} title={`Namespace ${it.Namespace}`}>
          {it.JobID}
        </a>{" "}
        <span class="muted">{it.TaskGroup}</span>
      </>
    ),
  },
  { title: "State", cell: (it) => <State of={stateOf(it)} /> },
  {
    title: "Cause, or last event",
    kind: "wide",
    cell: (it) => <span title={statusMessage(it).text}>{statusMessage(it).text}</span>,
  },
  {
    title: "Node",
    kind: "minor",
    cell: (it) => <a href={nodeLink(it.NodeID)}>{it.NodeName || short(it.NodeID)}</a>,
  },
];

export function LastChanges() {
  const { data } = useRead("/allocations", {
    params: { namespace: namespace(), sort: "modified", per_page: ROWS },
    watch: ["Allocation"],
  });
  return (
    !!data?.length && (
      <Section title="Last changes">
        <Table
          label="Allocations that changed last"
          columns={COLUMNS}
          rows={data}
          rowKey={(/** @type {AllocListStub} */ it) => it.ID}
        />
      </Section>
    )
  );
}
