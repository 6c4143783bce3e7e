// Pieces that the pages about nodes, servers, services, variables, volumes and access share.
import { jobLink, param, setParams } from "../../core/address.js";
import { bytes, number } from "../../core/format.js";
import { FilterLine, searchText, Table } from "../../core/list.js";
import { Bar, Empty } from "../../core/parts.js";
import { token } from "../../core/session.js";
import { useEffect, useId, useState } from "../../lib/core.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {AgentMembers} from "../../core/api_types.js" */
/** @import {Read} from "../../core/read.js" */

export const none = <span class="muted">–</span>;

/** @param {string} name The default namespace gets no tag. */
export const namespaceTag = (name) => name !== "default" && <span class="tag">{name}</span>;

/** @param {{JobID: string, Namespace: string}} owned */
export const jobAnchor = ({ JobID, Namespace }) => <a href={jobLink({ ID: JobID, Namespace })}>{JobID}</a>;

/** @param {string[] | null | undefined} texts */
export const tags = (texts) =>
  !!texts?.length && (
    <span class="tag-list" title={texts.join(", ")}>
      {texts.map((text) => (
        <span class="tag">{text}</span>
      ))}
    </span>
  );

/**
 * A labelled control: a `select` of `options`, a `textarea` if it has `rows`, else an `input`.
 * @param {{label: string, hint?: string, options?: string[][], rows?: number} & import("preact").InputHTMLAttributes} props
 *   An option is a value and its text.
 */
export function Field({ label, hint, options, ...attributes }) {
  const id = useId();
  const Control = /** @type {"input"} */ (options ? "select" : attributes.rows ? "textarea" : "input");
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <Control id={id} aria-describedby={hint && `${id}-hint`} autocomplete="off" spellcheck={false} {...attributes}>
        {options?.map(([value, text]) => (
          <option value={value}>{text ?? value}</option>
        ))}
      </Control>
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** @type {(form: FormData, name: string) => string} */
export const entered = (form, name) => String(form.get(name) ?? "").trim();

/** @type {(use: (form: FormData) => unknown) => (event: SubmitEvent) => void} */
export const submitted = (use) => (event) => {
  event.preventDefault();
  use(new FormData(/** @type {HTMLFormElement} */ (event.target)));
};

/**
 * The result of `load`, which runs again only for another `key` or token. Unlike `useRead`, it keeps nothing after the page is left.
 * @template T
 * @param {() => Promise<T>} load
 * @param {string} key
 * @returns {Read<T>}
 */
export function useAnswer(load, key) {
  const wanted = `${token.value} ${key}`;
  const [state, setState] = useState(/** @type {Partial<Read<T>> & {wanted?: string}} */ ({}));
  const [round, setRound] = useState(0);
  useEffect(() => {
    let isWanted = true;
    load().then(
      (data) => isWanted && setState({ wanted, data }),
      (error) => isWanted && setState({ wanted, error }),
    );
    return () => void (isWanted = false);
  }, [wanted, round]);
  const { data, error } = state.wanted === wanted ? state : {};
  return { data, error, headers: undefined, reload: () => setRound(round + 1) };
}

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
  /** @type {import("../../core/list.js").Column<[string, string]>[]} */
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

/** @param {{ID: string}} row */
export const byId = (row) => row.ID;

/** @param {{size: number, free: number}} props In bytes. */
export const DiskBar = ({ size, free }) => (
  <Bar value={size - free} max={size} tone={free < 0.1 * size ? "warn" : undefined}>
    <span title={`of ${bytes(size)}`}>{bytes(free)} free</span>
  </Bar>
);

/** @param {AgentMembers | undefined} answer It also lists the servers of other regions. */
export const serversOf = (answer) =>
  answer?.Members?.filter((it) => (it.Tags?.region ?? answer.ServerRegion) === answer.ServerRegion) ?? [];
