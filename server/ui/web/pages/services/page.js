// Services with their instances, and the routes and certificates of the ingress.
import { allocationLink, link, logsLink, namespace, nodeLink, splitNamespace } from "../../core/address.js";
import { path, quote } from "../../core/api.js";
import { number } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Bar, Command, Copy, Empty, Id, loaded, Page, Section, Sentence, State } from "../../parts/basics.js";
import { byId, jobAnchor, namespaceTag, none, tags } from "../../parts/cells.js";
import { FilterLine, List, Table, wordsIn } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { RouteState, Url } from "./address.js";
import { TICKED_INSTANCES } from "./bulk.js";
import { Certificates } from "./certificates.js";
import { ServiceTraffic, trafficColumns, useTraffic } from "./traffic.js";

/** @import {Link} from "../../parts/basics.js" */
/** @import {ServiceRegistration, ServiceRoute, ServiceSummary} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @typedef {Pick<ServiceSummary, "ServiceName" | "Namespace">} Service */

const MAX_SLEEPING = 20;

/** @param {Service} it */
const keyOf = (it) => `${it.ServiceName}@${it.Namespace}`;
/** @param {Service} it */
const serviceOf = (it) => (
  <>
    <a href={link(["services", keyOf(it)])}>{it.ServiceName}</a> {namespaceTag(it.Namespace)}
  </>
);

/** @param {{Address: string, Port: number}} it */
function addressOf({ Address, Port }) {
  const text = Port ? `${Address.includes(":") ? `[${Address}]` : Address}:${Port}` : Address;
  return text ? (
    <span class="mono id">
      {text}
      <Copy text={text} what={`the address ${text}`} />
    </span>
  ) : (
    none
  );
}

/** @param {ServiceSummary} it */
const readiness = ({ Ready, Instances }) => (
  <Bar value={Ready} max={Instances} tone={Ready === Instances ? "good" : Ready ? "warn" : "bad"}>
    {number(Ready)} of {number(Instances)}
  </Bar>
);

/** @param {string} text Each word is in the name, or is a tag or a job. */
const searchServices = (text) => ({
  filter: text
    .split(/\s+/)
    .map((it) => `(${wordsIn(it, ["ServiceName"])} or Tags contains ${quote(it)} or Jobs contains ${quote(it)})`)
    .join(" and "),
});

function ServiceList() {
  /** @type {Column<ServiceSummary>[]} */
  const columns = [
    { title: "Service", cell: serviceOf },
    { title: "Ready", cell: readiness },
    ...trafficColumns(useTraffic(namespace()), (/** @type {ServiceSummary} */ it) => ({
      Namespace: it.Namespace,
      Service: it.ServiceName,
      Route: "",
    })),
    {
      title: "Job",
      cell: ({ Jobs, Namespace }) =>
        Jobs?.map((JobID, index) => (
          <>
            {index > 0 && ", "}
            {jobAnchor({ JobID, Namespace })}
          </>
        )),
    },
    {
      title: "Address",
      cell: (it) => (
        <>
          {addressOf(it)} {it.Instances > 1 && <span class="muted">+{number(it.Instances - 1)}</span>}
        </>
      ),
    },
    {
      title: "Tags",
      kind: "rest minor",
      cell: (it) => tags(it.Tags?.filter((tag) => !/^(traefik\.|urlprefix-)/.test(tag))),
    },
  ];
  const empty = (
    <Empty title="No services">
      <p>
        A job with a <code>service</code> block has an instance here for each allocation that runs.
      </p>
    </Empty>
  );
  return (
    <>
      <List
        label="Services"
        route="/orch/services"
        params={{ namespace: namespace() }}
        watch={["Service"]}
        search={searchServices}
        hint="Filter by name, or by a whole tag or job"
        columns={columns}
        rowKey={keyOf}
        empty={empty}
      />
      <SleepingServices />
    </>
  );
}

/** @param {ServiceRoute} it */
const routedService = (it) => serviceOf({ ServiceName: it.Service, Namespace: it.Namespace });

/** @type {Column<ServiceRoute>[]} */
const ROUTES = [
  {
    title: "Address",
    kind: "wide wrap",
    cell: (it) => (
      <>
        {it.URLs.map((url) => (
          <div>
            <Url url={url} />
          </div>
        ))}
        {!it.URLs.length && (
          <>
            <code>{it.Rule || it.Name}</code>
            <p class="muted">
              <Sentence text={it.Note} />
            </p>
          </>
        )}
      </>
    ),
  },
  { title: "State", cell: (it) => <RouteState route={it} /> },
  { title: "Service", cell: routedService },
  { title: "Job", cell: jobAnchor },
  { title: "Router", kind: "minor", cell: (it) => it.Name },
];

const useRoutes = () => useRead("/orch/routes", { params: { namespace: namespace() }, watch: ["Service", "Job"] });

/** @param {{routes: ServiceRoute[]}} props */
function RouteTable({ routes }) {
  const found = routes.filter((it) =>
    isSearched([it.Service, it.Namespace, it.JobID, it.Name, it.Rule, ...it.URLs].join(" ")),
  );
  const [rows, pager] = pageOf(found, "routes");
  const targetOf = (/** @type {ServiceRoute} */ it) => ({
    Namespace: it.Namespace,
    Service: it.Service,
    Route: it.Name,
  });
  const columns = [...ROUTES, ...trafficColumns(useTraffic(namespace()), targetOf)];
  if (!routes.length) {
    return (
      <Empty title="No routes">
        <p>The ingress brings requests from outside to services that have a tag like this:</p>
        <Command text={"traefik.http.routers.web.rule=Host(`www.example.com`)"} />
      </Empty>
    );
  }
  return (
    <>
      <FilterLine label="Filter routes" hint="Filter by host, path or service" />
      {rows.length > 0 && <Table label="Routes" columns={columns} rows={rows} rowKey={JSON.stringify} />}
      {pager}
    </>
  );
}

const Routes = () => loaded(useRoutes(), "routes", (routes) => <RouteTable routes={routes} />);

/** Services without an instance are not in the catalogue, though a request would start one. */
function SleepingServices() {
  const rows = useRoutes().data?.filter((it) => it.Status === "asleep");
  return (
    !!rows?.length && (
      <Section title="Asleep until a request comes">
        <Table label="Sleeping services" columns={ROUTES} rows={rows.slice(0, MAX_SLEEPING)} rowKey={JSON.stringify} />
        {rows.length > MAX_SLEEPING && (
          <p>
            <a href={link(["services", "routes"])}>All routes</a>
          </p>
        )}
      </Section>
    )
  );
}

/** @type {Column<ServiceRegistration>[]} */
const INSTANCES = [
  { title: "Allocation", cell: (it) => <Id id={it.AllocID} href={allocationLink(it.AllocID)} /> },
  {
    title: "State",
    cell: (it) => <State of={it.Status} tone={it.Status === "warning" ? "warn" : undefined} />,
  },
  { title: "Address", cell: addressOf },
  {
    title: "Job",
    cell: (it) => (
      <>
        {jobAnchor(it)} <span class="muted">v{it.JobVersion}</span> {it.Canary && tags(["canary"])}
      </>
    ),
  },
  { title: "Node", cell: (it) => <a href={nodeLink(it.NodeID)}>{it.NodeName}</a> },
  { title: "Tags", kind: "wide minor", cell: (it) => tags(it.Tags) },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <a
        class="button small"
        data-key="l"
        href={logsLink({ ID: it.JobID, Namespace: it.Namespace }, { alloc: it.AllocID })}
      >
        Log
      </a>
    ),
  },
];

/** @param {{rest: string}} props `routes`, `certificates`, or `NAME@NAMESPACE`. */
export default function Services({ rest }) {
  if (["", "routes", "certificates"].includes(rest)) {
    /** @type {Link[]} */
    const tabs = [
      ["Services", link(["services"])],
      ["Routes", link(["services", "routes"])],
      ["Certificates", link(["services", "certificates"])],
    ];
    return (
      <Page title="Services" tabs={tabs}>
        {rest === "certificates" ? <Certificates /> : rest === "routes" ? <Routes /> : <ServiceList />}
      </Page>
    );
  }
  const { ID: name, Namespace } = splitNamespace(rest);
  const search = (/** @type {string} */ text) => ({
    filter: wordsIn(text, ["Status", "Address", "NodeName", "JobID", "AllocID"]),
  });
  return (
    <Page title={name} crumbs={[["Services", link(["services"])]]} note={`In the namespace ${Namespace}`}>
      <ServiceTraffic Namespace={Namespace} Service={name} />
      <h2>Instances</h2>
      <List
        label="Instances"
        route={path("/service/{service_name}", name)}
        params={{ namespace: Namespace }}
        watch={[`Service:${name}`]}
        search={search}
        hint="Filter by state, address, node or job"
        columns={INSTANCES}
        rowKey={byId}
        {...TICKED_INSTANCES}
        empty={
          <Empty title="No instances">
            <p>No allocation that runs offers this service.</p>
          </Empty>
        }
      />
    </Page>
  );
}
