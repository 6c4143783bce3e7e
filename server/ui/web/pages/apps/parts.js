// Pieces that the pages of applications share with the overview, and with the pages of sources and jobs.
import { jobLink, link } from "../../core/address.js";
import { quote } from "../../core/api.js";
import { useRead } from "../../core/read.js";

/** @import {App, AppKind, AppRevision, Job} from "../../core/api_types.js" */

/** @type {Record<AppKind, string>} */
export const APP_NOUNS = { git: "source", compose: "Compose project", pack: "pack deployment", job: "job" };

/** @param {Pick<App, "Kind" | "Name" | "Namespace">} app A plain job has no page but the job's. */
export function appLink({ Kind, Name, Namespace }) {
  if (Kind === "job") return jobLink({ ID: Name, Namespace });
  return link(["applications", Kind, `${Name}@${Namespace}`]);
}

/** @param {{revision: AppRevision}} props Without access control, a version of a plain job has neither. */
export function SubjectAndAuthor({ revision: { Subject, Author } }) {
  if (!Subject && !Author) return <span class="muted">–</span>;
  return (
    <>
      {Subject} {Author && <span class="muted">by {Author}</span>}
    </>
  );
}

/** The keys of a job's `meta` by which `orch compose` and `orch pack` mark it. */
const MARKS = ["orch.compose", "pack.name"];

/** @param {{job: Job}} props Continues the note below the name of a job. `Origin` does that for the job of a source. */
export function PartOfApp({ job }) {
  // The filter makes the server look at each application of the namespace, so a plain job does not ask.
  const isMarked = MARKS.some((key) => job.Meta?.[key]);
  const hasJob = `any Jobs as job { job.ID == ${quote(job.ParentID || job.ID)} }`;
  const { data } = useRead(isMarked ? "/apps" : null, {
    params: { namespace: job.Namespace, filter: `Kind != "git" and Kind != "job" and (${hasJob})`, per_page: 1 },
  });
  const app = data?.[0];
  if (!app) return null;
  return (
    <>
      {" "}
      · part of the {APP_NOUNS[app.Kind]} <a href={appLink(app)}>{app.Name}</a>
    </>
  );
}
