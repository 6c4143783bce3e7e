// The end of an agent's audit log.
import { param, setParams } from "../../core/address.js";
import { number, short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Empty, loaded, State, Time } from "../../parts/basics.js";
import { namespaceTag } from "../../parts/cells.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { serversOf } from "../cluster/server_health.js";

/** @import {Tone} from "../../parts/basics.js" */
/** @import {AuditRow} from "../../core/api_types.js" */

/** @typedef {AuditRow & {times?: number}} Entry `times` counts the requests that the row stands for. */

const TAIL = 1000;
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
const request = ({ Operation, Endpoint, Namespace, times = 1 }) => (
  <>
    {times > 1 && (
      <>
        <span class="tag">last of {number(times)} refused reads</span>{" "}
      </>
    )}
    <code title={Endpoint}>
      {Operation} {Endpoint}
    </code>{" "}
    {Namespace && namespaceTag(Namespace)}
  </>
);

/** @type {import("../../parts/list.js").Column<Entry>[]} */
const COLUMNS = [
  { title: "When", kind: "muted", cell: (it) => <Time at={it.Time} /> },
  { title: "Token", cell: (it) => <span title={it.Accessor}>{it.Token || short(it.Accessor) || "none"}</span> },
  { title: "Request", kind: "wide", cell: request },
  {
    title: "Outcome",
    cell: (it) => <State of={`${outcomeOf(it)}, ${it.Status}`} tone={TONES[outcomeOf(it)]} />,
  },
  { title: "Decided by", kind: "minor", cell: (it) => it.By },
  { title: "From", kind: "minor", cell: (it) => <code>{it.Address}</code> },
];

export function AuditLog() {
  const [server, hasReads] = [param("server"), param("reads") === "true"];
  const names = useRead("/agent/members");
  const read = useRead("/orch/audit", { params: { tail: TAIL, server_id: server, writes: !hasReads }, every: 5000 });
  const found = (read.data ?? []).filter((it) =>
    isSearched([it.Token, it.Accessor, it.Operation, it.Endpoint, it.Namespace, it.Address, outcomeOf(it)].join(" ")),
  );
  const [rows, pager] = pageOf(hasReads ? found : foldRefusedReads(found), "requests");
  const choose = (/** @type {{currentTarget: HTMLSelectElement}} */ event) =>
    setParams({ server: event.currentTarget.value, nextToken: "" });
  const list = () =>
    read.data?.length ? (
      <>
        {rows.length > 0 && <Table label="Requests" columns={COLUMNS} rows={rows} rowKey={JSON.stringify} />}
        {pager}
        <p class="muted">
          Each agent records the requests that are sent to it. These are up to {number(TAIL)} from the end of its file.
        </p>
      </>
    ) : (
      <Empty title="No requests">
        <p>The end of this agent's audit file has no {hasReads ? "request" : "change and no refusal"}.</p>
      </Empty>
    );
  return (
    <>
      <FilterLine label="Filter requests" hint="Filter by token, path, address or outcome">
        <select aria-label="Agent" value={server} onChange={choose}>
          <option value="">This agent</option>
          {serversOf(names.data).map((it) => (
            <option value={it.Name}>{it.Name}</option>
          ))}
        </select>
        <label class="choice">
          <input type="checkbox" checked={hasReads} onChange={() => setParams({ reads: !hasReads, nextToken: "" })} />
          Every read
        </label>
      </FilterLine>
      {read.error?.status === 501 ? (
        <Empty title="This agent keeps no audit log">
          <p>
            Add <code>{"audit { enabled = true }"}</code> to its configuration, and restart it.
          </p>
        </Empty>
      ) : (
        loaded(read, "the audit log", list)
      )}
    </>
  );
}
