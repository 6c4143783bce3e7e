// The metadata of a node, which the node itself keeps.
import { put } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Action, Notice } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { entered, Field } from "../../parts/form.js";
import { Pairs } from "../../parts/local_list.js";

/** @import {ComponentChildren as Children} from "preact" */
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
  const edit = (name = "", value = "") =>
    ask({
      title: name ? `Change ${name}` : "Add metadata",
      body: (
        <>
          {!name && <Field label="Name" name="name" required hint="Jobs read it as ${meta.NAME}." />}
          <Field label="Value" name="value" defaultValue={value} />
          {EFFECT}
        </>
      ),
      action: "Save",
      run: (form) => apply(name || entered(form, "name"), String(form.get("value"))),
    });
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
