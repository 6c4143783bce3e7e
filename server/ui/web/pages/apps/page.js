// An application: its jobs, the data that they write, and its revisions.
import { jobLink, link, splitNamespace } from "../../core/address.js";
import { path } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, loaded, Page, Section, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { Commit, EVERY_MS, sourceLink, WATCHED } from "../sources/parts.js";
import { AppError, AppWarnings, JOB_COLUMNS, JobsOfApp, ServicesOfApp } from "./details.js";
import { APP_NOUNS, SubjectAndAuthor } from "./parts.js";
import { revertApp } from "./revert.js";

/** @import {Link} from "../../parts/basics.js" */
/** @import {App, AppData, AppRevision} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/** @type {Record<string, string>} */
const STORE_NOUNS = { host: "host volume", csi: "CSI volume", path: "path on the node", engine: "engine volume" };

/** @type {(app: App, mount: AppData) => import("preact").ComponentChildren} */
function writer(app, mount) {
  // A mount names no namespace, and the jobs of a source can be in several.
  const [job, ...namesakes] = app.Jobs.filter((it) => it.ID === mount.Job);
  if (!job || namesakes.length > 0) return mount.Job;
  return <a href={jobLink(job)}>{job.ID}</a>;
}

/** @param {{app: App}} props */
function Data({ app }) {
  // The list is also empty for a token that may not read all of the jobs.
  if (!app.Data.length) return <p class="muted">No volumes or paths to show.</p>;
  /** @type {Column<AppData>[]} */
  const columns = [
    { title: "Job", cell: (it) => writer(app, it) },
    { title: "Task", cell: (it) => it.Task },
    { title: "Mounted at", cell: (it) => <div class="long-name mono">{it.Destination}</div> },
    { title: "Type", cell: (it) => STORE_NOUNS[it.Type] ?? it.Type },
    { title: "Stored in", kind: "wide wrap", cell: (it) => it.Source },
  ];
  // Tasks of the same name in two groups give equal rows.
  const rowKey = (/** @type {AppData} */ mount) => String(app.Data.indexOf(mount));
  return <Table label="Mounts" columns={columns} rows={app.Data} rowKey={rowKey} />;
}

/** @type {(app: App) => Column<AppRevision>[]} */
function revisionColumns(app) {
  /** @param {AppRevision} revision */
  const isCurrent = (revision) => revision.Number === app.Revision?.Number;
  /** @type {Column<AppRevision>[]} */
  const columns = [
    {
      title: "Revision",
      cell: (it) => (
        <>
          {it.Number} {isCurrent(it) && <span class="tag">current</span>}
        </>
      ),
    },
    { title: "Subject", kind: "wide wrap", cell: (it) => <SubjectAndAuthor revision={it} /> },
    { title: "Accepted", cell: (it) => <Time at={it.Time} /> },
  ];
  if (app.Kind === "git") columns.push({ title: "Commit", cell: (it) => <Commit id={it.Commit} /> });
  if (app.Kind === "compose" || app.Kind === "pack") {
    columns.push({
      title: "Actions",
      kind: "actions",
      cell: (it) =>
        !isCurrent(it) && (
          <Action small label={`Revert to revision ${it.Number}`} onClick={() => revertApp(app, it)}>
            Revert
          </Action>
        ),
    });
  }
  return columns;
}

/** @type {(namespace: string, kind: string) => import("../../core/read.js").ReadOptions} */
const readOptions = (namespace, kind) => ({ params: { namespace, kind }, watch: WATCHED, every: EVERY_MS });

/** @param {{app: App}} props */
function Revisions({ app }) {
  const read = useRead(path("/app/{name}/revisions", app.Name), readOptions(app.Namespace, app.Kind));
  const rowKey = (/** @type {AppRevision} */ revision) => String(revision.Number);
  return loaded(read, "the revisions", (revisions) => {
    if (!revisions?.length) return <Empty title="No revision is recorded yet" />;
    return <Table label="Kept revisions" columns={revisionColumns(app)} rows={revisions} rowKey={rowKey} />;
  });
}

/** @param {{kind: string, app: string}} props */
export default function ApplicationPage({ kind, app: name }) {
  const key = splitNamespace(name);
  const read = useRead(path("/app/{name}", key.ID), readOptions(key.Namespace, kind));
  const app = read.data;
  /** @type {Link[]} */
  const crumbs = [["Applications", link(["applications"])]];
  if (!app)
    return (
      <Page title={key.ID} crumbs={crumbs}>
        {loaded(read, "the application", () => null)}
      </Page>
    );

  const source = app.Kind === "git" && (
    <a class="button" href={sourceLink(app)}>
      Open the source
    </a>
  );
  return (
    <Page
      title={app.Name}
      state={app.Status}
      crumbs={crumbs}
      actions={source}
      note={`${APP_NOUNS[app.Kind]} in ${app.Namespace}`}
    >
      {app.Error && <AppError title="The application cannot go on" error={app.Error} losses={app.DataLosses} />}
      <Section title="Jobs">
        <div class="stack">
          {app.Jobs.length ? <JobsOfApp jobs={app.Jobs} columns={JOB_COLUMNS} /> : <Empty title="No jobs" />}
          <AppWarnings warnings={app.Warnings} />
        </div>
      </Section>
      <ServicesOfApp services={app.Services} />
      <Section title="Data">
        <Data app={app} />
      </Section>
      <Section title="Revisions">
        <Revisions app={app} />
      </Section>
    </Page>
  );
}
