// Services with their instances, and the routes and certificates of the ingress.
import { allocationLink, link, logsLink, namespace, nodeLink, splitNamespace } from "../../core/address.js";
import { path } from "../../core/api.js";
import { FilterLine, List, Table, wordsIn } from "../../core/list.js";
import { Bar, Command, Copy, Empty, Id, loaded, Page, State } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html, useEffect, useState } from "../../lib/core.js";
import { byId, isSearched, jobOf, namespaceTag, none, pageOf, tags } from "../cluster/parts.js";
import { TICKED_INSTANCES } from "./bulk.js";
import { Certificates } from "./certificates.js";

/** @import {Column} from "../../core/list.js" */
/** @import {Read} from "../../core/read.js" */
/** @import {Instance, Service} from "../cluster/types.js" */

/** @typedef {{service: Service, protocol: string, name: string, rule: string, entrypoints: string}} Route */

/** Each row reads its own instances, so both numbers bound what the list asks for. */
const [SERVICES_PER_PAGE, COUNTED_INSTANCES] = [20, 200];

/** @param {Service} it */
const keyOf = (it) => `${it.ServiceName}@${it.Namespace}`;
/** @param {Service} it */
const serviceOf = (it) => html`<a href=${link(["services", keyOf(it)])}>${it.ServiceName}</a> ${namespaceTag(it.Namespace)}`;
/** @param {Instance} it */
const isReady = (it) => it.Status === "passing" || it.Status === "warning";

/** @param {Instance} it */
function addressOf({ Address, Port }) {
  const text = Port ? `${Address.includes(":") ? `[${Address}]` : Address}:${Port}` : Address;
  return text ? html`<span class="mono id">${text}<${Copy} text=${text} what="the address ${text}" /></span>` : none;
}

/** @param {{service: Service, onRead: (instances: Instance[]) => void}} props `onRead` fills the other cells of the row. */
function Readiness({ service: { ServiceName, Namespace }, onRead }) {
  const params = { namespace: Namespace, per_page: COUNTED_INSTANCES };
  /** @type {Read<Instance[]>} */
  const { data, headers } = useRead(path`/service/${ServiceName}`, { params, watch: [`Service:${ServiceName}`] });
  useEffect(() => data && onRead(data), [data]);
  if (!data) return none;
  const ready = data.filter(isReady).length;
  return html`<${Bar} value=${ready} max=${data.length} tone=${ready === data.length ? "good" : ready ? "warn" : "bad"}>
    ${ready} of ${headers?.get("X-Nomad-NextToken") && "the first "}${data.length}
  <//>`;
}

/** @param {{services: Service[]}} props */
function ServiceTable({ services }) {
  const [known, setKnown] = useState(/** @type {Record<string, {jobs: Instance[], first?: Instance, size: number}>} */ ({}));
  const [rows, pager] = pageOf(services.filter((it) => isSearched([keyOf(it), ...(it.Tags ?? [])].join(" "))), "services", SERVICES_PER_PAGE);
  /** @type {(service: Service) => (found: Instance[]) => void} */
  const remember = (service) => (found) => {
    const jobs = [...new Map(found.map((it) => [it.JobID, it])).values()];
    setKnown((last) => ({ ...last, [keyOf(service)]: { jobs, first: found.find(isReady) ?? found[0], size: found.length } }));
  };
  /** @param {Service} service */
  const addresses = (service) => {
    const { first, size = 0 } = known[keyOf(service)] ?? {};
    return first && html`${addressOf(first)} ${size > 1 && html`<span class="muted">and more</span>`}`;
  };
  /** @type {Column<Service>[]} */
  const columns = [
    { title: "Service", cell: serviceOf },
    { title: "Ready", cell: (it) => html`<${Readiness} service=${it} onRead=${remember(it)} />` },
    { title: "Job", cell: (it) => known[keyOf(it)]?.jobs.map((job, index) => html`${index > 0 && ", "}${jobOf(job)}`) },
    { title: "Address", cell: addresses },
    { title: "Tags", kind: "wide minor", cell: (it) => tags(it.Tags?.filter((tag) => !/^(traefik\.|urlprefix-)/.test(tag))) },
  ];
  return html`<${FilterLine} label="Filter services" hint="Filter by name or tag" />
    ${rows.length > 0 && html`<${Table} label="Services" columns=${columns} rows=${rows} rowKey=${keyOf} />`}${pager}`;
}

/** @type {(service: Service) => Route[]} The routes that its tags declare, in the dialects of Traefik and fabio. */
function routesOf(service) {
  const all = service.Tags ?? [];
  const pairs = all.map((tag) => /^([^=]*)=?(.*)/s.exec(tag) ?? []);
  const options = new Map(pairs.map(([, name = "", value = ""]) => [name.trim().toLowerCase(), value.trim()]));
  if (options.get("traefik.enable") === "false") return [];
  const routers = new Set([...options.keys()].flatMap((name) => /^traefik\.(?:http|tcp|udp)\.routers\.[^.]+/.exec(name) ?? []));
  const hasFabio = all.some((tag) => tag.startsWith("urlprefix-"));
  if (options.get("traefik.enable") !== "true" && !hasFabio && ![...routers].some((it) => options.has(`${it}.rule`))) return [];
  const routes = [...routers].map((router) => {
    const [, kind, , name] = router.split(".");
    const hasTls = options.get(`${router}.tls`) !== "false" && [...options.keys()].some((it) => it.startsWith(`${router}.tls`));
    const protocol = hasTls ? (kind === "http" ? "https" : "tls") : kind;
    return { service, protocol, name, rule: options.get(`${router}.rule`) ?? "", entrypoints: options.get(`${router}.entrypoints`) ?? "" };
  });
  for (const tag of all.filter((it) => it.startsWith("urlprefix-"))) {
    routes.push({ service, protocol: tag.includes("proto=tcp") ? "tcp" : "http", name: "", rule: tag.slice("urlprefix-".length), entrypoints: "" });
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
    cell: (it) => (it.rule ? html`<code>${it.rule}</code>` : it.protocol === "udp" ? none : "The default rule of the nodes"),
  },
  { title: "Router", kind: "minor", cell: (it) => it.name || none },
  { title: "Entry points", kind: "minor", cell: (it) => it.entrypoints || none },
];

/** @param {{services: Service[]}} props */
function RouteTable({ services }) {
  const routes = services.flatMap(routesOf);
  const [rows, pager] = pageOf(routes.filter((it) => isSearched(`${keyOf(it.service)} ${it.protocol} ${it.name} ${it.rule}`)), "routes");
  const rowKey = (/** @type {Route} */ it) => [keyOf(it.service), it.protocol, it.name, it.rule].join();
  if (!routes.length) {
    return html`<${Empty} title="No routes">
      <p>The ingress brings requests from outside to services that have a tag like this:</p>
      <${Command} text=${"traefik.http.routers.web.rule=Host(`www.example.com`)"} />
    <//>`;
  }
  return html`<${FilterLine} label="Filter routes" hint="Filter by host, path or service" />
    ${rows.length > 0 && html`<${Table} label="Routes" columns=${ROUTES} rows=${rows} rowKey=${rowKey} />`}${pager}
    <p class="muted">These are the routes that tags declare. Nodes serve them if their configuration has an <code>ingress</code> block.</p>`;
}

/** @param {{areRoutes: boolean}} props */
function Catalogue({ areRoutes }) {
  /** @type {Read<{Namespace: string, Services: Service[]}[]>} */
  const read = useRead("/services", { params: { namespace: namespace() }, watch: ["Service"] });
  return loaded(read, "services", (found) => {
    const services = found.flatMap(({ Namespace, Services }) => Services.map((it) => ({ ...it, Namespace })));
    if (areRoutes || services.length) return html`<${areRoutes ? RouteTable : ServiceTable} services=${services} />`;
    return html`<${Empty} title="No services"><p>A job with a <code>service</code> block has an instance here for each allocation that runs.</p><//>`;
  });
}

/** @type {Column<Instance>[]} */
const INSTANCES = [
  { title: "Allocation", cell: (it) => html`<${Id} id=${it.AllocID} href=${allocationLink(it.AllocID)} />` },
  { title: "State", cell: (it) => html`<${State} of=${it.Status} tone=${it.Status === "warning" ? "warn" : undefined} />` },
  { title: "Address", cell: addressOf },
  { title: "Job", cell: (it) => html`${jobOf(it)} <span class="muted">v${it.JobVersion}</span> ${it.Canary && tags(["canary"])}` },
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
    const tabs = [["Services", link(["services"])], ["Routes", link(["services", "routes"])], ["Certificates", link(["services", "certificates"])]];
    return html`<${Page} title="Services" tabs=${tabs}>
      ${rest === "certificates" ? html`<${Certificates} />` : html`<${Catalogue} areRoutes=${rest === "routes"} />`}
    <//>`;
  }
  const { ID: name, Namespace } = splitNamespace(rest);
  const search = (/** @type {string} */ text) => ({ filter: wordsIn(text, ["Status", "Address", "NodeName", "JobID", "AllocID"]) });
  return html`<${Page} title=${name} crumbs=${[["Services", link(["services"])]]} note="In the namespace ${Namespace}">
    <${List} label="Instances" route=${path`/service/${name}`} params=${{ namespace: Namespace }} watch=${[`Service:${name}`]} search=${search}
      hint="Filter by state, address, node or job" columns=${INSTANCES} rowKey=${byId} ...${TICKED_INSTANCES}
      empty=${html`<${Empty} title="No instances"><p>No allocation that runs offers this service.</p><//>`} />
  <//>`;
}
