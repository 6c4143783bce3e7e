// Lists that arrive whole, and that the browser filters and cuts into pages.
import { param, setParams } from "../core/address.js";
import { number } from "../core/format.js";
import { Empty } from "./basics.js";
import { FilterLine, searchText, Table } from "./list.js";

/** @import {ComponentChildren as Children} from "preact" */

/** @param {string} text Whether it has each word of the filter line. */
export const isSearched = (text) =>
  searchText()
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.toLowerCase().includes(word));

/**
 * One page of rows that arrive all at once, and the buttons that turn it. `nextToken` is the number of rows before it.
 * @template T
 * @param {T[]} rows
 * @param {string} what
 * @returns {[T[], Children]}
 */
export function pageOf(rows, what, size = 50) {
  const asked = Number(param("nextToken"));
  const start = asked > 0 && asked < rows.length ? asked : 0;
  const end = Math.min(start + size, rows.length);
  /** @type {(text: string, key: string, to: number, isOff: boolean) => Children} */
  const turn = (text, key, to, isOff) => (
    <button
      type="button"
      class="button"
      data-key={key}
      disabled={isOff}
      onClick={() => setParams({ nextToken: to || "" })}
    >
      {text}
    </button>
  );
  const pager = (
    <nav class="row end" aria-label={`Pages of ${what}`}>
      <span class="muted">
        {number(start + 1)}–{number(end)} of {number(rows.length)}
      </span>
      {turn("Previous", "[", Math.max(start - size, 0), !start)}
      {turn("Next", "]", end, end === rows.length)}
    </nav>
  );
  return [
    rows.slice(start, end),
    rows.length > size ? pager : !rows.length && <Empty title={`The filter hides all ${what}`} />,
  ];
}

/**
 * Names and values, with a filter line.
 * @param {{label: string, pairs: Record<string, string> | null, actions?: (name: string, value: string) => Children, tools?: Children}} props
 */
export function Pairs({ label, pairs, actions, tools }) {
  const rows = Object.entries(pairs ?? {}).filter((pair) => isSearched(pair.join(" ")));
  /** @type {import("./list.js").Column<[string, string]>[]} */
  const columns = [
    { title: "Name", cell: ([name]) => <code title={name}>{name}</code> },
    { title: "Value", kind: "wide wrap", cell: ([, value]) => value },
  ];
  if (actions) columns.push({ title: "Actions", kind: "actions", cell: (pair) => actions(...pair) });
  const what = label.toLowerCase();
  return (
    <>
      <FilterLine label={`Filter ${what}`}>{tools}</FilterLine>
      {rows.length ? (
        <Table label={label} columns={columns} rows={rows} rowKey={(/** @type {string[]} */ pair) => pair[0]} />
      ) : (
        <Empty title={searchText() ? `The filter hides all ${what}` : `No ${what}`} />
      )}
    </>
  );
}
