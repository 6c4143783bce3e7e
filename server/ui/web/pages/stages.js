// The stages of a rollout, for the pages of the fleet and of a job.
import { number } from "../core/format.js";
import { Table } from "../parts/list.js";

/** @import {StageProgress} from "../core/api_types.js" */

/** @typedef {"Done" | "Failed" | "Away" | "Updating" | "Waiting"} Progress */

/** @type {[Progress, import("../parts/basics.js").Tone][]} */
const PROGRESS = [
  ["Done", "good"],
  ["Failed", "bad"],
  ["Away", "warn"],
  ["Updating", "busy"],
  ["Waiting", "idle"],
];

/** @param {StageProgress} stage The numbers beside the bar have its colours, and so are its legend. */
const bar = (stage) => (
  <span class="stage-bar" aria-hidden="true">
    {PROGRESS.map(
      ([name, tone]) =>
        stage[name] > 0 && <i class={tone} style={{ flexGrow: stage[name] }} title={`${name}: ${stage[name]}`} />,
    )}
  </span>
);

/** @param {{label: string, stages: StageProgress[], title?: string}} props `title` heads the names of the stages. */
export function Stages({ label, stages, title = "Stage" }) {
  /** @type {import("../parts/list.js").Column<StageProgress>[]} */
  const columns = [
    {
      title,
      kind: "stage-name",
      cell: (it) => it.Name || <span class="muted">all {stages.length > 1 && "other "}nodes</span>,
    },
    { title: "Progress", kind: "wide", cell: bar },
    ...PROGRESS.map(([name, tone]) => ({
      title: name,
      kind: "number",
      cell: (/** @type {StageProgress} */ it) => (
        <span class={it[name] ? `toned ${tone}` : "muted"}>{number(it[name])}</span>
      ),
    })),
  ];
  return <Table label={label} columns={columns} rows={stages} rowKey={(/** @type {StageProgress} */ it) => it.Name} />;
}
