// The data of deleted volumes and sticky disks, which nodes keep for a while.
import { namespace, nodeLink } from "../../core/address.js";
import { put, remove } from "../../core/api.js";
import { bytes, count } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, loaded, Notice, Time } from "../../parts/basics.js";
import { namespaceTag } from "../../parts/cells.js";
import { ask } from "../../parts/dialog.js";
import { entered, Field } from "../../parts/form.js";
import { Table } from "../../parts/list.js";
import { pageOf } from "../../parts/local_list.js";
import { openWritten } from "./host.js";

/** @import {TrashEntry} from "../../core/api_types.js" */

/** The trash has no events, and each read asks all nodes. */
const EVERY_MS = 30_000;

/** @type {Record<string, string>} */
const ORIGINS = { deleted: "Deleted", moved: "Left by a move", "sticky-disk": "Disk of an allocation" };

/** @param {TrashEntry} entry The disk of an allocation that its node has no record of is in no namespace. */
const namespaceOf = (entry) => entry.Volume.Namespace || "default";

/** @param {TrashEntry} entry */
const restore = (entry) =>
  ask({
    title: `Restore ${entry.Volume.Name}?`,
    body: (
      <>
        <p>This makes the data a volume on {entry.NodeName}. Groups that ask for its name can then start on it.</p>
        <Field label="Name" name="name" required defaultValue={entry.Volume.Name} />
      </>
    ),
    action: "Restore",
    run: async (form) => {
      const body = { ID: entry.Volume.ID, NodeID: entry.Volume.NodeID, Name: entered(form, "name") };
      openWritten(await put("/volumes/trash/restore", body, { namespace: namespaceOf(entry) }));
    },
  });

/** @type {(entry: TrashEntry, reload: () => void) => void} */
const erase = (entry, reload) =>
  ask({
    title: `Erase ${entry.Volume.Name}?`,
    body: (
      <p>
        This frees {bytes(entry.Bytes)} on {entry.NodeName}. It cannot be undone.
      </p>
    ),
    action: "Erase",
    danger: true,
    typeName: entry.Volume.Name,
    run: async () => {
      const params = { namespace: namespaceOf(entry), id: entry.Volume.ID, node_id: entry.Volume.NodeID };
      const erased = await remove("/volumes/trash", params);
      if (erased.SilentNodes?.length) throw new Error(`${entry.NodeName} does not answer`);
      reload();
      return erased.Entries?.length ? `Erased ${entry.Volume.Name}` : `${entry.Volume.Name} was not in the trash`;
    },
  });

/** @type {(reload: () => void) => import("../../parts/list.js").Column<TrashEntry>[]} */
const columnsWith = (reload) => [
  {
    title: "Name",
    cell: (it) => (
      <>
        {it.Volume.Name} {namespaceTag(namespaceOf(it))}
      </>
    ),
  },
  { title: "Origin", kind: "wide", cell: (it) => ORIGINS[it.Origin] ?? it.Origin },
  { title: "Node", cell: (it) => <a href={nodeLink(it.Volume.NodeID)}>{it.NodeName}</a> },
  { title: "Size", kind: "number", cell: (it) => bytes(it.Bytes) },
  { title: "In the trash since", kind: "minor", cell: (it) => <Time at={it.TrashTime} /> },
  { title: "Erased at the latest", cell: (it) => <Time at={it.ExpireTime} /> },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <>
        <Action small label={`Restore ${it.Volume.Name}`} onClick={() => restore(it)}>
          Restore
        </Action>
        <Action small kind="danger" label={`Erase ${it.Volume.Name}`} onClick={() => erase(it, reload)}>
          Erase
        </Action>
      </>
    ),
  },
];

export function Trash() {
  const read = useRead("/volumes/trash", { params: { namespace: namespace() }, every: EVERY_MS });
  return loaded(read, "the trash", ({ Entries, Omitted, SilentNodes }) => {
    const [rows, pager] = pageOf(Entries ?? [], "entries");
    const rowKey = (/** @type {TrashEntry} */ it) => `${it.Volume.ID} ${it.Volume.NodeID}`;
    return (
      <>
        {!!SilentNodes?.length && (
          <Notice tone="warn" title={`The trash of ${count(SilentNodes.length, "node")} is not known`} />
        )}
        {rows.length ? (
          <>
            <Table label="Trash" columns={columnsWith(read.reload)} rows={rows} rowKey={rowKey} />
            {pager}
          </>
        ) : (
          <Empty title="Nothing in the trash">
            <p>A node keeps the data of a deleted volume for a while, unless it needs the space.</p>
          </Empty>
        )}
        {Omitted > 0 && <p class="muted">{count(Omitted, "older entry is", "older entries are")} not listed.</p>}
      </>
    );
  });
}
