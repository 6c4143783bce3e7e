// The map: nodes by pool and datacenter, filled by what is reserved and used on them.
import { allocationLink, namespace, navigate, nodeLink } from "../../core/address.js";
import { compareNames, count, mebibytes, megahertz, number } from "../../core/format.js";
import { theme } from "../../core/frame.js";
import { useRead } from "../../core/read.js";
import { useEffect, useRef } from "../../lib/core.js";
import { Bar, Empty, Section, State, toneOf } from "../../parts/basics.js";
import { FilterLine, searchText } from "../../parts/list.js";

/** @import {AllocTile, ClusterProblem, NodeOverview, UsageRow} from "../../core/api_types.js" */
/** @import {UsageOf} from "../usage.js" */

/** More nodes are small boxes on a canvas. */
const MAX_CARDS = 60;
/** More allocations on a node are only counted. */
const MAX_TILES = 120;
/** In pixels. Boxes grow until all together are `mapHeight` high, and name their number of allocations from the size `counted`. */
const BOX = { min: 20, counted: 28, max: 64, gap: 4, mapHeight: 280 };

/** @param {NodeOverview} node */
const stateOf = (node) =>
  node.Status !== "ready" ? node.Status : node.Draining ? "draining" : node.Eligible ? "ready" : "ineligible";

/** @param {{title: string, used?: number, reserved: number, total: number, format: (amount: number) => string}} props */
const Room = ({ title, used, reserved, total, format }) => (
  <div class="room">
    <span class="muted">
      {title} {format(total)}
    </span>
    <span>
      {used !== undefined && `${format(used)} used, `}
      {format(reserved)} reserved
    </span>
    <Bar value={reserved} used={used ?? 0} max={total} />
  </div>
);

/** @param {{node: NodeOverview, used?: UsageRow, toneOfTile: (tile: AllocTile) => string}} props */
function NodeCard({ node, used, toneOfTile }) {
  const tiles = node.Tiles && node.Tiles.length <= MAX_TILES ? node.Tiles : [];
  /** @param {AllocTile} tile */
  const nameOf = ({ JobID, Group }) => (!Group || JobID.includes(Group) ? JobID : `${JobID} ${Group}`);
  // The tiles repeat what the node's page lists, so keyboards and screen readers skip them.
  return (
    <li class={`node card ${toneOf(stateOf(node))}`} data-row>
      <div class="section-head">
        <a href={nodeLink(node.ID)}>{node.Name}</a>
        <State of={stateOf(node)} />
      </div>
      <Room title="CPU" used={used?.CPU} reserved={node.ReservedCPU} total={node.CPU} format={megahertz} />
      <Room
        title="Memory"
        used={used?.MemoryMB}
        reserved={node.ReservedMemoryMB}
        total={node.MemoryMB}
        format={mebibytes}
      />
      <div class={`tiles ${tiles.length <= 12 ? "named" : ""}`} aria-hidden="true" hidden={!tiles.length}>
        {tiles.map((tile) => (
          <a
            key={tile.ID}
            tabindex={-1}
            class={toneOfTile(tile)}
            href={allocationLink(tile.ID)}
            title={`${tile.JobID}, group ${tile.Group}: ${tile.Status}, ${mebibytes(tile.MemoryMB)}`}
          >
            {tiles.length <= 12 && nameOf(tile)}
          </a>
        ))}
      </div>
      <span class="muted">{count(node.Allocations, "allocation")}</span>
    </li>
  );
}

/**
 * The columns of boxes that fill the width of `canvas`, and the distance from one box to the next.
 * @type {(canvas: HTMLCanvasElement, total: number) => [columns: number, step: number]}
 */
function gridOf({ clientWidth: width }, total) {
  const wanted = Math.min(Math.max(Math.sqrt((width * BOX.mapHeight) / total), BOX.min), BOX.max);
  const columns = Math.max(Math.floor(width / wanted), 1);
  return [columns, (width + BOX.gap) / columns];
}

/** @typedef {{nodes: NodeOverview[], total: number, usageOf: UsageOf}} Boxes `total` counts the nodes of all groups, whose boxes have one size. */

/** @type {(canvas: HTMLCanvasElement, boxes: Boxes) => void} */
function draw(canvas, { nodes, total, usageOf }) {
  const [columns, step] = gridOf(canvas, total);
  const [size, height] = [Math.round(step - BOX.gap), Math.ceil(Math.ceil(nodes.length / columns) * step - BOX.gap)];
  canvas.style.height = `${height}px`;
  [canvas.width, canvas.height] = [canvas.clientWidth * devicePixelRatio, height * devicePixelRatio];
  const pen = canvas.getContext("2d");
  if (!pen) return;
  pen.scale(devicePixelRatio, devicePixelRatio);
  // A canvas does not know `light-dark()`, so an element resolves the colours.
  const resolve = (/** @type {string} */ name) => (
    (canvas.style.color = `var(--${name})`),
    getComputedStyle(canvas).color
  );
  const colours = Object.fromEntries(
    ["raised", "accent", "busy", "warn", "bad", "surface", "text"].map((name) => [name, resolve(name)]),
  );
  Object.assign(pen, {
    font: `12px ${getComputedStyle(canvas).fontFamily}`,
    textAlign: "center",
    textBaseline: "middle",
  });
  for (const [index, node] of nodes.entries()) {
    const [x, y] = [Math.round((index % columns) * step), Math.round(Math.floor(index / columns) * step)];
    const [tone, used] = [toneOf(stateOf(node)), usageOf(node)];
    /** @type {(colour: string, share: number, alpha?: number) => void} From the bottom. */
    const fill = (colour, share, alpha = 1) => {
      Object.assign(pen, { fillStyle: colours[colour] ?? colours.raised, globalAlpha: alpha });
      pen.beginPath();
      pen.roundRect(x, y + size * (1 - share), size, size * share, share > 0.9 ? 4 : [0, 0, 4, 4]);
      pen.fill();
    };
    const shareOf = (cpu = 0, memory = 0) =>
      Math.min(Math.max(cpu / (node.CPU || 1), memory / (node.MemoryMB || 1)), 1);
    const solid = tone === "good" ? shareOf(used?.CPU, used?.MemoryMB) : 1;
    fill("raised", 1);
    fill("accent", shareOf(node.ReservedCPU, node.ReservedMemoryMB), 0.35);
    fill(tone === "good" ? "accent" : tone, solid);
    const sign = { good: "", idle: "!", warn: "!", bad: "×", busy: "↓" }[tone];
    pen.fillStyle = colours[solid > 0.5 ? "surface" : "text"] ?? "";
    pen.fillText(size < BOX.counted ? sign : `${sign} ${node.Allocations}`.trim(), x + size / 2, y + size / 2 + 1);
  }
}

/** @param {Boxes} props */
function NodeBoxes(props) {
  const { nodes, total } = props;
  const element = useRef(/** @type {HTMLCanvasElement | null} */ (null));
  useEffect(() => {
    const redraw = () => element.current && draw(element.current, props);
    const ended = new AbortController();
    addEventListener("resize", redraw, { signal: ended.signal });
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw, { signal: ended.signal });
    redraw();
    return () => ended.abort();
  }, [nodes, theme.value]);
  /** @param {MouseEvent} event */
  const nodeAt = ({ target, offsetX, offsetY }) => {
    const [columns, step] = gridOf(/** @type {HTMLCanvasElement} */ (target), total);
    return nodes[Math.floor(offsetY / step) * columns + Math.floor(offsetX / step)];
  };
  /** @param {MouseEvent} event */
  const describe = (event) => {
    const node = nodeAt(event);
    if (element.current)
      element.current.title = node ? `${node.Name}: ${stateOf(node)}, ${count(node.Allocations, "allocation")}` : "";
  };
  /** @param {MouseEvent} event */
  const open = (event) => {
    const node = nodeAt(event);
    if (node) navigate(nodeLink(node.ID));
  };
  const label = `${count(nodes.length, "node")}, ${number(nodes.filter((node) => stateOf(node) === "ready").length)} of them ready`;
  return (
    <div class="card padded">
      <canvas ref={element} class="boxes" role="img" aria-label={label} onPointerMove={describe} onClick={open} />
    </div>
  );
}

/** @type {(node: NodeOverview, word: string) => boolean} */
const describes = (node, word) =>
  [node.Name, node.Datacenter, node.NodePool, stateOf(node)].join(" ").toLowerCase().includes(word);

/** @param {NodeOverview[]} nodes Returns the nodes that match the filter line. */
function useFiltered(nodes) {
  const words = searchText().toLowerCase().split(/\s+/).filter(Boolean);
  // A large cluster has no tiles, so the server looks for the word that can only mean a job.
  const job = words.find((word) => !nodes.some((node) => describes(node, word)));
  const params = { namespace: namespace(), problems: "false", job };
  const { data } = useRead(job ? "/orch/overview" : null, { params, watch: ["Allocation"], keep: true });
  const withJob = new Set(data?.Nodes?.map((it) => it.ID));
  /** @type {(node: NodeOverview, word: string) => boolean} */
  const has = (node, word) =>
    word === job
      ? !data || withJob.has(node.ID)
      : describes(node, word) || !!node.Tiles?.some((it) => it.JobID.toLowerCase().includes(word));
  return nodes.filter((node) => words.every((word) => has(node, word)));
}

/** @param {{nodes: NodeOverview[], problems: ClusterProblem[], usageOf: UsageOf}} props */
export function ClusterMap({ nodes, problems, usageOf }) {
  const shown = useFiltered(nodes).sort((a, b) => compareNames(a.Name, b.Name));
  /** @type {Map<string, NodeOverview[]>} */
  const groups = new Map();
  for (const node of shown) {
    const title = node.NodePool === "default" ? node.Datacenter : `${node.Datacenter}, pool ${node.NodePool}`;
    if (!groups.get(title)?.push(node)) groups.set(title, [node]);
  }
  /** @param {AllocTile} tile */
  const toneOfTile = (tile) => toneOf(problems.find((it) => it.Allocation === tile.ID)?.State ?? tile.Status);
  const filter = <FilterLine label="Filter the map" hint="Node, pool, state or job" />;
  return (
    <Section title="Map" aside={filter}>
      {!shown.length && <Empty title="The filter hides all nodes" />}
      {[...groups]
        .sort(([a], [b]) => a.localeCompare(b))
        .map(([title, own]) => (
          <div class="stack" key={title}>
            <h3>
              {title}{" "}
              <span class="muted">
                · {count(own.length, "node")} ·{" "}
                {count(
                  own.reduce((sum, it) => sum + it.Allocations, 0),
                  "allocation",
                )}
              </span>
            </h3>
            {shown.length > MAX_CARDS ? (
              <NodeBoxes nodes={own} total={shown.length} usageOf={usageOf} />
            ) : (
              <ul class="nodes">
                {own.map((node) => (
                  <NodeCard key={node.ID} node={node} used={usageOf(node)} toneOfTile={toneOfTile} />
                ))}
              </ul>
            )}
          </div>
        ))}
      {shown.length > MAX_CARDS && (
        <p class="muted">
          A box is a node, and its number counts allocations. It fills with CPU or memory, whichever is fuller: pale is
          reserved, solid is used.
          <br />× is down, ↓ draining, ! takes no new work.
        </p>
      )}
    </Section>
  );
}
