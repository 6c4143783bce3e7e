// Tasks that are too small or far too large, and recommendations for their resources.
import { path, put } from "../../core/api.js";
import { mebibytes, megahertz } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Section } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { confirm } from "./actions.js";

/** @import {Job, TaskSize} from "../../core/api_types.js" */

/** Usage has no events, and each read asks nodes. */
const EVERY_MS = 30_000;

/** @type {(size: TaskSize, value?: number) => string} */
const amount = ({ Resource }, value) =>
  value === undefined ? "–" : Resource === "CPU" ? megahertz(value) : mebibytes(value);
/** @type {(size: TaskSize) => string} */
const resource = ({ Resource }) => (Resource === "CPU" ? "CPU" : "Memory");
/** @type {(stats?: TaskSize["Stats"]) => number | undefined} */
const peak = (stats) => stats?.peak ?? stats?.max;

/** @param {{job: Job, size: TaskSize, reload: () => void}} props */
function Choices({ job, size, reload }) {
  if (!size.Recommendation) return null;
  const { ID, Value } = size.Recommendation;
  /** @type {(list: "Apply" | "Dismiss") => () => Promise<void>} */
  const send = (list) => async () => {
    const { Errors } = await put("/recommendations/apply", { [list]: [ID] }).finally(reload);
    if (Errors?.length) throw new Error(Errors[0].Error);
  };
  const what = `${amount(size, Value)} for ${size.Task}`;
  const effect = `This submits a new version of ${job.ID}. Write the value into the job file too, or its next run undoes the change.`;
  const apply = () => confirm(`Reserve ${what}?`, effect, "Apply", send("Apply"), "The recommendation was applied");
  const dismiss = () =>
    confirm(
      `Dismiss ${what}?`,
      "The job stays as it is.",
      "Dismiss",
      send("Dismiss"),
      "The recommendation was dismissed",
    );
  return (
    <>
      <Action small label={`Apply ${what}`} onClick={apply}>
        Apply
      </Action>{" "}
      <Action small label={`Dismiss ${what}`} onClick={dismiss}>
        Dismiss
      </Action>
    </>
  );
}

/** @param {{job: Job}} props */
export function Sizes({ job }) {
  const { data, reload } = useRead(path("/orch/job/{job_id}/sizes", job.ID), {
    params: { namespace: job.Namespace, hints: true },
    every: EVERY_MS,
  });
  if (!data?.length) return null;
  /** @type {import("../../parts/list.js").Column<TaskSize>[]} */
  const columns = [
    {
      title: "Task",
      kind: "wide wrap",
      cell: (it) => (
        <>
          {it.Group} / {it.Task}
          <p class="muted">{it.Hint || String(it.Recommendation?.Meta?.reason ?? "")}</p>
        </>
      ),
    },
    { title: "Resource", cell: resource },
    { title: "Reserved", kind: "number", cell: (it) => amount(it, it.Reserved) },
    { title: "Peak", kind: "number", cell: (it) => amount(it, peak(it.Stats ?? it.Recommendation?.Stats)) },
    { title: "Recommended", kind: "number", cell: (it) => amount(it, it.Recommendation?.Value) },
    { title: "Actions", cell: (it) => <Choices job={job} size={it} reload={reload} /> },
  ];
  const rowKey = (/** @type {TaskSize} */ it) => [it.Group, it.Task, it.Resource].join("\n");
  return (
    <Section title="Task sizes">
      <Table label="Sizes of tasks" columns={columns} rows={data} rowKey={rowKey} />
    </Section>
  );
}
