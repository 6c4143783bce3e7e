// The metadata of a node, which the node itself keeps.
import { ApiError, get, put } from "../../core/api.js";
import { asShown, withEdit } from "../../core/merge.js";
import { useRead } from "../../core/read.js";
import { Action, Notice } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { askToSave } from "../../parts/edit.js";
import { entered, Field } from "../../parts/form.js";
import { Pairs } from "../../parts/local_list.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Editable} from "../../parts/edit.js" */
/** @import {Node} from "../../core/api_types.js" */

const EFFECT = <p>Constraints of jobs can depend on it: system jobs may start or stop on this node.</p>;

/** @param {{node: Node}} props */
export function Metadata({ node }) {
  const params = { node_id: node.ID };
  const read = useRead("/client/metadata", { params, watch: [`Node:${node.ID}`] });
  if (read.error) {
    return (
      <>
        <Notice tone="warn" title="This is what the node last reported, and cannot be changed now">
          <p>{read.error.message}</p>
        </Notice>
        <Pairs label="Metadata" pairs={node.Meta} />
      </>
    );
  }
  /** @type {(name: string, value: string | null) => Promise<void>} */
  const apply = (name, value) => put("/client/metadata", { Meta: { [name]: value } }, params).then(read.reload);
  /** @type {(name: string) => Editable<string[]>} The stored object is a list of the value, or nothing. */
  const entry = (name) => {
    const readValue = async () => {
      const { Meta } = await get("/client/metadata", params);
      return Meta && Object.hasOwn(Meta, name) ? [Meta[name]] : undefined;
    };
    return {
      name: `The entry ${name}`,
      read: readValue,
      valuesOf: ([value]) => new Map([["Value", value]]),
      // A node's metadata has no index, so the check is a request of its own.
      write: async (values, over) => {
        if (!over && (await readValue())) throw new ApiError(409, "It exists", "conflict");
        await apply(name, values.get("Value") ?? "");
      },
      canReturn: true,
    };
  };
  const edit = (name = "", value = "") => {
    const body = (
      <>
        {!name && <Field label="Name" name="name" required hint="Jobs read it as ${meta.NAME}." />}
        <Field label="Value" name="value" rows={/[\r\n]/.test(value) ? 5 : undefined} defaultValue={value} />
        {EFFECT}
      </>
    );
    askToSave(
      { title: name ? `Change ${name}` : "Add metadata", body, action: "Save" },
      {
        editable: (form) => entry(name || entered(form, "name")),
        base: name ? new Map([["Value", value]]) : undefined,
        mine: (form) => new Map([["Value", withEdit(value, asShown(String(form.get("value"))))]]),
        done: read.reload,
      },
    );
  };
  const drop = (/** @type {string} */ name) =>
    ask({ title: `Remove ${name}?`, body: EFFECT, action: "Remove", danger: true, run: () => apply(name, null) });
  /** @type {(name: string, value: string) => Children} */
  const actions = (name, value) => (
    <>
      <Action small label={`Edit ${name}`} onClick={() => edit(name, value)}>
        Edit
      </Action>
      <Action small label={`Remove ${name}`} onClick={() => drop(name)}>
        Remove
      </Action>
    </>
  );
  const add = <Action onClick={() => edit()}>Add metadata</Action>;
  return <Pairs label="Metadata" pairs={read.data ? read.data.Meta : node.Meta} actions={actions} tools={add} />;
}
