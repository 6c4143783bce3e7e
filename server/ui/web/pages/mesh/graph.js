// Callers and callees as a graph, from left to right.
import { compareNames, count, number } from "../../core/format.js";
import { useLayoutEffect, useRef, useState } from "../../lib/core.js";
import { layOut } from "../job/graph_layout.js";
import { callsLink, callsOf, fullName, pairKey, rateOf } from "./calls.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {MeshEdge, MeshName} from "../../core/api_types.js" */

/** @typedef {{from: string, to: string, label: string, edge: MeshEdge}} Arrow */

/** The eye cannot follow more arrows. The table has all pairs. */
const MAX_ARROWS = 20;

/** @param {MeshEdge[]} edges Those with the most errors and denials, then the busiest. */
const mostImportant = (edges) =>
  edges
    .toSorted((a, b) => b.Errors + b.Denials - a.Errors - a.Denials || callsOf(b) - callsOf(a))
    .slice(0, MAX_ARROWS)
    // By name, so that the graph stays in place while the figures change.
    .sort((a, b) => compareNames(pairKey(a), pairKey(b)));

/**
 * The layout takes no cycles, so a call that would close one leads to a second box of its callee.
 * @param {MeshEdge[]} edges
 */
function withoutCycles(edges) {
  /** @type {Map<string, MeshName>} */
  const names = new Map();
  /** @type {Arrow[]} */
  const arrows = [];
  /** @type {(name: MeshName, callers: string[]) => string} Returns the ID of its box. */
  const visit = (name, callers) => {
    const id = callers.includes(fullName(name)) ? `${fullName(name)}\nagain` : fullName(name);
    if (names.has(id)) return id;
    names.set(id, name);
    // With its caller as the label, each arrow gets a port of its own, which has room for its figure.
    for (const edge of edges.filter((it) => fullName(it.Source) === id))
      arrows.push({ from: id, to: visit(edge.Destination, [...callers, id]), label: id, edge });
    return id;
  };
  const callees = new Set(edges.map((it) => fullName(it.Destination)));
  const entries = edges.filter((it) => !callees.has(fullName(it.Source)));
  for (const { Source } of [...entries, ...edges]) visit(Source, []);
  return { names, arrows };
}

/** @type {(edge: MeshEdge, seconds: number) => {tone: string, text: string}} */
function figureOf(edge, seconds) {
  if (edge.Denials) return { tone: "warn", text: `${number(edge.Denials)} denied` };
  if (edge.Errors) return { tone: "bad", text: count(edge.Errors, "error") };
  return { tone: "good", text: rateOf(edge, seconds) };
}

/** @param {{edges: MeshEdge[], seconds: number}} props */
export function CallGraph({ edges, seconds }) {
  const [pointed, setPointed] = useState("");
  const { names, arrows } = withoutCycles(mostImportant(edges));
  const layout = layOut([...names.keys()], arrows, { nodeHeight: 40, gap: 8 });
  const { width, height, portWidth } = layout;

  // A graph that is higher than its frame opens at a failing call.
  const frame = useRef(/** @type {HTMLDivElement | null} */ (null));
  useLayoutEffect(() => {
    const failing = arrows.find(({ edge }) => edge.Errors || edge.Denials);
    frame.current?.scrollTo(0, (layout.boxes.get(failing?.to ?? "")?.y ?? 0) - frame.current.clientHeight / 2);
  }, []);

  /** @type {(arrow: Arrow, index: number) => Children} */
  const drawArrow = ({ to, label, edge }, index) => {
    const port = layout.ports.find((it) => it.to === to && it.label === label);
    const { tone, text } = figureOf(edge, seconds);
    const isPointed = [edge.Source, edge.Destination].map(fullName).includes(pointed);
    return (
      <g class={`graph-edge ${tone} ${isPointed ? "pointed" : ""}`}>
        <path d={`${layout.paths[index]}h${portWidth - 6}`} />
        <g transform={`translate(${port?.x} ${port?.y})`}>
          <path class="graph-arrow" d={`M${portWidth} 0l-7-4v8z`} />
          <text x={portWidth / 2 - 4} y="-5">
            {text}
          </text>
        </g>
      </g>
    );
  };
  /** @param {[string, import("../job/graph_layout.js").Box]} entry */
  const drawBox = ([id, box]) => {
    const name = /** @type {MeshName} */ (names.get(id));
    const point = () => setPointed(fullName(name));
    const leave = () => setPointed("");
    return (
      <li
        key={id}
        style={{ left: `${box.x}px`, top: `${box.y}px`, width: `${box.width}px`, height: `${box.height}px` }}
        onPointerEnter={point}
        onPointerLeave={leave}
        onFocusIn={point}
        onFocusOut={leave}
      >
        <a
          class={`graph-node idle ${id === fullName(name) ? "" : "again"}`}
          href={callsLink(name)}
          title={fullName(name)}
        >
          <strong>{name.Name}</strong>
          {name.Namespace !== "default" && <span class="muted">{name.Namespace}</span>}
        </a>
      </li>
    );
  };

  // The keyboard passes the boxes layer by layer. Screen readers get the arrows from the table.
  const ordered = [...layout.boxes].sort(([, a], [, b]) => a.x - b.x || a.y - b.y);
  return (
    <div class="card graph calls">
      <div class="graph-frame" ref={frame} tabindex={0} role="group" aria-label="Graph of the calls">
        <div class="graph-canvas" style={{ width: `${width}px`, height: `${height}px` }}>
          <svg width={width} height={height} aria-hidden="true">
            {arrows.map(drawArrow)}
          </svg>
          <ol>{ordered.map(drawBox)}</ol>
        </div>
      </div>
      <p class="graph-legend muted">
        {edges.length > MAX_ARROWS &&
          `${MAX_ARROWS} of ${number(edges.length)} pairs: those with errors or denials, then the busiest. `}
        Choose a name to see only its calls.
      </p>
    </div>
  );
}
