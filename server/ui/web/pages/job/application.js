// What a job is to its users, at the top of its page: addresses, instances, the last deployment, the next launch, volumes.
import { jobLink, link, param, queryOf, setParams } from "../../core/address.js";
import { path } from "../../core/api.js";
import { number } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Bar, Sentence, State, Time, toneOf } from "../../parts/basics.js";
import { lazy } from "../../parts/lazy.js";
import { Url } from "../services/address.js";
import { isTemplate, useChanges, watching } from "./api.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Job, JobReasons, ServiceRoute, TaskGroup} from "../../core/api_types.js" */

const History = lazy(() => import("../history.js"));

const MAX_URLS = 4;

/** @param {Job} job */
export const useRoutes = (job) =>
  useRead(isTemplate(job) ? null : path("/orch/job/{job_id}/routes", job.ID), {
    params: { namespace: job.Namespace },
    watch: watching(job, "Job Allocation Service"),
  }).data;

/** @param {{title: string, kind?: string, children: Children}} props */
const Fact = ({ title, kind, children }) => (
  <div class={kind}>
    <dt>{title}</dt>
    <dd>{children}</dd>
  </div>
);

/** @param {{routes: ServiceRoute[]}} props */
function Addresses({ routes }) {
  const urls = [...new Set(routes.flatMap((it) => it.URLs))];
  const unserved = routes.filter((it) => it.Status === "unserved");
  return (
    <Fact title={urls.length > 1 ? "Addresses" : "Address"} kind="job-address">
      {urls.slice(0, MAX_URLS).map((url) => (
        <Url key={url} url={url} />
      ))}
      {urls.length > MAX_URLS && (
        <a href={link(["services", "routes"], { search: routes[0]?.JobID })}>{number(urls.length - MAX_URLS)} more</a>
      )}
      {routes.some((it) => it.Status === "asleep") && <p class="muted">Asleep. A request wakes it.</p>}
      {routes
        .filter((it) => it.Status === "contested")
        .slice(0, 1)
        .map((it) => (
          <p class="muted">
            <Sentence text={it.Note} />.
          </p>
        ))}
      {!urls.length && !unserved.length && <code>{routes[0]?.Rule}</code>}
      {unserved.slice(0, 1).map((it) => (
        <p class="muted">
          The route {it.Name} is not served. <Sentence text={it.Note} />.
        </p>
      ))}
    </Fact>
  );
}

/** @param {{job: Job}} props The addresses of its services' instances, for a job without routes. */
function InstanceAddresses({ job }) {
  const services = job.TaskGroups.flatMap((group) => [group, ...group.Tasks].flatMap((it) => it.Services ?? []));
  const { data } = useRead(services.length && !isTemplate(job) ? path("/job/{job_id}/services", job.ID) : null, {
    params: { namespace: job.Namespace },
    watch: watching(job, "Service"),
  });
  /** @param {string} name */
  const speaksHttp = (name) =>
    services.some(
      (it) => it.Name === name && (it.PortLabel === "http" || it.Checks?.some(({ Type }) => Type === "http")),
    );
  // A group in the mesh has addresses that only the mesh reaches.
  const isInMesh = job.TaskGroups.some((group) => group.Networks?.some((it) => it.Mode === "mesh"));
  const urls = (isInMesh ? [] : (data ?? []))
    .filter((it) => it.Port)
    .map(({ ServiceName, Address, Port }) => {
      const host = Address.includes(":") ? `[${Address}]` : Address;
      return `${speaksHttp(ServiceName) ? "http://" : ""}${host}:${Port}`;
    });
  if (!urls.length) return null;
  return (
    <Fact title={urls.length > 1 ? "Addresses" : "Address"} kind="job-address">
      {urls.slice(0, MAX_URLS).map((url) => (
        <Url key={url} url={url} />
      ))}
      {urls.length > MAX_URLS && <a href={jobLink(job, "services")}>{number(urls.length - MAX_URLS)} more</a>}
    </Fact>
  );
}

/** @param {{job: Job, why: JobReasons}} props */
function Instances({ job, why }) {
  // A migration that has completed is not missing from its service.
  const groups = (why.Groups ?? []).filter(
    (it) => job.Type.endsWith("batch") || !/^(completed|unneeded)$/.test(it.Stage ?? ""),
  );
  const running = groups.reduce((sum, it) => sum + it.Running, 0);
  const wanted = groups.reduce((sum, it) => sum + it.Desired, 0);
  const images = new Set(
    job.TaskGroups.flatMap((it) => it.Tasks).map(({ Config }) => Config?.image ?? Config?.module ?? Config?.command),
  );
  const programs = [...images].filter(Boolean).join(", ");
  return (
    <Fact title="Instances">
      <a class="job-figure" href={jobLink(job, "allocations")}>
        {running || (wanted && why.Health !== "complete") ? (
          <Bar value={running} max={wanted} tone={toneOf(why.Health ?? "")}>
            {number(running)} of {number(wanted)}
          </Bar>
        ) : (
          "None"
        )}
      </a>
      <p class="muted one-line" title={programs}>
        {programs}
      </p>
    </Fact>
  );
}

/** @param {{job: Job}} props */
function LastDeployment({ job }) {
  const last = useChanges(job)?.at(-1);
  if (!last) return null;
  return (
    <Fact title={last.Status || job.Type === "service" ? "Last deployment" : "Last change"} kind="job-change">
      <div class="row">
        <a class="job-figure" href={jobLink(job, "versions") + queryOf({ version: last.Version })}>
          <Time at={last.Time} />
        </a>
        {last.Status && <State of={last.Status} tone={last.Status === "running" ? "busy" : undefined} />}
      </div>
      <p class="muted">
        v{last.Version}
        {(last.CommitSubject || last.Summary) && `: ${last.CommitSubject || last.Summary}`}
      </p>
    </Fact>
  );
}

/** @param {{job: Job, why: JobReasons}} props */
function NextLaunch({ job, why }) {
  const { Specs, Spec, TimeZone } = job.Periodic ?? {};
  return (
    <Fact title="Next launch">
      <span class="job-figure">{why.NextLaunch ? <Time at={why.NextLaunch} /> : "None"}</span>
      <p class="muted">
        <code>{(Specs?.length ? Specs : [Spec]).join(", ")}</code> {TimeZone || "UTC"}
      </p>
    </Fact>
  );
}

/** @param {{job: Job}} props */
function Volumes({ job }) {
  const requests = job.TaskGroups.flatMap((group) => Object.values(group.Volumes ?? {}));
  const byName = new Map(requests.map((it) => [it.Source, it]));
  const mounts = new Set(
    job.TaskGroups.flatMap((it) => it.Tasks).flatMap((task) => task.VolumeMounts?.map((it) => it.Destination) ?? []),
  );
  return (
    byName.size > 0 && (
      <Fact title={byName.size > 1 ? "Volumes" : "Volume"}>
        <div class="row">
          {[...byName.values()].map(({ Source, Type }) => (
            <a
              class="job-figure"
              href={link(Type === "csi" ? ["storage", "volumes", "csi"] : ["storage"], {
                search: Source,
                namespace: job.Namespace,
              })}
            >
              {Source}
            </a>
          ))}
        </div>
        <p class="muted one-line">{mounts.size > 0 && `at ${[...mounts].join(", ")}`}</p>
      </Fact>
    )
  );
}

/** @param {{job: Job, why: JobReasons, routes?: ServiceRoute[]}} props */
export const Application = ({ job, why, routes }) => (
  <dl class="job-facts card">
    {!!routes?.length && <Addresses routes={routes} />}
    {routes?.length === 0 && <InstanceAddresses job={job} />}
    {!isTemplate(job) && !job.Stop && <Instances job={job} why={why} />}
    {job.Periodic && !job.Stop && <NextLaunch job={job} why={why} />}
    <LastDeployment job={job} />
    <Volumes job={job} />
  </dl>
);

/** @param {{job: Job, why: JobReasons, routes?: ServiceRoute[], group?: TaskGroup}} props Without `group`, the user chooses. */
export function JobHistory({ job, why, routes, group }) {
  const chosen = group ?? job.TaskGroups.find((it) => it.Name === param("group"));
  const groups = chosen ? [chosen] : job.TaskGroups;
  /** @param {"CPU" | "MemoryMB"} field */
  const reserved = (field) =>
    groups.reduce((sum, { Name, Tasks }) => {
      const running = why.Groups?.find((it) => it.Name === Name)?.Running ?? 0;
      return sum + running * Tasks.reduce((all, task) => all + task.Resources[field], 0);
    }, 0);
  const choose = (/** @type {{currentTarget: HTMLSelectElement}} */ { currentTarget: target }) =>
    setParams({ group: target.value });
  const choice = (
    <select aria-label="Group in the charts" value={chosen?.Name ?? ""} onChange={choose}>
      <option value="">All groups</option>
      {job.TaskGroups.map((it) => (
        <option value={it.Name}>{it.Name}</option>
      ))}
    </select>
  );
  const isRouted = routes?.some((it) => it.Service && it.URLs.length && groups.some(({ Name }) => Name === it.Group));
  return (
    <History
      title="Activity"
      route={path("/orch/job/{job_id}/stats", job.ID)}
      params={{ namespace: job.Namespace, group: chosen?.Name }}
      tools={!group && job.TaskGroups.length > 1 && choice}
      requests={isRouted || undefined}
      limits={{ cpu: reserved("CPU"), memory: reserved("MemoryMB"), name: "reserved" }}
      isOptional={!why.Groups?.some((it) => it.Running)}
    />
  );
}
