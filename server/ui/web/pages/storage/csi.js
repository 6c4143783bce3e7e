// CSI volumes and plugins. They are polled, because attachments change without an event of the volume.
import { allocationLink, link, namespace, nodeLink } from "../../core/address.js";
import { path } from "../../core/api.js";
import { bytes } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Command, Empty, Facts, Id, loaded, Notice, Page, Section, State, Time } from "../../parts/basics.js";
import { byId, jobAnchor, namespaceTag, tags } from "../../parts/cells.js";
import { List, Table, wordsIn } from "../../parts/list.js";

/** @import {AllocListStub, CsiAttachment, CsiPluginStub, CsiVolume} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

/**
 * A row of `/volumes?type=csi`. The OpenAPI document has only the host volumes of that route.
 * @typedef {Pick<CsiVolume, "ID" | "Namespace" | "PluginID" | "AccessMode" | "Schedulable">} Listed
 */

const POLL_MS = 3000;

/** @param {Listed} it */
const readiness = (it) => (
  <State of={it.Schedulable ? "ready" : "unavailable"} tone={it.Schedulable ? undefined : "bad"} />
);

/** @type {Column<AllocListStub>[]} */
export const USERS = [
  { title: "Allocation", cell: (it) => <Id id={it.ID} href={allocationLink(it.ID)} /> },
  { title: "State", cell: (it) => <State of={it.ClientStatus} /> },
  {
    title: "Job and group",
    kind: "wide",
    cell: (it) => (
      <>
        {jobAnchor(it)} <span class="muted">{it.TaskGroup}</span>
      </>
    ),
  },
];

/** @type {Column<CsiAttachment>[]} */
const ATTACHMENTS = [
  {
    title: "Node",
    cell: (it) => (it.NodeName ? <a href={nodeLink(it.NodeID)}>{it.NodeName}</a> : <Id id={it.NodeID} />),
  },
  {
    title: "State",
    cell: (it) => <State of={it.State} tone={it.Command ? "bad" : it.Wait ? undefined : "good"} />,
  },
  {
    title: "Waits for",
    kind: "wide",
    cell: (it) => (
      <>
        {it.Wait} {it.Command && <Command text={it.Command} />}
      </>
    ),
  },
];

/** @param {{ID: string, Namespace: string}} props */
export function CsiVolumePage({ ID, Namespace }) {
  const read = useRead(path("/volume/csi/{volume_id}", ID), { params: { namespace: Namespace }, every: POLL_MS });
  return (
    <Page title={ID} crumbs={[["CSI volumes", link(["storage", "volumes", "csi"])]]}>
      {loaded(read, "the volume", (it) => (
        <>
          {!it.Schedulable && (
            <Notice tone="bad" title={`The plugin ${it.PluginID} does not run`}>
              <p>
                It lacks a healthy node or controller. Until its job runs, this volume is neither mounted nor released.
              </p>
            </Notice>
          )}
          <Facts
            facts={[
              ["State", readiness(it)],
              ["Namespace", it.Namespace],
              ["Plugin", it.PluginID],
              ["External ID", <code>{it.ExternalID}</code>],
              ["Capacity", it.Capacity > 0 && bytes(it.Capacity)],
              ["Access", tags(it.RequestedCapabilities?.map((mode) => mode.AccessMode))],
              ["Created", <Time at={it.CreateTime} />],
            ]}
          />
          {it.Attachments && (
            <Section title="Nodes">
              <Table
                label="Nodes"
                columns={ATTACHMENTS}
                rows={it.Attachments}
                rowKey={(/** @type {CsiAttachment} */ { NodeID }) => NodeID}
              />
            </Section>
          )}
          <Section title="Allocations">
            {it.Allocations?.length ? (
              <Table label="Allocations" columns={USERS} rows={it.Allocations} rowKey={byId} />
            ) : (
              <p class="muted">No allocation uses it.</p>
            )}
          </Section>
        </>
      ))}
    </Page>
  );
}

/** @param {Listed} it */
const keyOf = (it) => `${it.ID}@${it.Namespace}`;

/** @type {Column<Listed>[]} */
const VOLUMES = [
  {
    title: "Volume",
    kind: "wide",
    cell: (it) => (
      <>
        <a href={link(["storage", "volumes", "csi", keyOf(it)])}>{it.ID}</a> {namespaceTag(it.Namespace)}
      </>
    ),
  },
  { title: "State", cell: readiness },
  { title: "Plugin", cell: (it) => it.PluginID },
  { title: "Used as", kind: "minor", cell: (it) => it.AccessMode || "unused" },
];

export const CsiVolumeList = () => (
  <List
    label="CSI volumes"
    route="/volumes"
    params={{ namespace: namespace(), type: "csi" }}
    watch={[]}
    every={POLL_MS}
    search={(/** @type {string} */ text) => ({ filter: wordsIn(text, ["ID", "PluginID"]) })}
    columns={VOLUMES}
    rowKey={keyOf}
    empty={
      <Empty title="No CSI volumes">
        <p>A CSI volume is a disk or share of a storage system, which follows its task to another node.</p>
        <Command text="orch volume init -type csi" />
      </Empty>
    }
  />
);

/** @type {Column<CsiPluginStub>[]} */
const PLUGINS = [
  {
    title: "Plugin",
    kind: "wide",
    cell: (it) => (
      <>
        {it.ID} <span class="muted">{it.Provider}</span>
      </>
    ),
  },
  {
    title: "State",
    cell: (it) =>
      it.NodesHealthy && (it.ControllersHealthy || !it.ControllerRequired) ? (
        <State of="running" />
      ) : (
        <State of="not running" tone="bad" />
      ),
  },
  {
    title: "Healthy controllers",
    cell: (it) =>
      !it.NodesExpected && !it.ControllersExpected
        ? "–"
        : it.ControllerRequired
          ? `${it.ControllersHealthy} of ${it.ControllersExpected}`
          : "needs none",
  },
  { title: "Healthy nodes", cell: (it) => `${it.NodesHealthy} of ${it.NodesExpected}` },
];

export const PluginList = () => (
  <List
    label="Plugins"
    route="/plugins"
    params={{ type: "csi" }}
    watch={[]}
    every={POLL_MS}
    columns={PLUGINS}
    rowKey={byId}
    empty={
      <Empty title="No plugins">
        <p>
          A plugin is a task with a <code>csi_plugin</code> block. It connects the cluster to a storage system.
        </p>
      </Empty>
    }
  />
);
