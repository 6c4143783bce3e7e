// The dialogs that change nodes.
import { useAnswer } from "../../core/answer.js";
import { get, path, put, query } from "../../core/api.js";
import { count } from "../../core/format.js";
import { useState } from "../../lib/core.js";
import { Command, loaded, Notice, Sentence, State, Time } from "../../parts/basics.js";
import { namespaceTag } from "../../parts/cells.js";
import { ask } from "../../parts/dialog.js";
import { entered, Field } from "../../parts/form.js";
import { Table } from "../../parts/list.js";
import { noteOutcome } from "../../parts/outcome.js";

/** @import {Body, DrainMove, NamedNode, Route} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */
/** @import {Tone} from "../../parts/basics.js" */

/** In seconds. The API takes 0 for none, and a negative one for at once. */
const DEADLINES = [
  ["3600", "1 hour"],
  ["600", "10 minutes"],
  ["14400", "4 hours"],
  ["86400", "1 day"],
  ["0", "None"],
  ["-1", "Stop all at once"],
];
const PREVIEWED_NODES = 10;
/** @type {Record<string, Tone>} */
const OUTCOMES = { moves: "good", stops: "warn", runs_until_deadline: "busy", no_room: "bad" };

/** @param {NamedNode[]} nodes */
const named = (nodes) => (nodes.length === 1 ? nodes[0].Name : count(nodes.length, "node"));

/** @param {NamedNode[]} nodes */
const names = (nodes) => nodes.length > 1 && <p class="muted">{nodes.map((node) => node.Name).join(", ")}</p>;

const drainRoute = (/** @type {string} */ id) => path("/node/{node_id}/drain", id);
const eligibilityRoute = (/** @type {string} */ id) => path("/node/{node_id}/eligibility", id);

/** @typedef {Body<"/node/{node_id}/drain">} DrainBody */

/** @type {(seconds: string, keepsSystemJobs: boolean) => DrainBody} */
const drainBody = (seconds, keepsSystemJobs) => ({
  DrainSpec: { Deadline: Number(seconds) * 1e9, IgnoreSystemJobs: keepsSystemJobs },
});

/**
 * Sends `body` to a route of each node. The error names the nodes that refused.
 * @type {<R extends Route<"PUT">>(nodes: NamedNode[], route: (id: string) => R, body: Body<R>) => Promise<void>}
 */
async function putEach(nodes, route, body) {
  const results = await Promise.allSettled(nodes.map((node) => put(route(node.ID), body)));
  const failed = results.flatMap((it, index) =>
    it.status === "rejected" ? [{ error: it.reason, name: nodes[index].Name }] : [],
  );
  if (failed.length === nodes.length) throw failed[0].error;
  if (failed.length)
    throw new Error(`Done, except for:\n${failed.map(({ error, name }) => `${name}: ${error.message}`).join("\n")}`);
}

const IS_ABSENT = 'Status != "ready"';

/** @type {(nodes: NamedNode[], filter: string) => Promise<NamedNode[]>} */
async function nodesWhere(nodes, filter) {
  const found = await get("/nodes", { filter });
  return nodes.filter((node) => found.some((it) => it.ID === node.ID));
}

/** @param {DrainMove} move */
const isStuck = (move) => move.Outcome === "no_room";

/** @type {Column<DrainMove>[]} */
const MOVES = [
  {
    title: "Job and group",
    kind: "wrap",
    cell: (it) => (
      <>
        {it.JobID} <span class="muted">{it.Group}</span> {namespaceTag(it.Namespace)}
      </>
    ),
  },
  { title: "Count", kind: "number", cell: (it) => it.Count },
  {
    title: "Outcome",
    cell: (it) =>
      it.LeavesData ? (
        <State of="leaves its data" tone="bad" />
      ) : (
        <State
          of={isStuck(it) ? "cannot move" : it.Outcome.replaceAll("_", " ")}
          tone={OUTCOMES[it.Outcome] ?? "idle"}
        />
      ),
  },
  { title: "Details", kind: "wide wrap", cell: (it) => it.Text },
];

/** @param {{node: NamedNode, body: DrainBody, all: NamedNode[]}} props `all` are the nodes to drain. */
function Preview({ node, body, all }) {
  const read = useAnswer(() => query(path("/orch/node/{node_id}/drain-preview", node.ID), body), JSON.stringify(body));
  return (
    <>
      {all.length > 1 && <h3>{node.Name}</h3>}
      {loaded(read, "the preview", ({ Moves, Volumes, LeftBehind }) => {
        const volumes = [...(Volumes ?? []), ...(LeftBehind ?? [])].map((text) => (
          <p>
            <Sentence text={text} />
          </p>
        ));
        if (!Moves?.length)
          return (
            <>
              <p class="muted">No allocation that you may read runs on {node.Name}.</p>
              {volumes}
            </>
          );
        const stuck = Moves.reduce((sum, it) => sum + (isStuck(it) ? it.Count : 0), 0);
        const closing = all.filter(({ Name }) => Name !== node.Name && Moves.some((it) => it.Nodes?.includes(Name)));
        return (
          <>
            {closing.length > 0 && (
              <Notice tone="bad" title={`This counts on ${named(closing)}, which you also drain`} />
            )}
            {stuck > 0 && <Notice tone="bad" title={`No other node can take ${count(stuck, "allocation")}`} />}
            {Moves.filter((it) => it.LeavesData).map((it) => (
              <Notice tone="bad" title={`${it.JobID} would start without its data`}>
                <p>Another node has a volume of the same name, and the job would take that one.</p>
              </Notice>
            ))}
            <Table
              label={`Allocations of ${node.Name}`}
              columns={MOVES}
              rowKey={JSON.stringify}
              rows={Moves.toSorted((a, b) => Number(isStuck(b)) - Number(isStuck(a)))}
            />
            {Moves.some((it) => it.Outcome === "moves") && (
              <p class="muted">The drain may choose other nodes that are as good.</p>
            )}
            {volumes}
          </>
        );
      })}
    </>
  );
}

/** @param {{nodes: NamedNode[]}} props */
function DrainForm({ nodes }) {
  const [seconds, setSeconds] = useState(DEADLINES[0][0]);
  const [keeps, setKeeps] = useState(false);
  const { data: absent = [] } = useAnswer(() => nodesWhere(nodes, IS_ABSENT), "");
  return (
    <>
      <p>A draining node takes no new allocations, and those that it has move to other nodes.</p>
      {names(nodes)}
      {absent.length > 0 && (
        <Notice tone="warn" title={`No contact with ${named(absent)}`}>
          <p>Tasks may still run there. A node stops them when it is back.</p>
        </Notice>
      )}
      <Field
        label="Deadline"
        name="deadline"
        options={DEADLINES}
        value={seconds}
        onChange={(event) => setSeconds(event.currentTarget.value)}
        hint="What still runs then is stopped."
      />
      <label class="choice">
        <input type="checkbox" name="keep" checked={keeps} onChange={() => setKeeps(!keeps)} />
        Keep system jobs running
      </label>
      {nodes.length > 1 && (
        <Notice tone="warn" title="Each preview assumes that the other nodes stay">
          <p>
            Together they may need more room.
            {nodes.length > PREVIEWED_NODES && ` Only the first ${PREVIEWED_NODES} are shown.`}
          </p>
        </Notice>
      )}
      {nodes.slice(0, PREVIEWED_NODES).map((node) => (
        <Preview node={node} body={drainBody(seconds, keeps)} all={nodes} />
      ))}
    </>
  );
}

/** @param {NamedNode[]} nodes */
const noteDrain = (nodes) =>
  noteOutcome(async () => {
    const [left, absent] = await Promise.all([nodesWhere(nodes, "Drain == true"), nodesWhere(nodes, IS_ABSENT)]);
    if (left.length) return { text: `Draining ${named(left)}`, isSettled: false };
    const text = absent.length ? `Tasks may still run on ${named(absent)}, out of reach` : `Drained ${named(nodes)}`;
    return { text, isSettled: true };
  });

/** @param {NamedNode[]} nodes */
export const drain = (nodes) =>
  ask({
    title: `Drain ${named(nodes)}?`,
    body: <DrainForm nodes={nodes} />,
    action: "Drain",
    danger: true,
    run: async (form) => {
      await putEach(nodes, drainRoute, drainBody(entered(form, "deadline"), form.has("keep")));
      noteDrain(nodes);
    },
  });

/** @param {NamedNode} node */
export const cancelDrain = (node) =>
  ask({
    title: `Cancel the drain of ${node.Name}?`,
    body: (
      <>
        <p>Allocations that are still there stay. Those that have moved do not return.</p>
        <label class="choice">
          <input type="checkbox" name="eligible" defaultChecked />
          Take new allocations again
        </label>
      </>
    ),
    action: "End the drain",
    run: async (form) => {
      await putEach([node], drainRoute, { DrainSpec: null, MarkEligible: form.has("eligible") });
      const { LastDrain, SchedulingEligibility } = await get(path("/node/{node_id}", node.ID));
      const outcome = LastDrain?.Status === "complete" ? "The drain had completed" : "The drain is cancelled";
      return `${outcome}, and ${node.Name} is ${SchedulingEligibility}`;
    },
  });

/** @type {(nodes: NamedNode[], Eligibility: "eligible" | "ineligible") => void} */
export const setEligibility = (nodes, Eligibility) =>
  ask({
    title: `Make ${named(nodes)} ${Eligibility}?`,
    body: (
      <>
        <p>
          {Eligibility === "eligible"
            ? "New allocations may be placed there."
            : "No new allocations are placed there. Running ones stay."}
        </p>
        {names(nodes)}
      </>
    ),
    action: `Make ${Eligibility}`,
    run: () => putEach(nodes, eligibilityRoute, { Eligibility }).then(() => `Made ${named(nodes)} ${Eligibility}`),
  });

export const addNode = () =>
  ask({
    title: "Add a node",
    body: (
      <>
        <p>A machine joins with a token, which is valid for an hour. You get the command to run there.</p>
        <Field label="Number of machines" name="uses" type="number" min="1" max="10000" defaultValue="1" required />
      </>
    ),
    action: "Create a join token",
    run: async (form) => {
      const servers = await get("/status/peers");
      const { Token, ExpirationTime } = await put("/orch/join-token", { Uses: Number(form.get("uses")) });
      const isLocal = servers.every((it) => /^(127\.|\[::1\])/.test(it));
      ask({
        title: "Run this on the new machine",
        body: (
          <>
            <Command
              text={`ORCH_JOIN_TOKEN=${Token} orch agent -client -data-dir=/var/lib/orch -servers=${servers.join(",")}`}
            />
            <p>
              Run it as root. The token is shown only now, and expires <Time at={ExpirationTime} />.
            </p>
            {isLocal && (
              <Notice tone="warn" title="The servers have loopback addresses, which other machines cannot reach" />
            )}
          </>
        ),
      });
    },
  });
