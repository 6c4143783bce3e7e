// The list of intentions, and the changes to them.
import { namespace, ownNamespace } from "../../core/address.js";
import { get, put, remove } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Action, Command, Empty, Failure, loaded, Notice, State } from "../../parts/basics.js";
import { ask, note } from "../../parts/dialog.js";
import { entered, Field } from "../../parts/form.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { fullName, nameCell, pairKey, pairText } from "./calls.js";

/** @import {Intention, MeshName} from "../../core/api_types.js" */
/** @import {Pair} from "./calls.js" */

/** @param {string} namespace That of their destinations. */
export const useIntentions = (namespace) => useRead("/intentions", { params: { namespace }, watch: ["Intention"] });

/** @param {Intention} it */
const onPorts = (it) => (it.Ports?.length ? ` on ${it.Ports.join(", ")}` : "");

/** @param {Intention} it */
export const actionOf = (it) => (
  <div>
    <span class="mesh-name">
      <State of={it.Action} tone={it.Action === "allow" ? "good" : "warn"} />
      {onPorts(it)}
    </span>
  </div>
);

/** @param {Pair} it */
const paramsOf = (it) => ({
  namespace: it.Destination.Namespace,
  source: fullName(it.Source),
  destination: fullName(it.Destination),
});

/**
 * Says what now holds for a pair: its names may belong to no group, and an intention with ports or for another name of
 * the same group may win.
 * @type {(intention: Pair & Pick<Intention, "Action" | "Ports">, done: string) => Promise<void>}
 */
async function tellEffect(intention, done) {
  const [verdict, stored] = await Promise.all([
    get("/intentions/check", { ...paramsOf(intention), port: intention.Ports?.[0] }).catch(() => null),
    get("/intentions", { namespace: intention.Destination.Namespace }).catch(() => []),
  ]);
  const unknown = verdict?.UnknownNames?.map(fullName).join(" or ");
  if (unknown) {
    return ask({
      title: `${done}, without effect so far`,
      body: (
        <Notice tone="warn" title={`No group in the mesh is named ${unknown}`}>
          <p>If that is a typing error, delete the intention.</p>
        </Notice>
      ),
    });
  }
  if (intention.Ports?.length && verdict && verdict.Allowed !== (intention.Action === "allow")) {
    return ask({
      title: `${done}, without effect so far`,
      body: (
        <Notice tone="warn" title={`Calls to port ${intention.Ports[0]} are ${verdict.Reason}`}>
          <p>If the service leads this port to another one of its instances, name that one.</p>
        </Notice>
      ),
    });
  }
  const ofPair = stored.filter((it) => pairKey(it) === pairKey(intention));
  const hasPorts = ofPair.length > 1;
  const effect = hasPorts
    ? `This pair has: ${ofPair.map((it) => it.Action + (onPorts(it) || " on other ports")).join("; ")}`
    : verdict?.Reason && `Calls are ${verdict.Reason}`;
  note([done, effect].filter(Boolean).join(". "));
}

/**
 * Writes the intention for all ports of a pair, without a dialog.
 * @param {Pair & Pick<Intention, "Action" | "Description">} intention
 */
export async function decide(intention) {
  try {
    await put("/intentions", intention, { namespace: intention.Destination.Namespace, replace: true });
  } catch (error) {
    return ask({
      title: `Cannot ${intention.Action} ${pairText(intention)}`,
      body: <Failure error={error} />,
    });
  }
  void tellEffect(intention, "Intention saved");
}

/** @type {(text: string, namespace: string) => MeshName} Reads `NAME` or `NAMESPACE/NAME`. The ID in `job:ID` may have a slash. */
function parseName(text, namespace) {
  const [, Namespace = namespace, Name = text] = /^(?!job:)([^/]*)\/(.*)/.exec(text) ?? [];
  return { Namespace, Name };
}

/**
 * The API refuses to change the action of an intention, but replaces its description.
 * @type {(stored: Intention[], wanted: Pair & Pick<Intention, "Action" | "Description" | "Ports">) => boolean} Whether an equal one exists.
 */
function refuseToReplace(stored, wanted) {
  const portsOf = (/** @type {Pick<Intention, "Ports">} */ it) => [...new Set(it.Ports)].sort().join();
  const other = stored.find((it) => pairKey(it) === pairKey(wanted) && portsOf(it) === portsOf(wanted));
  if (other && (other.Action !== wanted.Action || (other.Description ?? "") !== wanted.Description))
    throw new Error(`An intention for this pair and these ports exists already: ${other.Action}`);
  return !!other;
}

export function createIntention() {
  const own = ownNamespace();
  ask({
    title: "Create an intention",
    action: "Create",
    body: (
      <>
        <p>
          A name is in the namespace {own}, unless you write <code>NAMESPACE/NAME</code>. A denial also ends open
          connections.
        </p>
        <Field label="Caller" name="source" required hint="A service, job:ID, @ingress, or * for every caller" />
        <Field label="Callee" name="destination" required hint="A service, job:ID, or * for the whole namespace" />
        <div class="field-pair">
          <Field label="Action" name="action" options={[["allow"], ["deny"]]} />
          <Field label="Ports" name="ports" pattern="[0-9, ]*" hint="Such as 80, 443; empty for all" />
        </div>
        <Field label="Description" name="description" />
        <label class="choice">
          <input type="checkbox" name="replace" />
          Replace an intention for the same pair and ports
        </label>
      </>
    ),
    run: async (form) => {
      const source = entered(form, "source");
      const intention = {
        Source: parseName(source, source === "*" ? "*" : own),
        Destination: parseName(entered(form, "destination"), own),
        Action: /** @type {Intention["Action"]} */ (entered(form, "action")),
        Ports: entered(form, "ports").match(/\d+/g)?.map(Number),
        Description: entered(form, "description"),
      };
      if (intention.Ports?.some((port) => port < 1 || port > 65535))
        throw new Error("A port is a number from 1 to 65535");
      const params = { namespace: intention.Destination.Namespace };
      const exists = !form.has("replace") && refuseToReplace(await get("/intentions", params), intention);
      await put("/intentions", intention, { ...params, replace: form.has("replace") });
      await tellEffect(intention, exists ? "This intention exists" : "Intention created");
    },
  });
}

/** @param {Intention} it */
const deleteIntention = (it) =>
  ask({
    title: `Delete the intention ${pairText(it)}${onPorts(it)}?`,
    body: (
      <p>The other intentions, or the default, then decide about these calls. Connections that they deny are ended.</p>
    ),
    action: "Delete",
    danger: true,
    run: () => remove("/intentions", { ...paramsOf(it), port: it.Ports?.join() }).then(() => "Intention deleted"),
  });

/** @type {import("../../parts/list.js").Column<Intention>[]} */
const COLUMNS = [
  { title: "Caller", cell: (it) => nameCell(it.Source) },
  { title: "Callee", cell: (it) => nameCell(it.Destination) },
  { title: "Intention", cell: actionOf },
  { title: "Description", kind: "wide wrap", cell: (it) => it.Description },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <Action small kind="danger" label={`Delete ${pairText(it)}${onPorts(it)}`} onClick={() => deleteIntention(it)}>
        Delete
      </Action>
    ),
  },
];

export const Intentions = () =>
  loaded(useIntentions(namespace()), "intentions", (all) => {
    if (!all.length) {
      return (
        <Empty title="No intentions">
          <p>
            An intention allows or denies calls. Without any, a group admits all callers, or under access control those
            of its namespace.
          </p>
          <Command text="orch intention create -deny '*' db" />
        </Empty>
      );
    }
    const found = all.filter((it) => isSearched(`${pairKey(it)} ${it.Action}${onPorts(it)} ${it.Description ?? ""}`));
    const [rows, pager] = pageOf(found, "intentions");
    const rowKey = (/** @type {Intention} */ it) => pairKey(it) + onPorts(it);
    return (
      <>
        <FilterLine label="Filter intentions" />
        {rows.length > 0 && <Table label="Intentions" columns={COLUMNS} rows={rows} rowKey={rowKey} />}
        {pager}
        <p class="muted">
          An exact callee beats <code>*</code>, then the more exact caller does, then an intention with ports. Among
          equals, deny wins.
        </p>
      </>
    );
  });
