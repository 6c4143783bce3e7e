// The tabs of a job that are lists.
import { allocationLink, jobLink, link, nodeLink, param, queryOf } from "../../core/address.js";
import { quote } from "../../core/api.js";
import { Command, Copy, Empty, Id, State, Time } from "../../parts/basics.js";
import { List, wordsIn } from "../../parts/list.js";
import { AllocationList } from "../allocation/list.js";
import { TICKED_INSTANCES } from "../services/bulk.js";
import { route, watching } from "./api.js";
import { resultOf } from "./evaluation_result.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Deployment, DeploymentState, Evaluation, Job, ServiceRegistration, Variable} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @type {(row: {ID: string}) => string} */
const byId = (row) => row.ID;
/** @type {(title: string, text: string, next?: Children) => Children} */
const empty = (title, text, next) => (
  <Empty title={title}>
    <p>{text}</p>
    {next}
  </Empty>
);

/** Parameters of Nomad's addresses, which hold one value or a JSON list, and their fields. */
const FACETS = Object.entries({
  status: "ClientStatus",
  client: "NodeID",
  taskGroup: "TaskGroup",
  version: "Job.Version",
});

/** @type {(name: string) => string[]} */
function chosen(name) {
  try {
    return [JSON.parse(param(name))].flat().map(String);
  } catch {
    return param(name) ? [param(name)] : [];
  }
}

/** @param {{job: Job, only?: string}} props */
export function Allocations({ job, only }) {
  const facets = FACETS.filter(([name]) => chosen(name).length);
  /** @type {(field: string, value: string) => string} */
  const test = (field, value) =>
    field === "NodeID" ? `NodeID contains ${quote(value)}` : `${field} == ${quote(value)}`;
  const tests = facets.map(
    ([name, field]) =>
      `(${chosen(name)
        .map((it) => test(field, it))
        .join(" or ")})`,
  );
  const filter = [only, ...tests].filter(Boolean).join(" and ");
  const none = empty("No allocations", "Ended allocations are removed after a while. The overview says why none runs.");
  const tools = (
    <>
      {facets.map(([name]) => (
        <span class="tag">
          {name}: {chosen(name).join(", ")}
        </span>
      ))}
      <a href={location.pathname + queryOf({ namespace: param("namespace"), status: !facets.length && "running" })}>
        {facets.length ? "Show all" : "Only running"}
      </a>
    </>
  );
  return (
    <AllocationList
      route={route(job, "/allocations")}
      params={{ namespace: job.Namespace, filter, sort: "live" }}
      watch={watching(job, "Allocation")}
      showNode
      tools={tools}
      empty={none}
    />
  );
}

/** @param {{job: Job}} props */
export function Deployments({ job }) {
  /** @type {(it: Deployment, field: keyof DeploymentState) => number} */
  const sum = (it, field) => Object.values(it.TaskGroups).reduce((all, group) => all + Number(group[field]), 0);
  /** @type {Column<Deployment>[]} */
  const columns = [
    {
      title: "Version",
      cell: (it) => (
        <a href={jobLink(job, "versions") + queryOf({ version: it.JobVersion })}>Version {it.JobVersion}</a>
      ),
    },
    {
      title: "Status",
      cell: (it) => <State of={it.Status} tone={it.Status === "running" ? "busy" : undefined} />,
    },
    { title: "Healthy", cell: (it) => `${sum(it, "HealthyAllocs")} / ${sum(it, "DesiredTotal")}` },
    { title: "Description", kind: "wide wrap", cell: (it) => it.StatusDescription },
    { title: "Started", cell: (it) => <Time at={it.CreateTime} /> },
    { title: "ID", kind: "minor", cell: (it) => <Id id={it.ID} /> },
  ];
  return (
    <List
      label="Deployments"
      route={route(job, "/deployments")}
      params={{ namespace: job.Namespace, reverse: true }}
      watch={watching(job, "Deployment")}
      columns={columns}
      rowKey={byId}
      empty={empty("No deployments", "A new version of a job starts one. Ended deployments are removed after a while.")}
    />
  );
}

/** @type {Column<Evaluation>[]} */
const EVALUATIONS = [
  {
    title: "Evaluation",
    cell: (it) => <Id id={it.ID} href={link(["evaluations"], { currentEval: it.ID })} />,
  },
  { title: "Status", cell: (it) => <State of={it.Status} /> },
  { title: "Trigger", cell: (it) => it.TriggeredBy },
  { title: "Result", kind: "wide", cell: resultOf },
  { title: "Created", cell: (it) => <Time at={it.CreateTime} /> },
];

/** @param {{job: Job}} props */
export const Evaluations = ({ job }) => (
  <List
    label="Evaluations"
    route="/evaluations"
    params={{ namespace: job.Namespace, job: job.ID, reverse: true }}
    watch={watching(job, "Evaluation")}
    columns={EVALUATIONS}
    rowKey={byId}
    empty={empty(
      "No evaluations",
      "Each change of the job or its nodes creates one. Ended evaluations are removed after a while.",
    )}
  />
);

/** @type {(it: ServiceRegistration) => string} */
const addressOf = ({ Address, Port }) =>
  Port ? `${Address.includes(":") ? `[${Address}]` : Address}:${Port}` : Address;

/** @type {Column<ServiceRegistration>[]} */
const INSTANCES = [
  { title: "Service", cell: (it) => it.ServiceName },
  { title: "Checks", cell: (it) => <State of={it.Status} /> },
  {
    title: "Address",
    cell: (it) => (
      <span class="mono id">
        {addressOf(it)}
        <Copy text={addressOf(it)} what="the address" />
      </span>
    ),
  },
  { title: "Allocation", cell: (it) => <Id id={it.AllocID} href={allocationLink(it.AllocID)} /> },
  { title: "Node", cell: (it) => <a href={nodeLink(it.NodeID)}>{it.NodeName}</a> },
  { title: "Tags", kind: "wide muted", cell: (it) => it.Tags?.join(", ") },
];

/** @param {{job: Job, rest: string}} props `rest` names one service. */
export const Services = ({ job, rest }) => (
  <List
    label="Service instances"
    route={route(job, "/services")}
    params={{ namespace: job.Namespace, filter: rest && `ServiceName == ${quote(rest)}` }}
    watch={watching(job, "Service")}
    search={(/** @type {string} */ text) => ({ filter: wordsIn(text, ["ServiceName", "Status", "NodeName"]) })}
    columns={INSTANCES}
    rowKey={byId}
    {...TICKED_INSTANCES}
    empty={empty(
      `No instances ${rest && `of ${rest}`}`,
      "A service block of the job has an instance for each running allocation.",
    )}
  />
);

/** @param {{job: Job}} props */
export function Variables({ job: { ID, ParentID, Namespace } }) {
  const own = `nomad/jobs/${ParentID || ID}`;
  const filter = `Path == "nomad/jobs" or Path == ${quote(own)} or Path contains ${quote(`${own}/`)}`;
  /** @type {Column<Variable>[]} */
  const columns = [
    {
      title: "Path",
      kind: "wide",
      cell: (it) => <a href={link(`variables/var/${it.Path}@${Namespace}`.split("/"))}>{it.Path}</a>,
    },
    { title: "Changed", cell: (it) => <Time at={it.ModifyTime} /> },
  ];
  const command = <Command text={`orch var put -namespace=${Namespace} ${own} KEY=VALUE`} />;
  return (
    <List
      label="Variables"
      route="/vars"
      params={{ namespace: Namespace, prefix: "nomad/jobs", filter }}
      watch={["Variable"]}
      columns={columns}
      rowKey={(/** @type {Variable} */ it) => it.Path}
      empty={empty(
        "No variables",
        `Its tasks may read ${own}, and their own paths below it. Only those that you may list are shown.`,
        command,
      )}
    />
  );
}
