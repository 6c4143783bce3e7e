// The events of tasks, as bars over time and as a table.
import { duration, millis } from "../../core/format.js";
import { now, Section, State, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { eventMessage, hasEnded, isFailure } from "./state.js";

/** @import {Allocation, TaskEvent} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */
/** @typedef {TaskEvent & {task: string, failed: boolean}} Row */
/** @typedef {{name: "waiting" | "running" | "failed", from: number, to?: number}} Phase */

const TONES = { waiting: "idle", running: "good", failed: "bad" };

/** @param {number} ms As in the log: local, and with its date unless that is today. */
const clock = (ms) => new Date(ms).toLocaleString("sv").slice(ms < new Date().setHours(0, 0, 0, 0) ? 5 : 11);

/**
 * A run that ends in a failure counts as failed as a whole.
 * @param {Row[]} events Of one task, oldest first.
 * @param {boolean} isOver
 */
function phasesOf(events, isOver) {
  /** @type {Phase[]} */
  const phases = [];
  for (const { Type, Time, failed } of events) {
    const last = phases.at(-1);
    if (last && !/^(Started|Terminated|Failed .*|.* Failure)$/.test(Type)) continue;
    if (last) Object.assign(last, { to: millis(Time) }, failed && { name: "failed" });
    phases.push({ name: Type === "Started" ? "running" : "waiting", from: millis(Time) });
  }
  const last = phases.at(-1);
  if (last && isOver) last.to = millis(events.at(-1)?.Time);
  return isOver && phases.length > 1 && last?.name === "waiting" ? phases.slice(0, -1) : phases;
}

/** @param {{alloc: Allocation, tasks: string[], rows: Row[]}} props The table below says the same in words. */
function Timeline({ alloc, tasks, rows }) {
  /** @param {string} task */
  const isOver = (task) => hasEnded(alloc) || alloc.TaskStates?.[task]?.State === "dead";
  const times = rows.map((row) => millis(row.Time));
  const [start, end] = [Math.min(...times), Math.max(...times, tasks.every(isOver) ? 0 : now.value)];
  /** @param {number} ms */
  const share = (ms) => `${(100 * ms) / (end - start || 1)}%`;
  /** @param {Phase} phase */
  const bar = ({ name, from, to = end }) => (
    <span
      class={TONES[name]}
      title={`${name}, ${duration(to - from)}`}
      style={{ left: share(from - start), width: share(to - from) }}
    />
  );
  return (
    <div class="timeline card" aria-hidden="true">
      {tasks.map((task) => (
        <>
          <span>{task}</span>
          <div class="lane">
            {phasesOf(
              rows.filter((row) => row.task === task),
              isOver(task),
            ).map(bar)}
          </div>
        </>
      ))}
      <div class="scale muted">
        <span>{clock(start)}</span>
        <span class="row">
          {Object.entries(TONES).map(([name, tone]) => (
            <span class={`swatch ${tone}`}>{name}</span>
          ))}
        </span>
        <span>{tasks.every(isOver) ? clock(end) : "now"}</span>
      </div>
    </div>
  );
}

/** @param {{alloc: Allocation, tasks: string[]}} props */
export function Events({ alloc, tasks }) {
  /** @type {Row[]} */
  const rows = tasks.flatMap((task) =>
    (alloc.TaskStates?.[task]?.Events ?? []).map((it, ...place) => ({ ...it, task, failed: isFailure(it, ...place) })),
  );
  /** @type {(Column<Row> | false)[]} */
  const columns = [
    { title: "Time", cell: (row) => clock(millis(row.Time)) },
    { title: "Age", kind: "minor muted", cell: (row) => <Time at={row.Time} /> },
    tasks.length > 1 && { title: "Task", cell: (row) => row.task },
    { title: "Event", cell: (row) => (row.failed ? <State of={row.Type} tone="bad" /> : row.Type) },
    {
      title: "Message",
      kind: "wide wrap",
      cell: (row) => (row.Details?.waits_for ? eventMessage(row) : row.DisplayMessage),
    },
  ];
  return (
    rows.length > 0 && (
      <Section title="Events">
        <Timeline alloc={alloc} tasks={tasks} rows={rows} />
        <Table
          label="All events"
          columns={columns.filter((it) => !!it)}
          rows={rows.toReversed().sort((a, b) => b.Time - a.Time)}
          rowKey={(/** @type {Row} */ row) => `${row.task} ${row.Time} ${row.Type} ${row.DisplayMessage}`}
        />
      </Section>
    )
  );
}
