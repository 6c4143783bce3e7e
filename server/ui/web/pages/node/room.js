// The state of nodes and their room, as the list and a node's page show them.
import { mebibytes, megahertz } from "../../core/format.js";
import { Bar } from "../../core/parts.js";
import { useRead } from "../../core/read.js";
import { html } from "../../lib/core.js";

/** @import {NodeRow} from "../cluster/types.js" */

/** @returns {import("../../core/read.js").Read<{Nodes: NodeRow[] | null}>} */
export const useNodes = () => useRead("/orch/overview", { params: { namespace: "*" }, watch: ["Node", "Allocation"] });

/** @param {Pick<NodeRow, "Status" | "Draining" | "Eligible">} node */
export const stateOf = ({ Status, Draining, Eligible }) => (Status !== "ready" ? Status : Draining ? "draining" : Eligible ? Status : "ineligible");

/** @type {(value: number, max: number, format: (amount: number) => string) => import("preact").ComponentChildren} */
export const share = (value, max, format) =>
  html`<${Bar} value=${value} max=${max} tone=${value > 0.9 * max ? "warn" : undefined}>
    ${format(value)} <span class="muted">of ${format(max)}</span>
  <//>`;

/** @param {NodeRow} node */
export const reservedCpu = (node) => share(node.ReservedCPU, node.CPU, megahertz);
/** @param {NodeRow} node */
export const reservedMemory = (node) => share(node.ReservedMemoryMB, node.MemoryMB, mebibytes);
