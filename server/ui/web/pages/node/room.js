// The state of nodes and their reserved resources, as the list and a node's page show them.
import { mebibytes, megahertz } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Bar } from "../../parts/basics.js";

/** @import {NodeOverview, UsageRow} from "../../core/api_types.js" */

/** @param {string} [node] The ID of the only node to read. */
export const useNodes = (node) =>
  useRead("/orch/overview", { params: { namespace: "*", problems: "false", node }, watch: ["Node", "Allocation"] });

/** @param {Pick<NodeOverview, "Status" | "Draining" | "Eligible">} node */
export const stateOf = ({ Status, Draining, Eligible }) =>
  Status !== "ready" ? Status : Draining ? "draining" : Eligible ? Status : "ineligible";

/** @type {(value: number, max: number, format: (amount: number) => string, used?: number) => import("preact").ComponentChildren} */
export const share = (value, max, format, used) => (
  <Bar value={value} used={used} max={max} tone={value > 0.9 * max ? "warn" : undefined}>
    {format(value)} <span class="muted">of {format(max)}</span>
  </Bar>
);

/** @type {(node: NodeOverview, used?: UsageRow) => import("preact").ComponentChildren} */
export const reservedCpu = (node, used) => share(node.ReservedCPU, node.CPU, megahertz, used?.CPU ?? 0);
/** @type {(node: NodeOverview, used?: UsageRow) => import("preact").ComponentChildren} */
export const reservedMemory = (node, used) =>
  share(node.ReservedMemoryMB, node.MemoryMB, mebibytes, used?.MemoryMB ?? 0);
