// Services with their instances, and the routes and certificates of the ingress.
import { allocationLink, link, logsLink, namespace, nodeLink, splitNamespace } from "../../core/address.js";
import { path, quote } from "../../core/api.js";
import { number } from "../../core/format.js";
import { FilterLine, List, Table, wordsIn } from "../../core/list.js";
import { Bar, Command, Copy, Empty, Id, loaded, Page, State } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html } from "../../lib/core.js";
import { byId, isSearched, jobAnchor, namespaceTag, none, pageOf, tags } from "../cluster/parts.js";
import { TICKED_INSTANCES } from "./bulk.js";
import { Certificates } from "./certificates.js";
import { ServiceTraffic, trafficColumns, useTraffic } from "./traffic.js";

/** @import {ServiceRegistration, ServiceStub,  ServiceSummary} from "../../core/api_types.js" */
/** @import {Column} from "../../core/list.js" */

/** @typedef {ServiceStub & Pick<ServiceSummary, "Namespace">} Service */
/** @typedef {{service: Service, protocol: string, name: string, rule: string, entrypoints: string}} Route */

/** @param {Service} it */
const keyOf = (it) => `${it.ServiceName}@${it.Namespace}`;
/** @param {Service} it */
const serviceOf = (it) =>
  html`<a href=${link(["services", keyOf(it)])}>${it.ServiceName}</a> ${namespaceTag(it.Namespace)}`;

/** @param {{Address: string, Port: number}} it */
function addressOf({ Address, Port }) {
  const text = Port ? `${Address.includes(":") ? `[${Address}]` : Address}:${Port}` : Address;
  return text ? html`<span class="mono id">${text}<${Copy} text=${text} what="the address ${text}" /></span>` : none;
}

/** @param {ServiceSummary} it */
const readiness = ({ Ready, Instances }) =>
  html`<${Bar} value=${Ready} max=${Instances} tone=${Ready === Instances ? "good" : Ready ? "warn" : "bad"}>
    ${number(Ready)} of ${number(Instances)}
  <//>`;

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
        Jobs?.map((JobID, index) => html`${index > 0 && ", "}${jobAnchor({ JobID, Namespace })}`),
    },
    {
      title: "Address",
      cell: (it) =>
        html`${addressOf(it)} ${it.Instances > 1 && html`<span class="muted">+${number(it.Instances - 1)}</span>`}`,
    },
    {
      title: "Tags",
      kind: "rest minor",
      cell: (it) => tags(it.Tags?.filter((tag) => !/^(traefik\.|urlprefix-)/.test(tag))),
    },
  ];
  const empty = html`<${Empty} title="No services">
    <p>A job with a <code>service</code> block has an instance here for each allocation that runs.</p>
  <//>`;
  return html`<${List} label="Services" route="/orch/services" params=${{ namespace: namespace() }} watch=${["Service"]} search=${searchServices}
    hint="Filter by name, or by a whole tag or job" columns=${columns} rowKey=${keyOf} empty=${empty} />`;
}

/** @type {(service: Service) => Route[]} The routes that its tags declare, in the dialects of Traefik and fabio. */
function routesOf(service) {
  const all = service.Tags ?? [];
  const pairs = all.map((tag) => /^([^=]*)=?(.*)/s.exec(tag) ?? []);
  const options = new Map(pairs.map(([, name = "", value = ""]) => [name.trim().toLowerCase(), value.trim()]));
  if (options.get("traefik.enable") === "false") return [];
  const routers = new Set(
    [...options.keys()].flatMap((name) => /^traefik\.(?:http|tcp|udp)\.routers\.[^.]+/.exec(name) ?? []),
  );
  const hasFabio = all.some((tag) => tag.startsWith("urlprefix-"));
  if (options.get("traefik.enable") !== "true" && !hasFabio && ![...routers].some((it) => options.has(`${it}.rule`)))
    return [];
  const routes = [...routers].map((router) => {
    const [, kind, , name] = router.split(".");
    const hasTls =
      options.get(`${router}.tls`) !== "false" && [...options.keys()].some((it) => it.startsWith(`${router}.tls`));
    const protocol = hasTls ? (kind === "http" ? "https" : "tls") : kind;
    return {
      service,
      protocol,
      name,
      rule: options.get(`${router}.rule`) ?? "",
      entrypoints: options.get(`${router}.entrypoints`) ?? "",
    };
  });
  for (const tag of all.filter((it) => it.startsWith("urlprefix-"))) {
    routes.push({
      service,
      protocol: tag.includes("proto=tcp") ? "tcp" : "http",
      name: "",
      rule: tag.slice("urlprefix-".length),
      entrypoints: "",
    });
  }
  return routes.length ? routes : [{ service, protocol: "http", name: "", rule: "", entrypoints: "" }];
}

/** @type {Column<Route>[]} */
const ROUTES = [
  { title: "Service", cell: (it) => serviceOf(it.service) },
  { title: "Protocol", cell: (it) => it.protocol },
  {
    title: "Rule",
    kind: "wide wrap",
    cell: (it) =>
      it.rule ? html`<code>${it.rule}</code>` : it.protocol === "udp" ? none : "The default rule of the nodes",
  },
  { title: "Router", kind: "minor", cell: (it) => it.name || none },
  { title: "Entry points", kind: "minor", cell: (it) => it.entrypoints || none },
];

/** @param {{services: Service[]}} props */
function RouteTable({ services }) {
  const routes = services.flatMap(routesOf);
  const [rows, pager] = pageOf(
    routes.filter((it) => isSearched(`${keyOf(it.service)} ${it.protocol} ${it.name} ${it.rule}`)),
    "routes",
  );
  const rowKey = (/** @type {Route} */ it) => [keyOf(it.service), it.protocol, it.name, it.rule].join();
  /** @param {Route} route */
  const targetOf = ({ service, name }) =>
    name ? { Namespace: service.Namespace, Service: service.ServiceName, Route: name } : undefined;
  const columns = [...ROUTES, ...trafficColumns(useTraffic(namespace()), targetOf)];
  if (!routes.length) {
    return html`<${Empty} title="No routes">
      <p>The ingress brings requests from outside to services that have a tag like this:</p>
      <${Command} text=${"traefik.http.routers.web.rule=Host(`www.example.com`)"} />
    <//>`;
  }
  return html`<${FilterLine} label="Filter routes" hint="Filter by host, path or service" />
    ${rows.length > 0 && html`<${Table} label="Routes" columns=${columns} rows=${rows} rowKey=${rowKey} />`}${pager}
    <p class="muted">These are the routes that tags declare. Nodes serve them if their configuration has an <code>ingress</code> block.</p>`;
}

function Routes() {
  const read = useRead("/services", { params: { namespace: namespace() }, watch: ["Service"] });
  return loaded(
    read,
    "services",
    (found) =>
      html`<${RouteTable} services=${found.flatMap(({ Namespace, Services }) => (Services ?? []).map((it) => ({ ...it, Namespace })))} />`,
  );
}

/** @type {Column<ServiceRegistration>[]} */
const INSTANCES = [
  { title: "Allocation", cell: (it) => html`<${Id} id=${it.AllocID} href=${allocationLink(it.AllocID)} />` },
  {
    title: "State",
    cell: (it) => html`<${State} of=${it.Status} tone=${it.Status === "warning" ? "warn" : undefined} />`,
  },
  { title: "Address", cell: addressOf },
  {
    title: "Job",
    cell: (it) => html`${jobAnchor(it)} <span class="muted">v${it.JobVersion}</span> ${it.Canary && tags(["canary"])}`,
  },
  { title: "Node", cell: (it) => html`<a href=${nodeLink(it.NodeID)}>${it.NodeName}</a>` },
  { title: "Tags", kind: "wide minor", cell: (it) => tags(it.Tags) },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => html`<a class="button small" data-key="l"
      href=${logsLink({ ID: it.JobID, Namespace: it.Namespace }, { alloc: it.AllocID })}>Log</a>`,
  },
];

/** @param {{rest: string}} props `routes`, `certificates`, or `NAME@NAMESPACE`. */
export default function Services({ rest }) {
  if (["", "routes", "certificates"].includes(rest)) {
    const tabs = [
      ["Services", link(["services"])],
      ["Routes", link(["services", "routes"])],
      ["Certificates", link(["services", "certificates"])],
    ];
    return html`<${Page} title="Services" tabs=${tabs}>
      <${rest === "certificates" ? Certificates : rest === "routes" ? Routes : ServiceList} />
    <//>`;
  }
  const { ID: name, Namespace } = splitNamespace(rest);
  const search = (/** @type {string} */ text) => ({
    filter: wordsIn(text, ["Status", "Address", "NodeName", "JobID", "AllocID"]),
  });
  return html`<${Page} title=${name} crumbs=${[["Services", link(["services"])]]} note="In the namespace ${Namespace}">
    <${ServiceTraffic} Namespace=${Namespace} Service=${name} />
    <h2>Instances</h2>
    <${List} label="Instances" route=${path("/service/{service_name}", name)} params=${{ namespace: Namespace }} watch=${[`Service:${name}`]} search=${search}
      hint="Filter by state, address, node or job" columns=${INSTANCES} rowKey=${byId} ...${TICKED_INSTANCES}
      empty=${html`<${Empty} title="No instances"><p>No allocation that runs offers this service.</p><//>`} />
  <//>`;
}
