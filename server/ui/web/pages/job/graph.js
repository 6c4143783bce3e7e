// The groups of a job with `depends_on`, as a graph or as a table.
import { jobLink, param, setParams } from "../../core/address.js";
import { count, number } from "../../core/format.js";
import { useId, useLayoutEffect, useMemo, useRef, useState } from "../../lib/core.js";
import { Action, Icon, Section, State } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { retry } from "./actions.js";
import { groupLink, needsRetry } from "./api.js";
import { layOut } from "./graph_layout.js";

/** @import {DependencyState, GroupReasons, Job, JobReasons} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */
/** @import {IconName, Tone} from "../../parts/basics.js" */

/** @typedef {{Job: string, Group: string}} Target */

/** @type {Record<string, [Tone, IconName]>} The graph opens at a group of the first stage that has one. */
const STAGES = {
  failed: ["bad", "bad"],
  pending: ["busy", "busy"],
  started: ["busy", "started"],
  waiting: ["idle", "ahead"],
  skipped: ["warn", "skipped"],
  unneeded: ["idle", "skipped"],
  healthy: ["good", "started"],
  completed: ["good", "good"],
};

/** A graph with more nodes draws each on one line. */
const MAX_ROOMY_NODES = 12;

/** @type {(target: Target) => string} */
const idOf = ({ Job, Group }) => JSON.stringify([Job, Group]);
/** @type {(group: GroupReasons) => string} */
const idOfGroup = ({ Name }) => idOf({ Job: "", Group: Name });
/** @type {(target: Target) => string} */
const nameOf = ({ Job, Group }) => (Job && Group ? `group ${Group} of job ${Job}` : Job ? `job ${Job}` : Group);
/** @type {(job: Job, target: Target) => string} */
function linkOf(job, { Job, Group }) {
  const key = { ID: Job || job.ID, Namespace: job.Namespace };
  return Group ? groupLink(key, Group) : jobLink(key);
}

/** @type {(group: GroupReasons) => {of: string, tone: Tone, icon: IconName}} */
function stageOf(group) {
  const of = group.Stage ?? "";
  const [tone, icon] = STAGES[of] ?? ["idle", "idle"];
  return { of, icon, tone };
}

/** @type {(job: Job, group: GroupReasons) => string} The allocations of the current version that run or have completed, of those wanted. */
function progressOf(job, { Stage, Counts, Desired }) {
  const current = (Counts ?? []).filter(
    (it) => it.JobVersion === job.Version && /running|complete/.test(it.ClientStatus),
  );
  // An unchanged group of a service has completed in an earlier version.
  const reached = Stage === "completed" ? Desired : current.reduce((sum, it) => sum + it.Count, 0);
  return `${number(reached)} / ${number(Desired)}`;
}

/** @type {(dependency: DependencyState) => string} */
const describe = (it) => `${nameOf(it)} ${it.Condition} (${it.IsMet ? "met" : "not met"})`;

/** @param {{job: Job, group: GroupReasons}} props */
function GroupNode({ job, group }) {
  const [id, stage, progress] = [useId(), stageOf(group), progressOf(job, group)];
  const title = [`${group.Name}: ${stage.of}`, group.Reasons?.[0]?.Text].filter(Boolean).join("\n");
  return (
    <>
      <a
        class={`graph-node ${stage.tone}`}
        href={groupLink(job, group.Name)}
        data-stage={stage.of}
        title={title}
        aria-describedby={group.DependsOn ? id : undefined}
      >
        <Icon name={stage.icon} />
        <strong>{group.Name}</strong> <span class="toned">{stage.of}</span> <span class="muted">{progress}</span>
      </a>
      {group.DependsOn && (
        <span id={id} class="unseen">
          Depends on {group.DependsOn.map(describe).join(", ")}
        </span>
      )}
    </>
  );
}

/** @param {{job: Job, target: Target}} props */
const OtherJobNode = ({ job, target }) => (
  <a class="graph-node idle other" href={linkOf(job, target)} title={nameOf(target)}>
    <Icon name="jobs" />
    <strong>{target.Job}</strong> <span class="muted">{target.Group ? `group ${target.Group}` : "whole job"}</span>
  </a>
);

/** @type {(frame: HTMLElement, node: Element) => void} Unlike `scrollIntoView`, this leaves the page where it is. */
function reveal(frame, node) {
  const [outer, inner] = [frame.getBoundingClientRect(), node.getBoundingClientRect()];
  if (inner.left < outer.left || inner.right > outer.right)
    frame.scrollLeft += (inner.left + inner.right - outer.left - outer.right) / 2;
  if (inner.top < outer.top || inner.bottom > outer.bottom)
    frame.scrollTop += (inner.top + inner.bottom - outer.top - outer.bottom) / 2;
}

/** @param {{job: Job, groups: GroupReasons[]}} props */
function Graph({ job, groups }) {
  const frame = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [pointed, setPointed] = useState("");
  const edges = groups.flatMap((group) =>
    (group.DependsOn ?? []).map((it) => ({ from: idOf(it), to: idOfGroup(group), label: it.Condition, it })),
  );
  const nodes = new Map([
    ...edges
      .filter(({ it }) => it.Job)
      .map(({ from, it }) => /** @type {const} */ ([from, <OtherJobNode job={job} target={it} />])),
    ...groups.map((group) => /** @type {const} */ ([idOfGroup(group), <GroupNode job={job} group={group} />])),
  ]);
  const isDense = nodes.size > MAX_ROOMY_NODES;
  const { width, height, portWidth, boxes, ports, paths } = useMemo(
    () => layOut([...nodes.keys()], edges, isDense ? { nodeHeight: 30, gap: 8 } : { nodeHeight: 56, gap: 16 }),
    [JSON.stringify([[...nodes.keys()], edges.map(({ from, to, label }) => [from, to, label])])],
  );

  /** @type {(stage: string) => HTMLElement[]} */
  const nodesAt = (stage) => [
    .../** @type {NodeListOf<HTMLElement>} */ (frame.current?.querySelectorAll(`[data-stage="${stage}"]`) ?? []),
  ];
  useLayoutEffect(() => {
    const [first] = ["failed", "pending", "started", "waiting"].flatMap(nodesAt);
    if (frame.current && first) reveal(frame.current, first);
  }, []);
  const visited = useRef(/** @type {HTMLElement | undefined} */ (undefined));
  const visitNext = (/** @type {string} */ stage) => {
    const all = nodesAt(stage);
    visited.current = all[(all.findIndex((it) => it === visited.current) + 1) % all.length];
    visited.current?.focus();
  };

  /** @type {(joined: typeof edges) => string} */
  const classesOf = (joined) =>
    `graph-edge ${joined.every(({ it }) => it.IsMet) ? "met" : ""} ${joined.some((it) => it.from === pointed || it.to === pointed) ? "pointed" : ""}`;
  // The keyboard and screen readers pass the nodes layer by layer.
  const ordered = [...boxes].sort(([, a], [, b]) => a.x - b.x || a.y - b.y);
  const tally = Object.keys(STAGES)
    .map((stage) => groups.filter((it) => it.Stage === stage))
    .filter((it) => it.length);
  return (
    <div class={`card graph ${isDense ? "dense" : ""}`}>
      <div class="graph-frame" ref={frame} tabindex={0} role="group" aria-label="Graph of the groups">
        <div class="graph-canvas" style={{ width: `${width}px`, height: `${height}px` }}>
          <svg width={width} height={height} aria-hidden="true">
            {edges.map((edge, at) => (
              <path class={classesOf([edge])} d={paths[at]} />
            ))}
            {ports.map(({ to, label, x, y }) => (
              <g
                class={classesOf(edges.filter((it) => it.to === to && it.label === label))}
                transform={`translate(${x} ${y})`}
              >
                <path d={`M0 0H${portWidth - 6}`} />
                <path class="graph-arrow" d={`M${portWidth} 0l-7-4v8z`} />
                <text x={portWidth / 2 - 4} y="-5">
                  {label}
                </text>
              </g>
            ))}
          </svg>
          <ol>
            {ordered.map(([id, box]) => (
              <li
                key={id}
                style={{ left: `${box.x}px`, top: `${box.y}px`, width: `${box.width}px`, height: `${box.height}px` }}
                onPointerEnter={() => setPointed(id)}
                onPointerLeave={() => setPointed("")}
                onFocusIn={() => setPointed(id)}
                onFocusOut={() => setPointed("")}
              >
                {nodes.get(id)}
              </li>
            ))}
          </ol>
        </div>
      </div>
      <div class="graph-legend">
        {tally.map((same) => {
          const { of, ...look } = stageOf(same[0]);
          return (
            <button key={of} type="button" title="Go to the next one" onClick={() => visitNext(of)}>
              <State of={`${number(same.length)} ${of}`} {...look} />
            </button>
          );
        })}
        <span class="muted" aria-hidden="true">
          <i class="met" />
          met
          <i />
          not met
        </span>
      </div>
    </div>
  );
}

const NARROW_PIXELS = 600;

/** @type {(job: Job) => Column<GroupReasons>[]} */
const columnsOf = (job) => [
  { title: "Group", cell: (it) => <a href={groupLink(job, it.Name)}>{it.Name}</a> },
  { title: "Stage", cell: (it) => <State {...stageOf(it)} /> },
  { title: "Allocations", cell: (it) => progressOf(job, it) },
  {
    title: "Depends on",
    kind: "wide wrap",
    cell: ({ DependsOn }) =>
      DependsOn && (
        <ul class="graph-dependencies">
          {DependsOn.map((it) => (
            <li>
              <a href={linkOf(job, it)}>{nameOf(it)}</a> {it.Condition}{" "}
              <span class={it.IsMet ? "toned good" : "muted"}>({it.IsMet ? "met" : "not met"})</span>
            </li>
          ))}
        </ul>
      ),
  },
];

/** @param {{job: Job, why: JobReasons}} props Nothing for a job without dependencies. */
export function Dependencies({ job, why }) {
  const groups = why.Groups ?? [];
  if (!groups.some((it) => it.DependsOn)) return null;
  // On a phone, the graph would be cut after its first group.
  const isTable = (param("dependencies") || (innerWidth < NARROW_PIXELS && "table")) === "table";
  const retried = groups.filter(needsRetry).map((it) => it.Name);
  const aside = (
    <>
      <button
        type="button"
        class="button small"
        onClick={() => setParams({ dependencies: isTable ? "graph" : "table" })}
      >
        Show as {isTable ? "graph" : "table"}
      </button>
      {retried.length > 0 && (
        <Action kind="primary" onClick={() => retry(job, retried)}>
          Retry {count(retried.length, "group")}
        </Action>
      )}
    </>
  );
  return (
    <Section title="Dependencies" aside={aside}>
      {isTable ? (
        <Table label="Dependencies by group" columns={columnsOf(job)} rows={groups} rowKey={idOfGroup} />
      ) : (
        <Graph job={job} groups={groups} />
      )}
    </Section>
  );
}
