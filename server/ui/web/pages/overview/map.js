// The map: nodes by pool and datacenter, filled by what is reserved and used on them.
import { allocationLink, link, namespace, navigate, nodeLink } from "../../core/address.js";
import { compareNames, count, mebibytes, megahertz, number } from "../../core/format.js";
import { theme } from "../../core/frame.js";
import { FilterLine, searchText } from "../../core/list.js";
import { Bar, Empty, Section, State, toneOf } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html, useEffect, useRef } from "../../lib/core.js";

/** @import {UsageOf, Used} from "../usage.js" */
/** @import {NodeRow, Problem, Tile} from "./types.js" */

/** More nodes are small boxes on a canvas. */
const MAX_CARDS = 60;
/** More allocations on a node are only counted. */
const MAX_TILES = 120;
const BOX = { width: 22, height: 22, gap: 3 };

/** @param {NodeRow} node */
const stateOf = (node) => (node.Status !== "ready" ? node.Status : node.Draining ? "draining" : node.Eligible ? "ready" : "ineligible");

/** @param {{title: string, used?: number, reserved: number, total: number, format: (amount: number) => string}} props */
const Room = ({ title, used, reserved, total, format }) => html`<div class="room">
  <span class="muted">${title} ${format(total)}</span>
  <span>${used !== undefined && `${format(used)} used, `}${format(reserved)} reserved</span>
  <${Bar} value=${reserved} used=${used ?? 0} max=${total} />
</div>`;

/** @param {{node: NodeRow, used?: Used, toneOfTile: (tile: Tile) => string}} props */
function NodeCard({ node, used, toneOfTile }) {
  const tiles = node.Tiles && node.Tiles.length <= MAX_TILES ? node.Tiles : [];
  // The tiles repeat what the node's page lists, so keyboards and screen readers skip them.
  return html`<li class="node card ${toneOf(stateOf(node))}" data-row>
    <div class="section-head"><a href=${nodeLink(node.ID)}>${node.Name}</a><${State} of=${stateOf(node)} /></div>
    <${Room} title="CPU" used=${used?.CPU} reserved=${node.ReservedCPU} total=${node.CPU} format=${megahertz} />
    <${Room} title="Memory" used=${used?.MemoryMB} reserved=${node.ReservedMemoryMB} total=${node.MemoryMB} format=${mebibytes} />
    <div class="tiles ${tiles.length <= 12 ? "named" : ""}" aria-hidden="true" hidden=${!tiles.length}>
      ${tiles.map((tile) => html`<a key=${tile.ID} tabindex="-1" class=${toneOfTile(tile)} href=${allocationLink(tile.ID)}
        title="${tile.JobID}: ${tile.Status}, ${mebibytes(tile.MemoryMB)}">${tiles.length <= 12 && tile.JobID}</a>`)}
    </div>
    <span class="muted">${count(node.Allocations, "allocation")}</span>
  </li>`;
}

/** @param {HTMLCanvasElement} canvas */
const columnsOf = (canvas) => Math.max(Math.floor((canvas.clientWidth + BOX.gap) / (BOX.width + BOX.gap)), 1);

/** @type {(canvas: HTMLCanvasElement, nodes: NodeRow[], usageOf: UsageOf) => void} */
function draw(canvas, nodes, usageOf) {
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
      const used = usageOf(node);
      pen.fillStyle = colours.accent ?? "";
      for (const [alpha, cpu = 0, memory = 0] of [[0.35, node.ReservedCPU, node.ReservedMemoryMB], [1, used?.CPU, used?.MemoryMB]]) {
        const filled = BOX.height * Math.min(Math.max(cpu / (node.CPU || 1), memory / (node.MemoryMB || 1)), 1);
        pen.globalAlpha = alpha ?? 1;
        pen.fillRect(x, y + BOX.height - filled, BOX.width, filled);
      }
    } else {
      pen.fillStyle = colours.surface ?? "";
      pen.fillText(tone === "bad" ? "×" : tone === "busy" ? "↓" : "!", x + BOX.width / 2, y + BOX.height / 2 + 1);
    }
  }
}

/** @param {{nodes: NodeRow[], usageOf: UsageOf}} props */
function NodeBoxes({ nodes, usageOf }) {
  const element = useRef(/** @type {HTMLCanvasElement | null} */ (null));
  useEffect(() => {
    const redraw = () => element.current && draw(element.current, nodes, usageOf);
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

/** @type {(node: NodeRow, word: string) => boolean} */
const describes = (node, word) => [node.Name, node.Datacenter, node.NodePool, stateOf(node)].join(" ").toLowerCase().includes(word);

/** @param {NodeRow[]} nodes Those that the filter line lets through. */
function useFiltered(nodes) {
  const words = searchText().toLowerCase().split(/\s+/).filter(Boolean);
  // A large cluster has no tiles, so the server looks for the word that can only mean a job.
  const job = words.find((word) => !nodes.some((node) => describes(node, word)));
  const params = { namespace: namespace(), problems: "false", job };
  /** @type {import("../../core/read.js").Read<import("./types.js").Overview>} */
  const { data } = useRead(job ? "/orch/overview" : null, { params, watch: ["Allocation"], keep: true });
  const withJob = new Set(data?.Nodes?.map((it) => it.ID));
  /** @type {(node: NodeRow, word: string) => boolean} */
  const has = (node, word) =>
    word === job ? !data || withJob.has(node.ID) : describes(node, word) || !!node.Tiles?.some((it) => it.JobID.toLowerCase().includes(word));
  return nodes.filter((node) => words.every((word) => has(node, word)));
}

/** @param {{nodes: NodeRow[], problems: Problem[], usageOf: UsageOf}} props */
export function ClusterMap({ nodes, problems, usageOf }) {
  const shown = useFiltered(nodes).sort((a, b) => compareNames(a.Name, b.Name));
  if (!nodes.length) {
    return html`<${Empty} title="No nodes yet"><p>Jobs run on nodes.</p><a class="button" href=${link(["clients"])}>Add a node</a><//>`;
  }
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
        ? html`<${NodeBoxes} nodes=${own} usageOf=${usageOf} />`
        : html`<ul class="nodes">
            ${own.map((node) => html`<${NodeCard} key=${node.ID} node=${node} used=${usageOf(node)} toneOfTile=${toneOfTile} />`)}
          </ul>`}
    </div>`)}
    ${shown.length > MAX_CARDS &&
    html`<p class="muted">
      A box is a node, filled by CPU or memory, whichever is fuller: pale is reserved, solid is used. × is down, ↓ draining, ! takes no new work.
    </p>`}
  <//>`;
}
