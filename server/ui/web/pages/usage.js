// The CPU, memory and disk that nodes, jobs and allocations use now.
import { mebibytes, megahertz } from "../core/format.js";
import { useRead } from "../core/read.js";
import { DiskBar, none } from "../parts/cells.js";

/** @import {UsageRow} from "../core/api_types.js" */

/** @typedef {{ID: string, Namespace?: string}} Key */
/** @typedef {(of: Key) => UsageRow | undefined} UsageOf `undefined` if the node does not answer. */

/** Servers keep the answers of the nodes this long. */
export const USAGE_EVERY_MS = 5000;

/** @type {Map<string, "CPU" | "MemoryMB">} By the value of the parameter `sort`. */
export const USAGE_SORTS = new Map([
  ["cpu", "CPU"],
  ["memory", "MemoryMB"],
]);

/**
 * @param {"node" | "job" | "allocation"} by
 * @param {Key[]} keys Nothing is read if there are no keys. Nodes are always read all together.
 * @returns {UsageOf}
 */
export function useUsage(by, keys) {
  const named = by === "node" ? {} : { [by === "job" ? "job" : "alloc"]: [...new Set(keys.map((it) => it.ID))].sort() };
  const params = { by, namespace: "*", ...named };
  const { data, error } = useRead(keys.length ? "/orch/usage" : null, { params, every: USAGE_EVERY_MS, keep: true });
  const keyOf = (/** @type {Key} */ it) => (by === "job" ? `${it.ID}@${it.Namespace}` : it.ID);
  const known = new Map(error ? [] : data?.map((it) => [keyOf(it), it]));
  return (key) => known.get(keyOf(key));
}

/** @type {(usageOf: UsageOf, options: {canSort: boolean, kind?: string, suffix?: string}) => import("../parts/list.js").Column<Key>[]} */
export const usageColumns = (usageOf, { canSort, kind = "minor", suffix = "" }) =>
  [...USAGE_SORTS].map(([sort, field]) => ({
    title: (field === "CPU" ? "CPU" : "Memory") + suffix,
    kind: `number ${kind}`,
    sort: canSort ? sort : undefined,
    cell: (row) => {
      const used = usageOf(row)?.[field];
      return used === undefined ? <span class="muted">–</span> : (field === "CPU" ? megahertz : mebibytes)(used);
    },
  }));

/** @param {UsageRow | undefined} row The used part of a node's disk, from 0 to 1; -1 if it is not known. */
export const diskShare = (row) => (row?.DiskMB ? 1 - (row.DiskFreeMB ?? 0) / row.DiskMB : -1);

/** @param {UsageRow | undefined} row Of a node. */
export const diskBar = (row) =>
  row?.DiskMB ? <DiskBar size={row.DiskMB * 2 ** 20} free={(row.DiskFreeMB ?? 0) * 2 ** 20} /> : none;
