// Differences: between two versions of a job, between their texts, and those that a plan predicts.
import { count } from "../../core/format.js";
import { useEffect, useMemo, useState } from "../../lib/core.js";
import { structuredPatch } from "../../lib/diff.js";
import { loaded, Notice, Time } from "../../parts/basics.js";
import { sourceOf, useJob } from "./api.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {JobKey} from "../../core/address.js" */
/** @import {AllocMetric, DesiredUpdates, FieldDiff, JobDiff, JobPlanResponse, JobSubmission, TaskDiff, TaskGroupDiff} from "../../core/api_types.js" */

/** @typedef {Pick<JobDiff, "Type"> & Partial<JobDiff & TaskGroupDiff & TaskDiff>} Diff Of a job, a group, a task, or a block. */
/** @typedef {[mark: string, depth: number, text: Children]} Line */

/** @type {Record<string, string>} */
const MARKS = { Added: "+", Deleted: "-", Edited: "~" };
/** @type {Record<string, string>} */
const TONES = { "+": "good", "-": "bad", "@": "muted" };
/** @type {[string, number][]} */
const UNITS = [
  ["h", 3600e9],
  ["m", 60e9],
  ["s", 1e9],
  ["ms", 1e6],
];

/** @type {(old: string, now: string, depth?: number) => Line[]} */
function textLines(old, now, depth = 0) {
  const patch = structuredPatch("", "", `${old.trimEnd()}\n`, `${now.trimEnd()}\n`, "", "", {
    context: 3,
    timeout: 1000,
  });
  if (!patch) return [["@", depth, "The texts differ too much to compare them"]];
  /** @type {(line: string) => Line} */
  const split = (line) => [line.charAt(0), depth, line.slice(1)];
  return patch.hunks.flatMap((hunk) => [`@line ${hunk.newStart}`, ...hunk.lines].map(split));
}

/** @type {(name: string, value: string) => string} The API gives durations in nanoseconds. */
function shown(name, value) {
  const isDuration =
    /^\w*(Time|Timeout|Deadline|Delay|Interval|Splay|Grace|Duration|TTL|After)$/.test(name) && +value > 0;
  const unit = isDuration && UNITS.find(([, size]) => +value % size === 0);
  return unit ? +value / unit[1] + unit[0] : value || '""';
}

/** @type {(notes?: string[] | null) => Children} */
const notes = (notes) =>
  notes?.map((it) => (
    <>
      {" "}
      <span class="tag">{it}</span>
    </>
  ));

/** @type {(field: FieldDiff, depth: number) => Line[]} */
function fieldLines({ Type, Name, Old, New, Annotations }, depth) {
  const mark = MARKS[Type];
  if (!mark) return [];
  if (Old.includes("\n") || New.includes("\n")) return [[mark, depth, Name], ...textLines(Old, New, depth + 1)];
  const value =
    mark === "~" ? (
      <>
        <del>{shown(Name, Old)}</del> → <ins>{shown(Name, New)}</ins>
      </>
    ) : (
      shown(Name, Old || New)
    );
  return [
    [
      mark,
      depth,
      <>
        {Name}: {value}
        {notes(Annotations)}
      </>,
    ],
  ];
}

/** @type {(diff: Diff, depth: number) => Line[]} */
function jobLines(diff, depth) {
  /** @type {(parts: Diff[] | null | undefined, kind?: string) => Line[]} */
  const blocks = (parts, kind) =>
    (parts ?? [])
      .filter((it) => MARKS[it.Type])
      .flatMap((it) => {
        /** @type {Line} */
        const head = [
          MARKS[it.Type] ?? "",
          depth,
          <>
            <b>{kind ? `${kind} "${it.Name}"` : it.Name}</b>
            {notes(it.Annotations)}
          </>,
        ];
        return [head, ...jobLines(it, depth + 1)];
      });
  const fields = (diff.Fields ?? []).flatMap((it) => fieldLines(it, depth));
  return [...fields, ...blocks(diff.Objects), ...blocks(diff.TaskGroups, "group"), ...blocks(diff.Tasks, "task")];
}

/** @type {(title: string, lines: Line[], none: string) => Children} */
const card = (title, lines, none) => (
  <div class="card job-diff" role="group" aria-label={title}>
    <h3>{title}</h3>
    {lines.map(([mark, depth, text]) => (
      <div class={`mono ${TONES[mark] ?? ""}`}>
        <span>{mark !== "@" && mark}</span>
        <span style={{ paddingLeft: `${2 * depth}ch` }}>{text}</span>
      </div>
    ))}
    {!lines.length && <p class="muted">{none}</p>}
  </div>
);

/** @param {{diff: Diff}} props */
export const JobChanges = ({ diff }) =>
  card("Changes of the job", jobLines(diff, 0), diff.Type === "None" ? "None" : "Only in other fields");

/** @param {{job: JobKey, from: number, to: number}} props */
export function Comparison({ job, from, to }) {
  const read = useJob(job, "/versions", "Job", { diffs: true, diff_version: from });
  const [sources, setSources] = useState(/** @type {(JobSubmission | null)[]} */ ([]));
  // Without the texts, the changes of the job still answer the question.
  useEffect(() => void Promise.all([sourceOf(job, from), sourceOf(job, to)]).then(setSources, () => {}), []);
  const text = useMemo(() => {
    const [old, now] = sources;
    return old && now && [...textLines(old.Source, now.Source), ...fieldLines(variablesDiff(old, now), 0)];
  }, [sources]);
  return loaded(read, "the version", ({ Versions, Diffs }) => {
    const diff = Diffs?.[Versions.findIndex((it) => it.Version === to)];
    return (
      <div class="columns">
        {diff && <JobChanges diff={diff} />}
        {text && card("Changes of the text", text, "None")}
      </div>
    );
  });
}

/** @param {JobSubmission} submission Its variable file, and a line for each `-var`. */
function variablesOf({ Variables, VariableFlags }) {
  const flags = Object.entries(VariableFlags ?? {}).map(([name, value]) => `-var ${name}=${value}`);
  return [Variables.trim(), ...flags].join("\n").trim();
}

/** @type {(old: JobSubmission, now: JobSubmission) => FieldDiff} */
function variablesDiff(old, now) {
  const [Old, New] = [`${variablesOf(old)}\n`, `${variablesOf(now)}\n`];
  return { Type: Old === New ? "None" : "Edited", Name: "Variables", Old, New, Annotations: null };
}

/** @type {[keyof DesiredUpdates, string][]} */
const PHRASES = [
  ["Place", "starts #"],
  ["Canary", "tests # as a canary"],
  ["DestructiveUpdate", "replaces #"],
  ["InPlaceUpdate", "updates # in place"],
  ["Migrate", "moves #"],
  ["Stop", "stops #"],
];

/** @param {DesiredUpdates[]} groups */
function effectOn(groups) {
  const sum = (/** @type {keyof DesiredUpdates} */ kind) => groups.reduce((all, it) => all + it[kind], 0);
  // The noun stands once: "starts 2 allocations and stops 1".
  const phrases = PHRASES.filter(([kind]) => sum(kind)).map(([kind, phrase], index) =>
    phrase.replace("#", index ? String(sum(kind)) : count(sum(kind), "allocation")),
  );
  if (!phrases.length) return "No allocation starts or stops now.";
  // A plan has only the first step of a rolling update, and counts the allocations of later steps as ignored.
  const later = groups.reduce((all, it) => all + (it.DestructiveUpdate || it.Canary ? it.Ignore : 0), 0);
  const [now, kept] = [new Intl.ListFormat("en").format(phrases), sum("Ignore") - later];
  const rest = later
    ? ` ${sum("Canary") ? "After the promotion" : "As new ones become healthy"}, it replaces up to ${later} more.`
    : "";
  return `This ${now}.${rest}${kept ? ` It leaves ${kept} alone.` : ""}`;
}

/** @param {JobPlanResponse} plan */
export const effectOf = ({ Annotations: { DesiredTGUpdates, PreemptedAllocs: evicted } }) =>
  effectOn(Object.values(DesiredTGUpdates ?? {})) +
  (evicted?.length ? ` It evicts ${count(evicted.length, "allocation")} of other jobs.` : "");

/** @type {(metric: AllocMetric) => string[]} */
const obstacles = (metric) => [
  ...(metric.NodesEvaluated ? [] : ["No node is ready in its node pool and datacenters"]),
  ...Object.entries(metric.ConstraintFiltered ?? {}).map(
    ([reason, nodes]) => `${count(nodes, "node")} excluded: ${reason}`,
  ),
  ...Object.entries(metric.DimensionExhausted ?? {}).map(
    ([reason, nodes]) => `${count(nodes, "node")} without room: ${reason}`,
  ),
  ...(metric.QuotaExhausted ?? []).map((reason) => `Quota: ${reason}`),
];

/** @param {{plan: JobPlanResponse}} props */
export function PlanView({ plan }) {
  const { Annotations, Diff, FailedTGAllocs, NextPeriodicLaunch, Warnings } = plan;
  const groups = Object.entries(Annotations.DesiredTGUpdates ?? {});
  const diff = Diff && <JobChanges diff={Diff} />;
  return (
    <>
      <Notice tone="busy" title={effectOf(plan)}>
        {Diff?.Type === "None" && (
          <p>The job equals its current version, so no version is made, and the stored text stays.</p>
        )}
        {NextPeriodicLaunch && (
          <p>
            Next launch <Time at={NextPeriodicLaunch} />
          </p>
        )}
        {groups.length > 1 &&
          groups.map(([name, it]) => (
            <p>
              Group {name}: {effectOn([it])}
            </p>
          ))}
        {[...new Set(Annotations.PreemptedAllocs?.map((it) => it.JobID))].map((id) => (
          <p>Evicted: allocations of {id}</p>
        ))}
      </Notice>
      {Object.entries(FailedTGAllocs ?? {}).map(([name, it]) => (
        <Notice tone="warn" title={`${count(it.CoalescedFailures + 1, "allocation")} of ${name} would wait for a node`}>
          {obstacles(it).map((text) => (
            <p>{text}</p>
          ))}
        </Notice>
      ))}
      {Warnings && (
        <Notice tone="warn" title="Warnings">
          <p class="job-text">{Warnings.replace(/^\d+ warnings?:/, "").trim()}</p>
        </Notice>
      )}
      {Diff?.Type === "Added" ? (
        <details>
          <summary>The new job, with all defaults</summary>
          {diff}
        </details>
      ) : (
        Diff && Diff.Type !== "None" && diff
      )}
    </>
  );
}
