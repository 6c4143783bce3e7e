// The search in the audit logs of all agents.
import { param, setParams } from "../../core/address.js";
import { count, number, short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Empty, loaded, Notice, State, Time } from "../../parts/basics.js";
import { byId, namespaceTag } from "../../parts/cells.js";
import { FilterLine, searchText, Table } from "../../parts/list.js";

/** @import {Tone} from "../../parts/basics.js" */
/** @import {AuditPage, AuditRow} from "../../core/api_types.js" */

/** @typedef {AuditRow & {times?: number}} Entry `times` counts the requests that the row stands for. */

const TAIL = 100;
const MAX_NAMED_AGENTS = 5;
/** @type {Record<string, Tone>} */
const TONES = { refused: "bad", failed: "warn", done: "good" };

/** @param {Entry} it */
const outcomeOf = (it) => (!it.Allowed ? "refused" : it.Status >= 400 ? "failed" : "done");

/** @param {Entry[]} entries The refused reads of one token and host become one row, the newest: a signed-out browser sends many. */
function foldRefusedReads(entries) {
  /** @type {Map<unknown, Entry>} */
  const rows = new Map();
  for (const it of entries) {
    const key = it.Operation === "GET" && !it.Allowed ? `${it.Accessor} ${it.Address.replace(/:\d+$/, "")}` : it;
    const row = rows.get(key) ?? it;
    rows.set(key, { ...row, times: (row.times ?? 0) + 1 });
  }
  return [...rows.values()];
}

/** @param {Entry} it */
const request = ({ Action, Subject, Operation, Endpoint, Namespace, times = 1 }) => (
  <>
    {times > 1 && (
      <>
        <span class="tag">last of {number(times)} refused reads</span>{" "}
      </>
    )}
    <span title={`${Operation} ${Endpoint}`}>
      {Subject ? (
        <>
          {Action}: <strong>{Subject}</strong>
        </>
      ) : (
        <>
          {Action}{" "}
          <code>
            {Operation} {Endpoint}
          </code>
        </>
      )}
    </span>{" "}
    {Namespace && namespaceTag(Namespace)}
  </>
);

/** @type {import("../../parts/list.js").Column<Entry>[]} */
const COLUMNS = [
  { title: "When", kind: "muted", cell: (it) => <Time at={it.Time} /> },
  {
    title: "Who",
    cell: (it) => (
      <span title={it.Accessor}>{it.Token || short(it.Accessor) || (it.Address ? "no token" : it.By)}</span>
    ),
  },
  { title: "Request", kind: "wide wrap", cell: request },
  {
    title: "Outcome",
    cell: (it) => <State of={`${outcomeOf(it)}, ${it.Status}`} tone={TONES[outcomeOf(it)]} />,
  },
  { title: "Decided by", kind: "minor", cell: (it) => it.By },
  { title: "From", kind: "minor", cell: (it) => <code>{it.Address}</code> },
  { title: "Agent", kind: "minor", cell: (it) => it.Agent },
];

/** @param {string[]} names */
const listed = (names) =>
  names.slice(0, MAX_NAMED_AGENTS).join(", ") +
  (names.length > MAX_NAMED_AGENTS ? ` and ${number(names.length - MAX_NAMED_AGENTS)} more` : "");

const SWITCH_ON = <code>{"audit { enabled = true }"}</code>;

/** @param {{page: AuditPage, hasReads: boolean}} props */
function Results({ page: { Rows, Next, Searched, WithoutLog, Silent }, hasReads }) {
  if (!Searched.length && !Silent.length)
    return (
      <Empty title="No agent keeps an audit log">
        <p>Add {SWITCH_ON} to the configuration of each, and restart it.</p>
      </Empty>
    );
  return (
    <>
      {Silent.length > 0 && (
        <Notice tone="warn" title={`The records of ${count(Silent.length, "agent")} are missing`}>
          <p>No answer from {listed(Silent)}.</p>
        </Notice>
      )}
      {Rows.length ? (
        <Table label="Requests" columns={COLUMNS} rows={hasReads ? Rows : foldRefusedReads(Rows)} rowKey={byId} />
      ) : (
        <Empty title={Next ? "No request matches so far" : "No request matches"} />
      )}
      <div class="row">
        {param("nextToken") && (
          <button type="button" class="button" onClick={() => setParams({ nextToken: "" })}>
            Newest
          </button>
        )}
        {Next && (
          <button type="button" class="button" onClick={() => setParams({ nextToken: Next })}>
            Older
          </button>
        )}
        <span class="muted">
          Searched {listed(Searched)},{" "}
          {Next ? (
            <>
              back to <Time at={Next} />
            </>
          ) : (
            "to the oldest kept record"
          )}
          . The records of a removed node are only in its own files.{" "}
          {WithoutLog.length > 0 && (
            <>
              Requests to {listed(WithoutLog)} are not recorded: add {SWITCH_ON} there.
            </>
          )}
        </span>
      </div>
    </>
  );
}

export function AuditLog() {
  const hasReads = param("reads") === "true";
  const params = { tail: TAIL, search: searchText(), before: param("nextToken"), writes: !hasReads };
  // Each search asks all agents, so it is not repeated by itself.
  const read = useRead("/orch/audit/all", { params });
  return (
    <>
      <FilterLine label="Search requests" hint="Search by verb, name or person, such as: stop web ann">
        <label class="choice">
          <input type="checkbox" checked={hasReads} onChange={() => setParams({ reads: !hasReads, nextToken: "" })} />
          Every read
        </label>
        <button type="button" class="button" onClick={read.reload}>
          Refresh
        </button>
      </FilterLine>
      {loaded(read, "the audit log", (page) => (
        <Results page={page} hasReads={hasReads} />
      ))}
    </>
  );
}
