// The mesh: who has called whom in the last minute, and the intentions.
import { link, namespace, param, setParams } from "../../core/address.js";
import { bytes, compareNames, count, number } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useMemo, useRef } from "../../lib/core.js";
import { Action, Command, Empty, loaded, Notice, Page } from "../../parts/basics.js";
import { none } from "../../parts/cells.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { USAGE_EVERY_MS } from "../usage.js";
import { fullName, nameCell, pairKey, pairText, rateOf } from "./calls.js";
import { CallGraph } from "./graph.js";
import { actionOf, createIntention, decide, Intentions, useIntentions } from "./intentions.js";

/** @import {Link} from "../../parts/basics.js" */
/** @import {Intention, MeshEdge, MeshGraph} from "../../core/api_types.js" */

const MAX_NAMED_NODES = 5;

/** @type {(amount: number, tone: string) => import("preact").ComponentChildren} */
const failures = (amount, tone) => (amount ? <strong class={`toned ${tone}`}>{number(amount)}</strong> : none);

/** @param {{edge: MeshEdge, intentions?: Intention[]}} props */
function Decisions({ edge: { Source, Destination }, intentions }) {
  // The pairs beyond the limit are summed up as `other`, which is in no namespace.
  if (!Destination.Namespace) return null;
  const pair = { Source, Destination, Description: intentions?.find((it) => !it.Ports?.length)?.Description };
  return (
    <>
      <Action small label={`Allow ${pairText(pair)}`} onClick={() => decide({ ...pair, Action: "allow" })}>
        Allow
      </Action>
      <Action small kind="danger" label={`Deny ${pairText(pair)}`} onClick={() => decide({ ...pair, Action: "deny" })}>
        Deny
      </Action>
    </>
  );
}

/** @param {{rows: MeshEdge[], seconds: number}} props */
function CallTable({ rows, seconds }) {
  // A callee, and so its intentions, may be outside of the chosen namespace.
  const { data } = useIntentions("*");
  const byPair = useMemo(() => {
    /** @type {Map<string, Intention[]>} */
    const found = new Map();
    for (const it of data ?? []) found.set(pairKey(it), [...(found.get(pairKey(it)) ?? []), it]);
    return found;
  }, [data]);
  /** @type {import("../../parts/list.js").Column<MeshEdge>[]} */
  const columns = [
    { title: "Caller", cell: (it) => nameCell(it.Source) },
    { title: "Callee", cell: (it) => nameCell(it.Destination) },
    { title: "Rate", kind: "number", cell: (it) => rateOf(it, seconds) },
    { title: "Traffic", kind: "number minor", cell: (it) => `${bytes(it.Bytes / seconds)}/s` },
    { title: "Errors", kind: "number", cell: (it) => failures(it.Errors, "bad") },
    { title: "Denied", kind: "number", cell: (it) => failures(it.Denials, "warn") },
    { title: "Intention", cell: (it) => byPair.get(pairKey(it))?.map(actionOf) ?? none },
    {
      title: "Actions",
      kind: "actions",
      cell: (it) => <Decisions edge={it} intentions={byPair.get(pairKey(it))} />,
    },
  ];
  return <Table label="Calls" columns={columns} rows={rows} rowKey={pairKey} />;
}

/** @param {{edges: MeshEdge[], seconds: number}} props */
function FilteredCalls({ edges, seconds }) {
  const chosen = param("of");
  const found = edges
    .filter((it) => !chosen || [it.Source, it.Destination].map(fullName).includes(chosen))
    .filter((it) => isSearched(`${pairKey(it)} ${it.Errors ? "errors" : ""} ${it.Denials ? "denied" : ""}`))
    // Not by a figure: the buttons act at once, so rows must not change places.
    .sort((a, b) => compareNames(pairKey(a), pairKey(b)));
  const [rows, pager] = pageOf(found, "calls");
  const choice = (
    <>
      <span class="one-line">
        From and to <strong>{chosen}</strong>
      </span>
      <button type="button" class="button" onClick={() => setParams({ of: "", nextToken: "" })}>
        Show all
      </button>
    </>
  );
  return (
    <>
      <FilterLine label="Filter calls" hint="Filter by name, “errors” or “denied”">
        {chosen && choice}
      </FilterLine>
      {rows.length > 0 && (
        <>
          <CallGraph edges={found} seconds={seconds} />
          <CallTable key={chosen} rows={rows} seconds={seconds} />
        </>
      )}
      {pager}
    </>
  );
}

const NoCalls = () => (
  <Empty title="No calls in the last minute">
    <p>
      Groups with this block call each other by the names of their services, such as <code>db:5432</code>, from any
      node:
    </p>
    <Command text={'network { mode = "mesh" }'} />
    <p>If you expect a call here, this command tries it and names the step that fails:</p>
    <Command text="orch mesh check web db:5432" />
  </Empty>
);

/** @param {{names: string[]}} props */
const MissingNodes = ({ names }) => (
  <Notice tone="warn" title={`Calls from ${count(names.length, "node")} are missing`}>
    <p>
      No figures came from {names.slice(0, MAX_NAMED_NODES).join(", ")}
      {names.length > MAX_NAMED_NODES && " and others"}.
    </p>
  </Notice>
);

/**
 * Holds back an answer with other pairs while the mouse is on a row's buttons. It could move another pair under a click.
 * @param {MeshGraph | undefined} latest
 */
function useSteadyPairs(latest) {
  const shown = useRef(latest);
  /** @param {MeshGraph | undefined} it */
  const shapeOf = (it) => JSON.stringify([it?.MissingNodes, it?.Edges?.map(pairKey)]);
  const isAiming = latest && !matchMedia("(pointer: coarse)").matches && document.querySelector("td.actions:hover");
  if (!isAiming || shapeOf(latest) === shapeOf(shown.current)) shown.current = latest;
  return shown.current;
}

function Calls() {
  const read = useRead("/orch/mesh", { params: { namespace: namespace() }, every: USAGE_EVERY_MS });
  return loaded({ ...read, data: useSteadyPairs(read.data) }, "the calls", (mesh) => (
    <>
      {!!mesh.MissingNodes?.length && <MissingNodes names={mesh.MissingNodes} />}
      {mesh.Edges?.length ? <FilteredCalls edges={mesh.Edges} seconds={mesh.Seconds} /> : <NoCalls />}
    </>
  ));
}

/** @param {{tab: string}} props */
export default function Mesh({ tab }) {
  /** @type {Link[]} */
  const tabs = [
    ["Calls of the last minute", link(["mesh"])],
    ["Intentions", link(["mesh", "intentions"])],
  ];
  return (
    <Page title="Mesh" tabs={tabs} actions={<Action onClick={createIntention}>Create an intention</Action>}>
      {tab === "intentions" ? <Intentions /> : <Calls />}
    </Page>
  );
}
