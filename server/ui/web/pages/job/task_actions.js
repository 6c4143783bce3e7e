// The commands that the tasks of a job declare in their `action` blocks.
import { settings } from "../../core/address.js";
import { quote } from "../../core/api.js";
import { short } from "../../core/format.js";
import { Action, Failure, Section } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { Table } from "../../parts/list.js";
import { byName, getJob, isTemplate, useJob } from "./api.js";

/** @import {AllocListStub, Job, JobAction} from "../../core/api_types.js" */

const MAX_CHOICES = 100;

/** @param {JobAction} action */
const commandOf = ({ Command, Args }) =>
  [Command, ...(Args ?? [])].map((word) => (/\s|^$/.test(word) ? `'${word}'` : word)).join(" ");

/** @type {(job: Job, action: JobAction) => Promise<void>} */
async function askToRun(job, action) {
  const title = `Run ${action.Name}?`;
  const filter = `ClientStatus == "running" and TaskGroup == ${quote(action.TaskGroupName)}`;
  /** @type {AllocListStub[] | Error} */
  const found = await getJob(job, "/allocations", { filter, task_states: "false", per_page: MAX_CHOICES }).catch(
    (error) => error,
  );
  if (found instanceof Error) return ask({ title, body: <Failure error={found} /> });
  if (!found.length) return ask({ title, body: <p>No allocation of {action.TaskGroupName} runs.</p> });
  found.sort(byName);
  ask({
    title,
    body: (
      <>
        <p>This runs a command in the task {action.TaskName}:</p>
        <pre class="card">{commandOf(action)}</pre>
        <label class="field">
          Allocation
          <select name="allocation">
            {found.map((it) => (
              <option value={it.ID}>
                {short(it.ID)} · {it.Name} · {it.NodeName}
              </option>
            ))}
            {found.length > 1 && <option value="">These {found.length}, one after the other</option>}
          </select>
        </label>
      </>
    ),
    action: "Run",
    run: async (form) => {
      const { ActionOutput } = await import("../exec/action.js");
      const allocations = found.filter((it) => [it.ID, ""].includes(String(form.get("allocation"))));
      ask({
        title: `Output of ${action.Name}`,
        body: <ActionOutput job={job} action={action} allocations={allocations} />,
      });
    },
  });
}

/** @param {{job: Job}} props */
export function TaskActions({ job }) {
  const { data } = useJob(job, isTemplate(job) || job.Stop || settings.readOnly ? null : "/actions", "Job");
  /** @type {import("../../parts/list.js").Column<JobAction>[]} */
  const columns = [
    { title: "Action", cell: (it) => it.Name },
    {
      title: "Group and task",
      cell: (it) => (
        <>
          {it.TaskGroupName} <span class="muted">{it.TaskName}</span>
        </>
      ),
    },
    { title: "Command", kind: "wide", cell: (it) => <code title={commandOf(it)}>{commandOf(it)}</code> },
    {
      title: "Run",
      kind: "actions",
      cell: (it) => (
        <Action small label={`Run ${it.Name}`} onClick={() => askToRun(job, it)}>
          Run
        </Action>
      ),
    },
  ];
  return (
    !!data?.length && (
      <Section title="Actions">
        <Table label="Actions of tasks" columns={columns} rows={data} rowKey={JSON.stringify} />
      </Section>
    )
  );
}
