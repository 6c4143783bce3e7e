// The output of all allocations of a job as one log. It needs no job: nodes keep the lines of collected ones.
import { jobLink, link, splitNamespace } from "../../core/address.js";
import { path } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Action, Page, toneOf } from "../../parts/basics.js";
import { LogView } from "./view.js";

/** @import {Link} from "../../parts/basics.js" */

/** @param {{job: string}} props */
export default function Logs({ job: name }) {
  const job = splitNamespace(name);
  const params = { namespace: job.Namespace };
  const { data, error } = useRead(path("/job/{job_id}", job.ID), { params, watch: [`Job:${job.ID}`] });
  const watch = ["Job", "Allocation", "Deployment", "Evaluation", "Service"].map((topic) => `${topic}:${job.ID}`);
  const { data: why } = useRead(path("/orch/job/{job_id}/why", job.ID), { params, watch });
  const isGone = error?.status === 404;
  const cause = ["warn", "bad"].includes(toneOf(why?.Health ?? "")) && why?.Summary.Text;
  /** @param {"stop" | "restart"} action */
  const act = async (action) => (await import("../job/actions.js"))[action]([job]);
  const actions = data && !data.Stop && (
    <>
      <Action onClick={() => act("restart")}>Restart job</Action>
      <Action kind="danger" onClick={() => act("stop")}>
        Stop job
      </Action>
    </>
  );
  /** @type {Link} */
  const allJobs = ["Jobs", link(["jobs"])];
  return (
    <Page
      title={`Log of ${job.ID}`}
      state={why?.Health ?? undefined}
      crumbs={isGone ? [allJobs] : [allJobs, [job.ID, jobLink(job)]]}
      note={
        isGone ? "The servers do not know this job. Nodes keep the last lines of a collected job for a while." : cause
      }
      actions={actions}
    >
      <LogView job={job} tasks={data?.TaskGroups.flatMap((group) => group.Tasks.map((task) => task.Name))} />
    </Page>
  );
}
