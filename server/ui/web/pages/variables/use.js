// The tasks that use a variable, and the policies that cover it.
import { link } from "../../core/address.js";
import { count } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Section, State } from "../../parts/basics.js";
import { jobAnchor, namespaceTag } from "../../parts/cells.js";
import { Table } from "../../parts/list.js";

/** @import {VariablePolicy, VariableTask} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @type {Column<VariableTask>[]} */
const TASKS = [
  {
    title: "Job",
    cell: (it) => (
      <>
        {jobAnchor(it)} {namespaceTag(it.Namespace)}
      </>
    ),
  },
  {
    title: "Group and task",
    cell: (it) => (
      <>
        {it.Group} <span class="muted">{it.Task}</span>
      </>
    ),
  },
  {
    title: "Use",
    kind: "wide",
    cell: (it) =>
      !it.Allowed ? (
        <State of="names it, but may not read it" tone="bad" />
      ) : (
        <State of={it.Reads ? "reads it" : "may read it"} tone={it.Reads ? "good" : "idle"} />
      ),
  },
];

/** @type {Column<VariablePolicy>[]} */
const POLICIES = [
  {
    title: "Policy",
    cell: (it) => <a href={link(["administration", "policies", it.Name], { stored: it.Name === "new" })}>{it.Name}</a>,
  },
  { title: "Its tokens may", kind: "wide", cell: (it) => it.Capabilities.join(", ").replace("destroy", "delete") },
];

/** @param {import("./shared.js").VariableKey} props */
export function VariableUse({ Path, Namespace }) {
  const { data } = useRead("/orch/variable-use", {
    params: { namespace: Namespace, path: Path },
    watch: ["Job", "ACLPolicy"],
  });
  return (
    data && (
      <>
        <Section title="Jobs that use it">
          {data.Tasks?.length ? (
            <Table label="Tasks" columns={TASKS} rows={data.Tasks} rowKey={JSON.stringify} />
          ) : (
            <p class="muted">No job that you may read names this path in a template or a secret.</p>
          )}
          {data.MoreTasks > 0 && <p class="muted">And {count(data.MoreTasks, "more task")}.</p>}
        </Section>
        {data.Policies && (
          <Section title="Who may read it">
            {data.Policies.length > 0 && (
              <Table label="Policies" columns={POLICIES} rows={data.Policies} rowKey={JSON.stringify} />
            )}
            <p class="muted">
              {!data.Policies.length && "No policy covers this path. "}Management tokens may do everything.
            </p>
          </Section>
        )}
      </>
    )
  );
}
