// The map: nodes by pool and datacenter, filled by what is reserved on them.
import { allocationLink, link, navigate, nodeLink } from "../../core/address.js";
import { compareNames, count, mebibytes, megahertz, number } from "../../core/format.js";
import { theme } from "../../core/frame.js";
import { FilterLine, searchText } from "../../core/list.js";
import { Bar, Empty, Section, State, toneOf } from "../../core/parts.js";
import { html, useEffect, useRef } from "../../lib/core.js";

/** @import {NodeRow, Problem, Tile} from "./types.js" */

/** More nodes are small boxes on a canvas. */
const MAX_CARDS = 60;
/** More allocations on a node are only counted. */
const MAX_TILES = 120;
const BOX = { width: 22, height: 22, gap: 3 };

/** @param {NodeRow} node */
const stateOf = (node) => (node.Status !== "ready" ? node.Status : node.Draining ? "draining" : node.Eligible ? "ready" : "ineligible");

/** @param {{node: NodeRow, toneOfTile: (tile: Tile) => string}} props */
function NodeCard({ node, toneOfTile }) {
  const tiles = node.Tiles && node.Tiles.length <= MAX_TILES ? node.Tiles : [];
  // The tiles repeat what the node's page lists, so keyboards and screen readers skip them.
  return html`<li class="node card ${toneOf(stateOf(node))}" data-row>
    <div class="section-head"><a href=${nodeLink(node.ID)}>${node.Name}</a><${State} of=${stateOf(node)} /></div>
    <div class="room">
      <span class="muted">CPU</span>
      <${Bar} value=${node.ReservedCPU} max=${node.CPU}>${megahertz(node.ReservedCPU)} / ${megahertz(node.CPU)}<//>
      <span class="muted">Memory</span>
      <${Bar} value=${node.ReservedMemoryMB} max=${node.MemoryMB}>${mebibytes(node.ReservedMemoryMB)} / ${mebibytes(node.MemoryMB)}<//>
    </div>
    <div class="tiles ${tiles.length <= 12 ? "named" : ""}" aria-hidden="true" hidden=${!tiles.length}>
      ${tiles.map((tile) => html`<a key=${tile.ID} tabindex="-1" class=${toneOfTile(tile)} href=${allocationLink(tile.ID)}
        title="${tile.JobID}: ${tile.Status}, ${mebibytes(tile.MemoryMB)}">${tiles.length <= 12 && tile.JobID}</a>`)}
    </div>
    <span class="muted">${count(node.Allocations, "allocation")}</span>
  </li>`;
}

/** @param {HTMLCanvasElement} canvas */
const columnsOf = (canvas) => Math.max(Math.floor((canvas.clientWidth + BOX.gap) / (BOX.width + BOX.gap)), 1);

/** @type {(canvas: HTMLCanvasElement, nodes: NodeRow[]) => void} */
function draw(canvas, nodes) {
  const columns = columnsOf(canvas);
  const height = Math.ceil(nodes.length / columns) * (BOX.height + BOX.gap) - BOX.gap;
  canvas.style.height = `${height}px`;
  [canvas.width, canvas.height] = [canvas.clientWidth * devicePixelRatio, height * devicePixelRatio];
  const pen = canvas.getContext("2d");
  if (!pen) return;
  pen.scale(devicePixelRatio, devicePixelRatio);
  // A canvas does not know `light-dark()`, so an element resolves the colours.
  const resolve = (/** @type {string} */ name) => ((canvas.style.color = `var(--${name})`), getComputedStyle(canvas).color);
  const colours = Object.fromEntries(["line", "accent", "busy", "warn", "bad", "surface"].map((name) => [name, resolve(name)]));
  Object.assign(pen, { font: "bold 13px sans-serif", textAlign: "center", textBaseline: "middle" });
  for (const [index, node] of nodes.entries()) {
    const [x, y] = [(index % columns) * (BOX.width + BOX.gap), Math.floor(index / columns) * (BOX.height + BOX.gap)];
    const tone = toneOf(stateOf(node));
    pen.fillStyle = colours[tone] ?? colours.line ?? "";
    pen.fillRect(x, y, BOX.width, BOX.height);
    if (tone === "good") {
      const filled = BOX.height * Math.min(Math.max(node.ReservedCPU / (node.CPU || 1), node.ReservedMemoryMB / (node.MemoryMB || 1)), 1);
      pen.fillStyle = colours.accent ?? "";
      pen.fillRect(x, y + BOX.height - filled, BOX.width, filled);
    } else {
      pen.fillStyle = colours.surface ?? "";
      pen.fillText(tone === "bad" ? "×" : tone === "busy" ? "↓" : "!", x + BOX.width / 2, y + BOX.height / 2 + 1);
    }
  }
}

/** @param {{nodes: NodeRow[]}} props */
function NodeBoxes({ nodes }) {
  const element = useRef(/** @type {HTMLCanvasElement | null} */ (null));
  useEffect(() => {
    const redraw = () => element.current && draw(element.current, nodes);
    const ended = new AbortController();
    addEventListener("resize", redraw, { signal: ended.signal });
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw, { signal: ended.signal });
    redraw();
    return () => ended.abort();
  }, [nodes, theme.value]);
  /** @param {MouseEvent} event */
  const nodeAt = ({ offsetX, offsetY }) => {
    const [columns, column] = [element.current ? columnsOf(element.current) : 0, Math.floor(offsetX / (BOX.width + BOX.gap))];
    return column < columns ? nodes[Math.floor(offsetY / (BOX.height + BOX.gap)) * columns + column] : undefined;
  };
  /** @param {MouseEvent} event */
  const describe = (event) => {
    const node = nodeAt(event);
    if (element.current) element.current.title = node ? `${node.Name}: ${stateOf(node)}, ${count(node.Allocations, "allocation")}` : "";
  };
  /** @param {MouseEvent} event */
  const open = (event) => {
    const node = nodeAt(event);
    if (node) navigate(nodeLink(node.ID));
  };
  const label = `${count(nodes.length, "node")}, ${number(nodes.filter((node) => stateOf(node) === "ready").length)} of them ready`;
  return html`<div class="card padded"><canvas ref=${element} class="boxes" role="img" aria-label=${label} onPointerMove=${describe} onClick=${open} /></div>`;
}

/** @type {(node: NodeRow, words: string[]) => boolean} */
function matches(node, words) {
  const text = [node.Name, node.Datacenter, node.NodePool, stateOf(node), ...(node.Tiles ?? []).map((tile) => tile.JobID)].join(" ").toLowerCase();
  return words.every((word) => text.includes(word));
}

/** @param {{nodes: NodeRow[], problems: Problem[]}} props */
export function ClusterMap({ nodes, problems }) {
  if (!nodes.length) {
    return html`<${Empty} title="No nodes yet"><p>Jobs run on nodes.</p><a class="button" href=${link(["clients"])}>Add a node</a><//>`;
  }
  const words = searchText().toLowerCase().split(/\s+/).filter(Boolean);
  const shown = nodes.filter((node) => matches(node, words)).sort((a, b) => compareNames(a.Name, b.Name));
  /** @type {Map<string, NodeRow[]>} */
  const groups = new Map();
  for (const node of shown) {
    const title = node.NodePool === "default" ? node.Datacenter : `${node.Datacenter}, pool ${node.NodePool}`;
    if (!groups.get(title)?.push(node)) groups.set(title, [node]);
  }
  /** @param {Tile} tile */
  const toneOfTile = (tile) => toneOf(problems.find((it) => it.Allocation === tile.ID)?.State ?? tile.Status);
  const filter = html`<${FilterLine} label="Filter the map" hint="Node, pool, state or job" />`;
  return html`<${Section} title="Map" aside=${filter}>
    ${!shown.length && html`<${Empty} title="The filter hides all nodes" />`}
    ${[...groups].sort(([a], [b]) => a.localeCompare(b)).map(([title, own]) => html`<div class="stack" key=${title}>
      <h3>${title} <span class="muted">· ${count(own.length, "node")} · ${count(own.reduce((sum, it) => sum + it.Allocations, 0), "allocation")}</span></h3>
      ${shown.length > MAX_CARDS
        ? html`<${NodeBoxes} nodes=${own} />`
        : html`<ul class="nodes">${own.map((node) => html`<${NodeCard} key=${node.ID} node=${node} toneOfTile=${toneOfTile} />`)}</ul>`}
    </div>`)}
    ${shown.length > MAX_CARDS &&
    html`<p class="muted">A box is a node, filled by its reserved CPU or memory, whichever is fuller. × is down, ↓ draining, ! takes no new work.</p>`}
  <//>`;
}
