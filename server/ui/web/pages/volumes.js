// Host volumes, and the claims of groups on them.
import { allocationLink, link, namespace, navigate, nodeLink, splitNamespace } from "../core/address.js";
import { get, path, put, quote, remove } from "../core/api.js";
import { bytes } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Action, Command, Empty, Facts, Id, loaded, Page, Section, State, Time } from "../parts/basics.js";
import { byId, jobAnchor, namespaceTag, tags } from "../parts/cells.js";
import { ask } from "../parts/dialog.js";
import { entered, Field, NamespaceField } from "../parts/form.js";
import { List, Table, wordsIn } from "../parts/list.js";
import { CsiVolumeList, CsiVolumePage, PluginList, USERS } from "./storage/csi.js";
import { openWritten, volumeLink } from "./storage/host.js";
import { Trash } from "./storage/trash.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Link} from "../parts/basics.js" */
/** @import {HostVolume, HostVolumeStub,  TaskGroupHostVolumeClaim} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

const ACCESS_MODES = [
  ["single-node-writer", "Any number of writers"],
  ["single-node-single-writer", "One writer, as for a database"],
  ["single-node-reader-only", "Readers only"],
];

/** @param {HostVolumeStub} it */
const capacity = (it) => (it.CapacityBytes ? bytes(it.CapacityBytes) : "not limited");

/** The names of nodes, where the token may read them. */
function useNodeNames() {
  const { data = [] } = useRead("/nodes", { params: { per_page: 200 } });
  const nodeOf = (/** @type {{NodeID: string}} */ { NodeID }) => {
    const name = data.find((node) => node.ID === NodeID)?.Name;
    return name ? <a href={nodeLink(NodeID)}>{name}</a> : <Id id={NodeID} href={nodeLink(NodeID)} />;
  };
  return { nodes: data, nodeOf };
}

function VolumeFields() {
  const nodes = useNodeNames()
    .nodes.map((it) => [it.ID, it.Name])
    .sort((a, b) => a[1].localeCompare(b[1]));
  return (
    <>
      <p>Makes a directory on one node. Groups that ask for it by its name run only there.</p>
      <Field label="Name" name="name" required />
      <div class="field-pair">
        <NamespaceField />
        <Field label="Node" name="node" options={[["", "Any"], ...nodes]} />
      </div>
      <Field label="Access" name="mode" options={ACCESS_MODES} />
      <Field
        label="Owner's user ID"
        name="uid"
        type="number"
        min="0"
        hint="Default: the agent's user. Tasks of the driver exec run as 65534."
      />
      <label class="choice">
        <input type="checkbox" name="namesake" />
        Also if another node has a volume of this name
      </label>
    </>
  );
}

/** @type {(name: string, namespace: string) => Promise<void>} A job could start on either of two volumes with one name. */
async function refuseNamesake(name, namespace) {
  const found = await get("/volumes", { type: "host", namespace, filter: `Name == ${quote(name)}` });
  if (found.length)
    throw new Error(`The volume ${name} exists already. A second one is empty, and a job may start on either`);
}

function create() {
  /** Names that were free. After a lost answer, the first attempt has taken the name. */
  const checked = new Set();
  ask({
    title: "Create a volume",
    body: <VolumeFields />,
    action: "Create",
    run: async (form) => {
      const [Name, Namespace, NodeID, AccessMode, uid] = ["name", "namespace", "node", "mode", "uid"].map((name) =>
        entered(form, name),
      );
      const RequestedCapabilities = [{ AccessMode, AttachmentMode: "file-system" }];
      const wanted = {
        Name,
        Namespace,
        NodeID,
        PluginID: "mkdir",
        RequestedCapabilities,
        Parameters: uid ? { uid } : {},
      };
      const attempt = JSON.stringify(wanted);
      if (!form.has("namesake") && !checked.has(attempt)) await refuseNamesake(Name, Namespace);
      checked.add(attempt);
      openWritten(await put("/volume/host/create", { Volume: wanted }, { namespace: Namespace }));
    },
  });
}

/** @param {HostVolume} volume */
const destroy = ({ ID, Name, Namespace, PluginID, HostPath, Allocations }) =>
  ask(
    Allocations?.length
      ? {
          title: `${Name} is in use`,
          body: <p>It can be deleted when its allocations have ended. Stop their jobs first.</p>,
        }
      : {
          title: `Delete ${Name}?`,
          body: (
            <>
              <p>
                {PluginID ? "Removes" : "The cluster forgets the volume. The data stays in"} <code>{HostPath}</code>.
                {PluginID === "mkdir" &&
                  " Its node keeps the data in the trash for a while, unless that is switched off."}
                {PluginID && PluginID !== "mkdir" && " Its plugin deletes the data."}
              </p>
              <label class="choice">
                <input type="checkbox" name="force" />
                Use force: also if its node does not answer, or a job has a claim on it
              </label>
            </>
          ),
          action: "Delete",
          danger: true,
          typeName: Name,
          run: async (form) => {
            const params = { namespace: Namespace, force: form.has("force") };
            const { Data } = await remove(path("/volume/host/{volume_id}", ID), params);
            navigate(link(["storage"]));
            if (params.force && !Data) return `The servers have forgotten ${Name}. Its node deletes it when it can`;
            if (Data?.Trashed) return `Deleted ${Name}. Its data is in the trash`;
            return Data?.KeptPath ? `Deleted ${Name}. Its data stays` : `Deleted ${Name}`;
          },
        },
  );

/** @param {TaskGroupHostVolumeClaim} claim */
const free = ({ ID, Namespace, JobID, VolumeName }) =>
  ask({
    title: `Free the claim of ${JobID} on ${VolumeName}?`,
    body: (
      <p>
        The next allocation of this instance may get another volume of that name, with other data. Nothing is deleted.
      </p>
    ),
    action: "Free",
    danger: true,
    run: () => remove(path("/volumes/claim/{claim_id}", ID), { namespace: Namespace }).then(() => "Claim freed"),
  });

/** @type {Column<TaskGroupHostVolumeClaim>[]} */
const CLAIMS = [
  {
    title: "Volume",
    cell: (it) => (
      <>
        <a href={volumeLink(it.VolumeID, it.Namespace)}>{it.VolumeName}</a> {namespaceTag(it.Namespace)}
      </>
    ),
  },
  {
    title: "Job and group",
    kind: "wide",
    cell: (it) => (
      <>
        {jobAnchor(it)} <span class="muted">{it.TaskGroupName}</span>
      </>
    ),
  },
  { title: "Last allocation", cell: (it) => <Id id={it.AllocID} href={allocationLink(it.AllocID)} /> },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <Action small label={`Free the claim of ${it.JobID}`} onClick={() => free(it)}>
        Free
      </Action>
    ),
  },
];

/** @param {{ID: string, Namespace: string}} props */
function HostVolumePage({ ID, Namespace }) {
  const read = useRead(path("/volume/host/{volume_id}", ID), {
    params: { namespace: Namespace },
    watch: [`HostVolume:${ID}`, "Allocation", "Node"],
  });
  const claims = useRead("/volumes/claims", {
    params: { namespace: Namespace, filter: `VolumeID == ${quote(ID)}` },
    watch: [`VolumeClaim:${ID}`],
  });
  const { nodeOf } = useNodeNames();
  const { data } = read;
  const actions = data && (
    <Action kind="danger" onClick={() => destroy(data)}>
      Delete
    </Action>
  );
  return (
    <Page
      title={data?.Name ?? "Volume"}
      state={data?.State}
      crumbs={[["Volumes", link(["storage"])]]}
      actions={actions}
    >
      {loaded(read, "the volume", (it) => (
        <>
          <Facts
            facts={[
              ["ID", <Id id={it.ID} />],
              ["Namespace", it.Namespace],
              ["Node", nodeOf(it)],
              ["In a drain", it.Migrate ? "moves to another node" : "stays"],
              [
                "Moving to",
                it.Moving && (
                  <>
                    {nodeOf(it.Moving)} <span class="muted">{it.Moving.Phase}</span>
                  </>
                ),
              ],
              ["Not moved", it.MoveFailure],
              [
                "Notices",
                it.Notices?.map(({ Text, Until }) => (
                  <div key={Text}>
                    {Text}
                    {Until && (
                      <>
                        , to be deleted <Time at={Until} />
                      </>
                    )}
                  </div>
                )),
              ],
              ["Capacity", capacity(it)],
              ["Requested", !!it.RequestedCapacityMinBytes && bytes(it.RequestedCapacityMinBytes)],
              ["Access", tags(it.RequestedCapabilities?.map((mode) => mode.AccessMode))],
              ["Created", <Time at={it.CreateTime} />],
              ["Directory", it.HostPath && <code>{it.HostPath}</code>],
            ]}
          />
          <Section title="Allocations">
            {it.Allocations?.length ? (
              <Table label="Allocations" columns={USERS} rows={it.Allocations} rowKey={byId} />
            ) : (
              <p class="muted">
                No allocation uses it. A group asks for it with a <code>volume</code> block whose source is {it.Name}.
              </p>
            )}
          </Section>
          {!!claims.data?.length && (
            <Section title="Claims">
              <Table label="Claims" columns={CLAIMS} rows={claims.data} rowKey={byId} />
            </Section>
          )}
        </>
      ))}
    </Page>
  );
}

function VolumeList() {
  const { nodeOf } = useNodeNames();
  /** @type {Column<HostVolumeStub>[]} */
  const columns = [
    {
      title: "Volume",
      kind: "wide",
      cell: (it) => (
        <>
          <a href={volumeLink(it.ID, it.Namespace)}>{it.Name}</a> {namespaceTag(it.Namespace)}
        </>
      ),
    },
    {
      title: "State",
      cell: (it) => <State of={it.State} tone={it.State === "unavailable" ? "bad" : undefined} />,
    },
    { title: "Node", cell: nodeOf },
    { title: "Capacity", cell: capacity },
    { title: "Plugin", kind: "minor", cell: (it) => it.PluginID || "registered" },
    { title: "Created", kind: "minor", cell: (it) => <Time at={it.CreateTime} /> },
  ];
  const empty = (
    <Empty title="No host volumes">
      <p>
        A volume is a directory of a node whose data outlives allocations. Those in a node's configuration are on the
        page of that node.
      </p>
      <Command text="orch volume init" />
    </Empty>
  );
  return (
    <List
      label="Volumes"
      route="/volumes"
      params={{ namespace: namespace(), type: "host" }}
      watch={["HostVolume", "Node"]}
      search={(/** @type {string} */ text) => ({ filter: wordsIn(text, ["Name", "State", "ID"]) })}
      columns={columns}
      rowKey={byId}
      empty={empty}
    />
  );
}

const ClaimList = () => (
  <List
    label="Claims"
    route="/volumes/claims"
    params={{ namespace: namespace() }}
    watch={["VolumeClaim"]}
    search={(/** @type {string} */ text) => ({ filter: wordsIn(text, ["VolumeName", "JobID", "TaskGroupName"]) })}
    columns={CLAIMS}
    rowKey={byId}
    empty={
      <Empty title="No claims">
        <p>
          With <code>sticky = true</code>, each instance of a group claims the volume that it used first.
        </p>
      </Empty>
    }
  />
);

/** @type {Map<string, () => Children>} */
const LISTS = new Map([
  ["claims", ClaimList],
  ["trash", Trash],
  ["volumes/csi", CsiVolumeList],
  ["plugins", PluginList],
]);

/** @param {{rest: string}} props The address of a list, `volumes/dynamic/ID@NAMESPACE`, or the same with `csi`. */
export default function Volumes({ rest }) {
  const [, kind, id] = /^volumes\/(dynamic|csi)\/(.+)/.exec(rest) ?? [];
  const VolumePage = kind === "csi" ? CsiVolumePage : HostVolumePage;
  if (id) return <VolumePage {...splitNamespace(id)} />;
  /** @type {Link[]} */
  const tabs = [
    ["Host volumes", link(["storage"])],
    ["Claims", link(["storage", "claims"])],
    ["Trash", link(["storage", "trash"])],
    ["CSI volumes", link(["storage", "volumes", "csi"])],
    ["Plugins", link(["storage", "plugins"])],
  ];
  const actions = !LISTS.has(rest) && (
    <Action kind="primary" onClick={create}>
      Create a volume
    </Action>
  );
  const Listed = LISTS.get(rest) ?? VolumeList;
  return (
    <Page title="Volumes" tabs={tabs} actions={actions}>
      <Listed />
    </Page>
  );
}
