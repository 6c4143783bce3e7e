// Lays out a directed acyclic graph from left to right in layers.

/** @typedef {{from: string, to: string, label: string}} Edge */
/** @typedef {{x: number, y: number, width: number, height: number}} Box */
/** @typedef {{to: string, label: string, x: number, y: number}} Port Edges with the same label join here, and enter their node as one arrow. */

/**
 * A node, or a lane that keeps room in a layer for the edges that pass it. `y` is its middle.
 * @typedef {{layer: number, height: number, y: number, rank: number, before: Set<Slot>, after: Set<Slot>}} Slot
 */

const NODE_WIDTH = 160;
/** Between two layers, edges first bend, and then run straight below their label. */
const [BEND_WIDTH, PORT_WIDTH] = [44, 88];
const PORT_HEIGHT = 22;
const LAYER_WIDTH = NODE_WIDTH + BEND_WIDTH + PORT_WIDTH;
const SWEEPS = 3;

/**
 * The layer of each node: one after the last of its sources.
 * @type {(ids: string[], edges: Edge[]) => Map<string, number>}
 */
function assignLayers(ids, edges) {
  const nodes = new Map(ids.map((id) => [id, { layer: 0, missing: 0, targets: /** @type {string[]} */ ([]) }]));
  const nodeOf = (/** @type {string} */ id) =>
    /** @type {{layer: number, missing: number, targets: string[]}} */ (nodes.get(id));
  for (const { from, to } of edges) {
    nodeOf(from).targets.push(to);
    nodeOf(to).missing++;
  }
  const roots = [...nodes.values()].filter((it) => !it.missing);
  const ready = [...roots];
  for (const node of ready) {
    for (const target of node.targets.map(nodeOf)) {
      target.layer = Math.max(target.layer, node.layer + 1);
      if (!--target.missing) ready.push(target);
    }
  }
  // A root stands next to its first target, so that its edge does not cross the whole graph.
  for (const root of roots)
    if (root.targets.length) root.layer = Math.min(...root.targets.map((id) => nodeOf(id).layer)) - 1;
  return new Map(ids.map((id) => [id, nodeOf(id).layer]));
}

/** @param {Slot[][]} layers Each is sorted by the mean rank of its neighbours, which removes most crossings. */
function reduceCrossings(layers) {
  /** @type {(layer: Slot[], side: "before" | "after") => void} */
  const sort = (layer, side) => {
    for (const slot of layer)
      if (slot[side].size) slot.rank = [...slot[side]].reduce((sum, it) => sum + it.rank, 0) / slot[side].size;
    layer.sort((a, b) => a.rank - b.rank).forEach((slot, rank) => (slot.rank = rank));
  };
  for (const layer of layers) layer.forEach((slot, rank) => (slot.rank = rank));
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const layer of layers) sort(layer, "before");
    for (const layer of layers.toReversed()) sort(layer, "after");
  }
  for (const layer of layers) sort(layer, "before");
}

/** @type {(layers: Slot[][], gap: number) => void} Puts each slot level with its topmost source, or as little below it as there is room. */
function stack(layers, gap) {
  for (const layer of layers) {
    let top = 0;
    for (const slot of layer) {
      const level = slot.before.size ? Math.min(...[...slot.before].map((it) => it.y)) : 0;
      slot.y = Math.max(top + slot.height / 2, level);
      top = slot.y + slot.height / 2 + gap;
    }
  }
}

/** @type {(from: Slot, y: number) => string} The piece of a path from the right side of a slot to the height `y` in the next layer. */
function bend(from, y) {
  const x = from.layer * LAYER_WIDTH + NODE_WIDTH;
  return `H${x}C${x + BEND_WIDTH / 2} ${from.y} ${x + BEND_WIDTH / 2} ${y} ${x + BEND_WIDTH} ${y}`;
}

/**
 * @param {string[]} ids Nodes keep this order in a layer, unless edges would cross.
 * @param {Edge[]} edges
 * @param {{nodeHeight: number, gap: number}} sizes
 * @returns {{width: number, height: number, portWidth: number, boxes: Map<string, Box>, ports: Port[], paths: string[]}}
 *   `paths` has the SVG path of each edge.
 */
export function layOut(ids, edges, { nodeHeight, gap }) {
  /** @type {Slot[][]} */
  const layers = [];
  /** @type {(layer: number, height: number) => Slot} */
  const addSlot = (layer, height) => {
    const slot = { layer, height, y: 0, rank: 0, before: new Set(), after: new Set() };
    while (layers.length <= layer) layers.push([]);
    layers[layer].push(slot);
    return slot;
  };
  const slots = new Map([...assignLayers(ids, edges)].map(([id, layer]) => [id, addSlot(layer, nodeHeight)]));
  const slotOf = (/** @type {string} */ id) => /** @type {Slot} */ (slots.get(id));

  /** @type {Map<string, Slot>} Edges with the same source and label share their lanes. */
  const lanes = new Map();
  /** @type {Map<string, Map<string, Slot[]>>} By target and label, the slots from which edges arrive. */
  const arrivals = new Map(ids.map((id) => [id, new Map()]));
  const routes = edges.map(({ from, to, label }) => {
    const route = [slotOf(from)];
    for (let layer = route[0].layer + 1; layer < slotOf(to).layer; layer++) {
      const key = JSON.stringify([from, label, layer]);
      const lane = lanes.get(key) ?? addSlot(layer, 0);
      lanes.set(key, lane);
      route.push(lane);
    }
    route.forEach((slot, at) => {
      const next = route[at + 1] ?? slotOf(to);
      slot.after.add(next);
      next.before.add(slot);
    });
    arrivals.get(to)?.set(label, [...(arrivals.get(to)?.get(label) ?? []), route[route.length - 1]]);
    return route;
  });
  for (const [id, byLabel] of arrivals) slotOf(id).height = Math.max(nodeHeight, byLabel.size * PORT_HEIGHT);
  reduceCrossings(layers);
  stack(layers, gap);

  const topOf = (/** @type {Slot[]} */ sources) => Math.min(...sources.map((it) => it.y));
  const ports = new Map(
    [...arrivals].map(([to, byLabel]) => {
      const { layer, y } = slotOf(to);
      const labels = [...byLabel].sort(([, a], [, b]) => topOf(a) - topOf(b)).map(([label]) => label);
      return [
        to,
        labels.map((label, at) => ({
          to,
          label,
          x: layer * LAYER_WIDTH - PORT_WIDTH,
          y: y + (at - (labels.length - 1) / 2) * PORT_HEIGHT,
        })),
      ];
    }),
  );
  const paths = routes.map((route, index) => {
    const port = ports.get(edges[index].to)?.find((it) => it.label === edges[index].label);
    const pieces = route.map((slot, at) => bend(slot, route[at + 1]?.y ?? port?.y));
    return `M${route[0].layer * LAYER_WIDTH + NODE_WIDTH} ${route[0].y}${pieces.join("")}`;
  });
  return {
    width: (layers.length - 1) * LAYER_WIDTH + NODE_WIDTH,
    height: layers.flat().reduce((most, it) => Math.max(most, it.y + it.height / 2), 0),
    portWidth: PORT_WIDTH,
    boxes: new Map(
      [...slots].map(([id, { layer, y, height }]) => [
        id,
        { x: layer * LAYER_WIDTH, y: y - height / 2, width: NODE_WIDTH, height },
      ]),
    ),
    ports: [...ports.values()].flat(),
    paths,
  };
}
