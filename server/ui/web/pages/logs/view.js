// The log of a job, an allocation or a task, with its controls.
import { param, preference, setParams } from "../../core/address.js";
import { path } from "../../core/api.js";
import { compareNames, count, number, short } from "../../core/format.js";
import { hasLeader, useRead } from "../../core/read.js";
import { token } from "../../core/session.js";
import { useEffect, useMemo, useState } from "../../lib/core.js";
import { Failure, Notice, State } from "../../parts/basics.js";
import { LogFeed } from "./feed.js";
import { saveFile } from "./save.js";
import { Choice, compileSearch, patternSources, rangeParams, SearchLine } from "./search.js";
import { LogWindow } from "./window.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Line} from "./feed.js" */

/** On a phone, wrapping would cut most words and numbers. */
const wrapping = preference("wrap", String(innerWidth > 600));
const MAX_CHOICES = 200;
const MAX_NAMED_NODES = 3;
/** @type {Record<string, import("../../parts/basics.js").Tone>} */
const TONES = { loading: "busy", live: "good", disconnected: "warn" };

/** @param {Line} line */
const asText = ({ time, alloc, task, stream, text }) =>
  `${time ? new Date(time / 1000).toISOString() : "-"} ${short(alloc)} ${task} ${stream} ${text}\n`;

/** @type {(feed: LogFeed, ofView: (string | false)[]) => string} The head of a download, which must not look complete if it is not. */
function gapsAsText(feed, ofView) {
  const gaps = [...feed.missing.values()].map((it) => `${short(it.Allocation ?? "")} ${it.Error}`.trim());
  if (feed.isCut) gaps.push("older lines are left out");
  if (feed.state === "disconnected") gaps.push("newer lines are missing, because the agent does not answer");
  return [...gaps, ...ofView]
    .filter(Boolean)
    .map((gap) => `# orch: ${gap}\n`)
    .join("");
}

/** @param {{reports: import("../../core/api_types.js").JobLogLine[]}} props */
function Missing({ reports }) {
  const all = [...new Set(reports.map((it) => it.Error))];
  const silent = [...new Set(reports.flatMap((it) => it.SilentNode || []))].sort(compareNames);
  const more = silent.length > MAX_NAMED_NODES ? ` and ${number(silent.length - MAX_NAMED_NODES)} more` : "";
  const summary = `${count(silent.length, "node does", "nodes do")} not answer: ${silent.slice(0, MAX_NAMED_NODES).join(", ")}${more}.`;
  return (
    all.length > 0 && (
      <Notice tone="warn" title="Some output is missing">
        {silent.length > 0 && (
          <p>{hasLeader.value ? summary : "Servers cannot reach any node while the cluster has no leader."}</p>
        )}
        <details open={all.length > silent.length}>
          <summary class="muted">What the agent says</summary>
          <div class="log-reasons" tabindex={0}>
            {all.map((reason) => (
              <p>{reason}</p>
            ))}
          </div>
        </details>
      </Notice>
    )
  );
}

/** @param {{feed: LogFeed, isFiltered: boolean}} props */
function NoLines({ feed, isFiltered }) {
  if (feed.state === "loading") return <p class="log-none loading muted">Asking the nodes…</p>;
  const [title, text] =
    feed.error?.status === 404
      ? ["No lines", "The servers do not know this job, and no node has kept matching lines of it."]
      : feed.error
        ? ["The log cannot be read", ""]
        : feed.missing.size
          ? ["No lines have arrived", "The note above says which nodes did not send theirs."]
          : isFiltered && !param("since")
            ? ["No match in the last lines", "Older lines were not searched: choose a range, or search all kept lines."]
            : isFiltered
              ? ["No line matches", "New lines that match appear here."]
              : [
                  param("since") ? "No output in this range" : "No output yet",
                  "Lines appear here when a task writes to stdout or stderr.",
                ];
  return (
    <div class="log-none empty">
      <strong>{title}</strong>
      <p>{text}</p>
    </div>
  );
}

/** @type {(job: import("../../core/address.js").JobKey) => Map<string, string>} Names such as `web[2]`, by allocation. */
function useInstances(job) {
  const params = { namespace: job.Namespace, task_states: "false", per_page: MAX_CHOICES };
  const { data } = useRead(path("/job/{job_id}/allocations", job.ID), { params, watch: [`Allocation:${job.ID}`] });
  return useMemo(() => new Map(data?.map((it) => [it.ID, it.Name.slice(it.JobID.length + 1)])), [data]);
}

/** @param {Line[]} lines The sources and days that occur, which decide what the columns and choices show. */
function survey(lines) {
  const [allocs, tasks] = [new Set(/** @type {string[]} */ ([])), new Set(/** @type {string[]} */ ([]))];
  for (const line of lines) {
    allocs.add(line.alloc);
    if (line.task) tasks.add(line.task);
  }
  const oldest = lines.find((line) => line.time)?.time ?? Infinity;
  return {
    allocs: [...allocs].slice(-MAX_CHOICES).map(short).sort(),
    tasks: [...tasks],
    hasDays: oldest / 1000 < new Date().setHours(0, 0, 0, 0),
  };
}

/**
 * @param {object} props
 * @param {import("../../core/address.js").JobKey} props.job
 * @param {string} [props.alloc] Without it, the user chooses.
 * @param {string} [props.task] Without it, the user chooses.
 * @param {string[]} [props.tasks] Names to choose from, beside those in the log.
 */
export function LogView({ job, alloc, task, tasks = [] }) {
  const sources = patternSources();
  const isValid = useMemo(() => !compileSearch(sources).problem, sources);
  const chosen = {
    group: param("group"),
    alloc: alloc ?? param("alloc"),
    task: task ?? param("task"),
    type: param("type"),
  };
  const params = { job: job.ID, namespace: job.Namespace, ...chosen, ...rangeParams(isValid) };
  const feed = useMemo(() => new LogFeed(params), [JSON.stringify(params), token.value]);
  useEffect(() => feed.start(), [feed]);
  const version = feed.version.value;

  // A paused view keeps its lines, while the feed goes on.
  const [lastPause, setPause] = useState(/** @type {{feed: LogFeed, lines: Line[], total: number} | null} */ (null));
  const pause = lastPause?.feed === feed ? lastPause : null;
  const held = useMemo(() => pause?.lines ?? feed.lines.slice(), [feed, pause ?? version]);
  const search = useMemo(() => compileSearch(sources), [feed, ...sources]);
  const lines = useMemo(() => search.select(held), [search, held]);
  const seen = useMemo(() => survey(held), [held]);
  const waiting = pause ? feed.total - pause.total : 0;
  const togglePause = () => setPause(pause ? null : { feed, lines: held, total: (held.at(-1)?.id ?? -1) + 1 });
  /** @param {boolean} isAtEnd */
  const onMove = (isAtEnd) => (pause ? isAtEnd && !waiting : !isAtEnd) && togglePause();

  const [isFiltered, wraps] = [sources.some(Boolean), wrapping.value === "true"];
  const names = [...new Set([...tasks, ...seen.tasks])].sort();
  /** @type {(name: string, label: string, all: string, values: string[]) => Children} */
  const choice = (name, label, all, values) => (
    <Choice
      name={name}
      label={label}
      options={[["", all], ...values.map((it) => /** @type {[string, string]} */ ([it, it]))]}
    />
  );
  const state = feed.error?.status === 404 ? "not found" : pause && feed.state === "live" ? "paused" : feed.state;
  const taskWidth = seen.tasks.length > 1 ? Math.min(Math.max(...seen.tasks.map((name) => name.length)), 16) : 0;
  const instances = useInstances(job);
  const instanceWidth = Math.min(Math.max(8, ...[...instances.values()].map((name) => name.length)), 16);
  const download = () =>
    saveFile(`${[job.ID, short(chosen.alloc), chosen.task].filter(Boolean).join("-")}.log`, [
      gapsAsText(feed, [
        isFiltered && "only the lines that match the search",
        waiting > 0 && "newer lines are left out, because the view is paused",
      ]),
      lines.map(asText).join(""),
    ]);

  return (
    <>
      <div class="log-tools">
        <SearchLine />
        <div class="row">
          {chosen.group && choice("group", "Group", "All groups", [])}
          {!alloc && choice("alloc", "Allocation", "All allocations", seen.allocs)}
          {!task && (names.length > 1 || chosen.task) && choice("task", "Task", "All tasks", names)}
          {choice("type", "Stream", "Both streams", ["stdout", "stderr"])}
        </div>
      </div>
      {search.problem && (
        <div role="alert">
          <Notice tone="warn" title={search.problem} />
        </div>
      )}
      {feed.error && ![0, 404].includes(feed.error.status) && <Failure error={feed.error} what="the log" />}
      <Missing reports={[...feed.missing.values()]} />
      {feed.isCut && param("since") && (
        <Notice tone="warn" title={`This range has more lines than the last ${number(feed.lines.length)}`}>
          <p>Search for a text, or choose an allocation. The files of an allocation have all its lines.</p>
        </Notice>
      )}
      <div
        class={`log card ${seen.hasDays ? "has-days" : ""} ${taskWidth ? "has-tasks" : ""}`}
        style={{ "--task": `${taskWidth}ch`, "--instance": `${instanceWidth}ch` }}
      >
        <div class="log-head row">
          <State of={state} tone={TONES[state] ?? "idle"} />
          <span class="muted">
            {lines.length < held.length && `${number(lines.length)} of `}
            {feed.isCut && "the last "}
            {count(held.length, "line")}
          </span>
          {sources[0] && !param("since") && (
            <button type="button" class="button small" onClick={() => setParams({ since: "all" })}>
              Search all kept lines
            </button>
          )}
          <div class="row">
            <button type="button" class="button small" data-key="p" onClick={togglePause}>
              {pause ? "Follow" : "Pause"}
            </button>
            <button
              type="button"
              class="button small"
              data-key="w"
              aria-pressed={wraps}
              onClick={() => (wrapping.value = String(!wraps))}
            >
              Wrap
            </button>
            <button type="button" class="button small" disabled={!lines.length} onClick={download}>
              Download
            </button>
          </div>
        </div>
        <LogWindow
          lines={lines}
          instances={instances}
          pattern={search.pattern}
          wraps={wraps}
          follows={!pause}
          onMove={onMove}
        />
        {!lines.length && <NoLines feed={feed} isFiltered={isFiltered} />}
        {waiting > 0 && (
          <button type="button" class="button primary log-more" onClick={togglePause}>
            {count(waiting, "new line")}
          </button>
        )}
      </div>
    </>
  );
}
