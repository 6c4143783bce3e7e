// The error, jobs, services and warnings of an application, for its page and for the page of its source.
import { jobLink } from "../../core/address.js";
import { count } from "../../core/format.js";
import { Notice, Section, State } from "../../parts/basics.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { statusInApp } from "../sources/parts.js";

/** @import {AppJob, AppService, SourceJob} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @param {{title: string, error: string, losses: string[]}} props A question about data has a title of its own. */
export function AppError({ title, error, losses }) {
  const heading = losses.length > 0 ? "The revision waits for a confirmation" : title;
  return (
    <Notice tone="bad" title={heading}>
      <p class="job-text mono">{error}</p>
    </Notice>
  );
}

/** @param {{losses: string[]}} props */
export function DataLosses({ losses }) {
  return losses.map((line) => <p class="job-text">{line}</p>);
}

/** @param {{warnings: string[]}} props */
export function AppWarnings({ warnings }) {
  if (!warnings.length) return null;
  return (
    <details>
      <summary>{count(warnings.length, "warning")}</summary>
      {warnings.map((text) => (
        <p class="job-text mono">{text}</p>
      ))}
    </details>
  );
}

/** @param {{ID: string, Namespace: string}} job */
export const keyOfJob = (job) => `${job.ID}@${job.Namespace}`;

/** @type {Column<AppJob | SourceJob>[]} */
export const JOB_COLUMNS = [
  { title: "Job", cell: (it) => <a href={jobLink(it)}>{it.ID}</a> },
  { title: "Status", cell: (it) => <State of={statusInApp(it)} /> },
  { title: "File", kind: "minor", cell: (it) => it.File },
  { title: "Reason", kind: "wide wrap", cell: (it) => it.Reason },
];

/**
 * @template {AppJob | SourceJob} T
 * @param {{jobs: T[], columns: Column<T>[]}} props
 */
export function JobsOfApp({ jobs, columns }) {
  const found = jobs.filter((it) => isSearched(`${it.ID} ${statusInApp(it)} ${it.File}`));
  const [rows, pager] = pageOf(found, "jobs");
  return (
    <>
      <FilterLine label="Filter jobs" />
      {rows.length > 0 && <Table label="Jobs" columns={columns} rows={rows} rowKey={keyOfJob} />}
      {pager}
    </>
  );
}

/** @param {{Name: string, Namespace: string}} service */
export const keyOfService = (service) => `${service.Name}@${service.Namespace}`;

/** @type {Column<AppService>[]} */
const SERVICE_COLUMNS = [
  { title: "Service", cell: (it) => it.Name },
  { title: "Status", cell: (it) => <State of={it.Status} /> },
  { title: "File", kind: "minor", cell: (it) => it.File },
  { title: "Reason", kind: "wide wrap", cell: (it) => it.Reason },
];

/** @param {{services: AppService[]}} props */
export function ServicesOfApp({ services }) {
  if (!services.length) return null;
  return (
    <Section title="Services">
      <Table label="Services" columns={SERVICE_COLUMNS} rows={services} rowKey={keyOfService} />
    </Section>
  );
}
