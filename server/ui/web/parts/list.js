// Tables, and lists that the server filters and cuts into pages.
import { param, setParams, settings } from "../core/address.js";
import { quote } from "../core/api.js";
import { count, number } from "../core/format.js";
import { useRead } from "../core/read.js";
import { useEffect, useRef, useState } from "../lib/core.js";
import { Action, Empty, Icon, loaded } from "./basics.js";
import { hasNotes } from "./dialog.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Params} from "../core/address.js" */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => Children} cell The first link of a row is the one that `j`, `k` and Enter use.
 * @property {string} [kind] Classes: `number` aligns right, `wide` takes the free room, `minor` goes where room lacks,
 *   `spare` on all but a wide screen, `actions`.
 * @property {string} [sort] Value of the parameter `sort`.
 */

/**
 * @template T
 * @typedef {object} TableProps
 * @property {string} label
 * @property {Column<T>[]} columns
 * @property {(row: T) => string} rowKey
 * @property {(row: T) => string} [rowName] For the labels of tick boxes; default: the key.
 * @property {(row: T) => unknown} [rowInputs] All that a row's cells show. While its JSON stays the same, the row is not rendered again.
 * @property {{label: string, run: (rows: T[]) => unknown}[]} [bulk] Actions on the ticked rows.
 */

const PAGE_ROWS = 50;
/** Tables with this many columns have less padding. */
const DENSE_COLUMNS = 10;
const ROW_PIXELS = 34;

/**
 * `rows` in the order in which they were last shown, while `isHeld`. New rows wait.
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => string} rowKey
 * @param {boolean} isHeld
 */
function useSteadyOrder(rows, rowKey, isHeld) {
  const order = useRef(/** @type {string[]} */ ([]));
  const byKey = new Map(rows.map((row) => [rowKey(row), row]));
  const kept = isHeld ? order.current.filter((key) => byKey.has(key)) : [];
  order.current = kept.length ? kept : [...byKey.keys()];
  return order.current.map((key) => /** @type {T} */ (byKey.get(key)));
}

/**
 * Leaves out minor columns, the last first, while the table is wider than its box.
 * The width depends on the contents, so a style sheet cannot do this.
 * @template T
 * @param {Column<T>[]} columns
 */
function useFittingColumns(columns) {
  const table = useRef(/** @type {HTMLTableElement | null} */ (null));
  const [dropped, setDropped] = useState(0);
  const minor = columns.filter((it) => it.kind?.includes("minor"));
  useEffect(() => {
    const [element, ended] = [table.current, new AbortController()];
    const observer = new ResizeObserver(() => {
      const box = element?.parentElement;
      if (!box || box.scrollWidth <= box.clientWidth || dropped >= minor.length) return;
      observer.disconnect();
      setDropped(dropped + 1);
    });
    if (element) observer.observe(element);
    addEventListener("resize", () => setDropped(0), { signal: ended.signal });
    return () => (observer.disconnect(), ended.abort());
  }, [dropped, minor.length]);
  const hidden = minor.toReversed().slice(0, dropped);
  return { table, fitting: columns.filter((it) => !hidden.includes(it)) };
}

/** @param {{column: Column<any>, defaultSort?: string}} props */
function Heading({ column, defaultSort }) {
  const { title, kind, sort } = column;
  const [isSorted, isReversed] = [!!sort && (param("sort") || defaultSort) === sort, param("desc") === "true"];
  const choose = () => setParams({ sort, desc: isSorted && !isReversed, nextToken: "" });
  const text = kind?.includes("actions") ? <span class="unseen">{title}</span> : title;
  return (
    <th scope="col" class={kind} aria-sort={isSorted ? (isReversed ? "descending" : "ascending") : undefined}>
      {sort ? (
        <button type="button" onClick={choose}>
          {text}
        </button>
      ) : (
        text
      )}
    </th>
  );
}

/**
 * @template T
 * @param {TableProps<T> & {rows: T[], defaultSort?: string}} props
 */
export function Table({ label, columns, rows, rowKey, rowName = rowKey, rowInputs, bulk = [], defaultSort }) {
  const [hasPointer, setPointer] = useState(false);
  const [hasFocus, setFocus] = useState(false);
  const [ticked, setTicked] = useState(/** @type {string[]} */ ([]));
  const shown = useSteadyOrder(rows, rowKey, (hasPointer || hasFocus) && !hasNotes());
  // The rows that fit the window are painted first, and the others a frame later.
  const [drawn, setDrawn] = useState(Math.ceil(innerHeight / ROW_PIXELS));
  useEffect(() => void (shown.length > drawn && setDrawn(Infinity)));
  const { table, fitting } = useFittingColumns(columns);
  const chosen = shown.filter((row) => ticked.includes(rowKey(row)));
  const canTick = bulk.length > 0 && !settings.readOnly;
  /** @type {(name: string, isOn: boolean, next: (ticked: string[]) => string[]) => Children} */
  const box = (name, isOn, next) => (
    <input type="checkbox" aria-label={`Select ${name}`} checked={isOn} onChange={() => setTicked(next)} />
  );
  // Preact skips an element that is the same object as in the last render.
  const rendered = useRef(/** @type {Map<string, Children>} */ (new Map()));
  const earlier = rendered.current;
  rendered.current = new Map();
  /** @param {T} row */
  const line = (row) => {
    const key = rowKey(row);
    const isTicked = ticked.includes(key);
    const inputs = rowInputs && JSON.stringify([key, isTicked, fitting.length, rowInputs(row)]);
    const element = (inputs && earlier.get(inputs)) ?? (
      <tr key={key}>
        {canTick && (
          <td class="tick">
            {box(rowName(row), isTicked, (all) => (isTicked ? all.filter((it) => it !== key) : [...all, key]))}
          </td>
        )}
        {fitting.map((column) => (
          <td class={column.kind} data-title={column.title}>
            {column.cell(row)}
          </td>
        ))}
      </tr>
    );
    if (inputs) rendered.current.set(inputs, element);
    return element;
  };
  const areAllTicked = chosen.length === shown.length;
  return (
    <>
      <div class="table card" tabindex={0} role="group" aria-label={label}>
        <table
          ref={table}
          aria-label={label}
          class={columns.length + Number(canTick) >= DENSE_COLUMNS ? "dense" : undefined}
        >
          <thead>
            <tr>
              {canTick && (
                <th class="tick">{box("all", areAllTicked, () => (areAllTicked ? [] : shown.map(rowKey)))}</th>
              )}
              {fitting.map((column) => (
                <Heading column={column} defaultSort={defaultSort} />
              ))}
            </tr>
          </thead>
          <tbody
            onPointerMove={() => setPointer(true)}
            onPointerLeave={() => setPointer(false)}
            onFocusIn={(event) => setFocus(event.currentTarget.querySelector("a:focus-visible") !== null)}
            onFocusOut={() => setFocus(false)}
          >
            {shown.slice(0, drawn).map(line)}
          </tbody>
        </table>
      </div>
      {rows.length > shown.length && (
        <p class="muted">
          Rows stay in place while you point at them. Move away to see {count(rows.length - shown.length, "new row")}.
        </p>
      )}
      {chosen.length > 0 && (
        <div class="bulk row card">
          <strong>{chosen.length} selected</strong>
          {bulk.map((it) => (
            <Action onClick={() => it.run(chosen)}>{it.label}</Action>
          ))}
          <button type="button" class="button" onClick={() => setTicked([])}>
            Clear
          </button>
        </div>
      )}
    </>
  );
}

/**
 * The filter line of a list, which is the parameter `search` of the address.
 * @param {{label: string, hint?: string, children?: Children}} props
 */
export function FilterLine({ label, hint, children }) {
  const timer = useRef(0);
  const [typed, setTyped] = useState(/** @type {string | null} */ (null));
  useEffect(() => () => clearTimeout(timer.current), []);
  /** @param {{currentTarget: HTMLInputElement}} event */
  const onInput = ({ currentTarget: { value } }) => {
    setTyped(value);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(
      () => (setParams({ search: value, filter: "", nextToken: "" }), setTyped(null)),
      120,
    );
  };
  return (
    <div class="row toolbar">
      <label class="search">
        <Icon name="search" />
        <input
          type="search"
          data-key="F"
          aria-label={label}
          placeholder={hint ?? label}
          value={typed ?? searchText()}
          onInput={onInput}
        />
      </label>
      {children}
    </div>
  );
}

/** The text of the filter line. Nomad's addresses have it in `filter`. */
export const searchText = () => param("search") || param("filter");

/**
 * A filter expression: each word of `text` is in one of `fields`, in any case.
 * @param {string} text
 * @param {string[]} fields
 */
export function wordsIn(text, fields) {
  const patterns = text
    .split(/\s+/)
    .filter(Boolean)
    .map((word) => quote(`(?i)${word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}`));
  return patterns
    .map((pattern) => `(${fields.map((field) => `${field} matches ${pattern}`).join(" or ")})`)
    .join(" and ");
}

/**
 * @template T
 * @typedef {object} ListProps
 * @property {import("../core/api_types.js").RouteTo<unknown[]>} route
 * @property {Params} [params] A `filter` in them is combined with the user's.
 * @property {string[]} watch
 * @property {number} [every] Milliseconds between reads, for an order that changes without events.
 * @property {(props: TableProps<T> & {rows: T[], isWhole: boolean}) => Children} [Rows] In place of `Table`. `isWhole`: there is no other page.
 * @property {(text: string) => Params} [search] Parameters for the words of the filter line. Without it, there is no such line.
 * @property {string} [hint] Examples for the filter line.
 * @property {string} [defaultSort]
 * @property {Children} [tools] Controls beside the filter line.
 * @property {Children} empty Shown if nothing exists.
 */

/**
 * A list with its filter, order and page in the address, so a page has at most one.
 * @template T
 * @param {TableProps<T> & ListProps<T>} props
 */
export function List({ route, params = {}, watch, every, search, hint, tools, empty, Rows = Table, ...table }) {
  const [text, start] = [searchText().trim(), param("nextToken")];
  const isExpression = /[=!]=|\S (not )?(contains|matches) ["`]|["`] (not )?in \S|\S is (not )?empty/.test(text);
  const searched = isExpression ? { filter: text } : text && search ? search(text) : {};
  const filter = [params.filter, searched.filter]
    .filter(Boolean)
    .map((it) => `(${it})`)
    .join(" and ");
  const order = table.defaultSort
    ? { sort: param("sort") || table.defaultSort, reverse: param("desc") === "true" }
    : {};
  const asked = { ...params, ...searched, ...order, filter, per_page: PAGE_ROWS, next_token: start };
  const read = useRead(route, { params: asked, watch, every, keep: true });
  const earlier = useRef(/** @type {string[]} */ ([]));
  if (!start) earlier.current = [];
  const [next, total] = [read.headers?.get("X-Nomad-NextToken"), read.headers?.get("X-Orch-Total")];
  const forward = () => (earlier.current.push(start), setParams({ nextToken: next }));
  const what = table.label.toLowerCase();
  const isEmpty = read.data?.length === 0 && !text && !start;

  /** @param {unknown[]} rows */
  const page = (rows) => (
    <>
      {rows.length ? (
        <Rows {...table} rows={/** @type {T[]} */ (rows)} isWhole={!start && !next} />
      ) : (
        <Empty title={text ? `The filter hides all ${what}` : `No more ${what}`} />
      )}
      {(start || next) && (
        <nav class="row end" aria-label={`Pages of ${what}`}>
          {total && (
            <span class="muted">
              {rows.length} of {number(Number(total))}
            </span>
          )}
          <button
            type="button"
            class="button"
            data-key="["
            disabled={!start}
            onClick={() => setParams({ nextToken: earlier.current.pop() })}
          >
            Previous
          </button>
          <button type="button" class="button" data-key="]" disabled={!next} onClick={forward}>
            Next
          </button>
        </nav>
      )}
    </>
  );
  return (
    <>
      {search && (!isEmpty || tools) && (
        <FilterLine label={`Filter ${what}`} hint={hint}>
          {tools}
        </FilterLine>
      )}
      {isEmpty ? empty : loaded(read, what, page)}
    </>
  );
}
