// What the pages of sources share with those of applications and jobs.
import { link } from "../../core/address.js";
import { path } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Notice } from "../../parts/basics.js";

/** @import {JobKey} from "../../core/address.js" */

/** The topics on which the status of a source or another application depends. */
export const WATCHED = ["GitOps", "Job", "Deployment", "Intention"];
/** For what has no event of those topics, such as a task that starts, or the revision of a pack. */
export const EVERY_MS = 5000;

/** @type {(source: {Name: string, Namespace: string}, ...rest: string[]) => string} */
export const sourceLink = (source, ...rest) => link(["sources", `${source.Name}@${source.Namespace}`, ...rest]);

/** @param {{Status: string, Stopped?: boolean}} job The API calls a job healthy that is stopped as its revision says. */
export const statusInApp = ({ Status, Stopped }) => (Stopped && Status === "healthy" ? "stopped" : Status);

/** @param {{Status: string, Stopped?: boolean}[]} jobs */
export const healthyJobs = (jobs) => `${jobs.filter((job) => statusInApp(job) === "healthy").length} of ${jobs.length}`;

/** @param {{id: string}} props */
export const Commit = ({ id }) =>
  id ? (
    <span class="mono" title={id}>
      {id.slice(0, 12)}
    </span>
  ) : (
    <span class="muted">–</span>
  );

/** @param {JobKey} job */
const useOrigin = (job) =>
  useRead(path("/orch/job/{job_id}/source", job.ID), { params: { namespace: job.Namespace }, watch: ["GitOps"] }).data;

/** @param {{job: JobKey}} props Continues the note below the name of a job. */
export function Origin({ job }) {
  const origin = useOrigin(job);
  if (!origin) return null;
  const href = sourceLink({ Name: origin.Source, Namespace: origin.SourceNamespace });
  return (
    <>
      {" "}
      · from <a href={href}>{origin.Source}</a>, {origin.Job.File} at <Commit id={origin.Job.Commit} />
    </>
  );
}

/** @param {{job: JobKey}} props For a dialog that changes the job. */
export function OwnedByGit({ job }) {
  const origin = useOrigin(job);
  if (!origin || origin.Job.Status === "orphaned") return null;
  return (
    <Notice tone="warn" title="Git owns this job">
      <p>
        The source {origin.Source} may undo this. For a lasting change, edit <code>{origin.Job.File}</code>.
      </p>
    </Notice>
  );
}
