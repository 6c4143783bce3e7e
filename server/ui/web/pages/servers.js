// The servers: who leads, how far the others lag, and the brake.
import { link, nodeLink } from "../core/address.js";
import { put, request } from "../core/api.js";
import { count, duration, number } from "../core/format.js";
import { useRead } from "../core/read.js";
import { Action, Command, Empty, Facts, loaded, Notice, Page, Section, State, Time } from "../parts/basics.js";
import { byId, DiskBar, none } from "../parts/cells.js";
import { ask } from "../parts/dialog.js";
import { Table } from "../parts/list.js";
import { Pairs } from "../parts/local_list.js";
import { AgentLog } from "./cluster/agent_log.js";
import { serversOf, useServerHealth } from "./cluster/server_health.js";

/** @import {Link} from "../parts/basics.js" */
/** @import {AgentMember, AutopilotHealth, HeldNode, ServerHealth} from "../core/api_types.js" */
/** @import {Column} from "../parts/list.js" */

/** The server writes the whole backup before it sends the first byte. */
const BACKUP_DEADLINE_MS = 600_000;

/** @typedef {AgentMember & {address: string, isLeader: boolean, health?: ServerHealth, lag: number}} Server */

/** Nothing about servers is in the event stream. */
const POLLED = { every: 2000 };

/** Any server lists the members, also without a leader. Only the leader knows their health. */
function useServers() {
  const members = useRead("/agent/members", POLLED);
  const leader = useRead("/status/leader", POLLED);
  const { cluster, error } = useServerHealth(POLLED.every);
  const newest = cluster?.Servers.find((it) => it.Leader)?.LastIndex ?? 0;
  const servers = serversOf(members.data)
    .toSorted((a, b) => a.Name.localeCompare(b.Name))
    .map((member) => {
      const address = `${member.Addr.includes(":") ? `[${member.Addr}]` : member.Addr}:${member.Tags?.port ?? member.Port}`;
      const health = cluster?.Servers.find((it) => it.Name === member.Name);
      return {
        ...member,
        address,
        health,
        isLeader: health?.Leader ?? leader.data === address,
        lag: Math.max(newest - (health?.LastIndex ?? 0), 0),
      };
    });
  return { members, servers, cluster, error };
}

/** @param {Server} it */
const stateOf = ({ Status, health }) =>
  Status !== "alive" || !health ? Status : health.Healthy ? "healthy" : "unhealthy";
/** @param {Server} it */
const roleOf = ({ isLeader, health }) =>
  isLeader ? <strong>leader</strong> : !health ? none : health.Voter ? "voter" : "non-voter";

/** @param {Server} server */
const transfer = ({ Name, health }) =>
  ask({
    title: `Make ${Name} the leader?`,
    body: <p>Changes wait for a moment while the servers elect it. Tasks keep running.</p>,
    action: "Transfer leadership",
    run: async () => {
      await put("/operator/raft/transfer-leadership", undefined, { id: health?.ID });
      return `${Name} is the leader`;
    },
  });

/** @param {Server} it */
const transferButton = (it) =>
  !it.isLeader &&
  it.health?.Voter &&
  it.health.Healthy && (
    <Action small label={`Make leader: ${it.Name}`} onClick={() => transfer(it)}>
      Make leader
    </Action>
  );

function BackupWarning() {
  const { data } = useRead("/orch/overview", { params: { namespace: "default" } });
  const problem = data?.Problems?.find((it) => it.Code === "RecoveryKeyMissing");
  if (!problem) return null;
  return (
    <Notice tone="warn" title={problem.Title}>
      <p>{problem.Text}</p>
      <Command text={problem.Command} />
    </Notice>
  );
}

const backUp = () =>
  ask({
    title: "Download a backup?",
    body: (
      <>
        <p>
          It holds the whole state of the cluster, so keep it as you keep a secret.{" "}
          <code>orch operator snapshot restore</code> reads it.
        </p>
        <BackupWarning />
      </>
    ),
    action: "Download",
    run: async () => {
      const href = URL.createObjectURL(
        await (await request("/operator/snapshot", { deadlineMs: BACKUP_DEADLINE_MS })).blob(),
      );
      const download = `orch-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.snap`;
      Object.assign(document.createElement("a"), { href, download }).click();
      // The browser reads the blob after the click has returned.
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
    },
  });

/** @param {{server: Server}} props The file system of its data directory. */
function Disk({ server }) {
  const { data, error } = useRead(server.Status === "alive" ? "/agent/self" : null, {
    params: { server_id: server.Name },
    every: 30_000,
  });
  const disk = !error && data?.stats.disk;
  return disk ? <DiskBar size={Number(disk.size_bytes)} free={Number(disk.available_bytes)} /> : none;
}

/** @type {Column<Server>[]} */
const COLUMNS = [
  { title: "Server", cell: (it) => <a href={link(["servers", it.Name])}>{it.Name}</a> },
  { title: "State", cell: (it) => <State of={stateOf(it)} /> },
  { title: "Role", cell: roleOf },
  { title: "Raft index", kind: "number minor", cell: (it) => (it.health ? number(it.health.LastIndex) : none) },
  { title: "Entries behind", kind: "number", cell: (it) => (it.health && !it.isLeader ? number(it.lag) : none) },
  {
    title: "Last contact",
    kind: "number",
    cell: (it) => (it.health && !it.isLeader ? it.health.LastContact.replace(/\.\d+/, "") : none),
  },
  { title: "Disk", cell: (it) => <Disk server={it} /> },
  { title: "Address", kind: "minor", cell: (it) => <code>{it.address}</code> },
  { title: "Datacenter", kind: "minor spare", cell: (it) => it.Tags?.dc },
  { title: "Version", kind: "minor", cell: (it) => it.health?.Version ?? it.Tags?.build },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <>
        {transferButton(it)}
        <a class="button small" data-key="l" href={link(["servers", it.Name, "monitor"])}>
          Log
        </a>
      </>
    ),
  },
];

/** A single server has no leader to lag behind. */
const COLUMNS_OF_ONE = COLUMNS.filter((it) => !["Entries behind", "Last contact"].includes(it.title));

/** @type {Column<HeldNode>[]} */
const HELD = [
  { title: "Node", kind: "wide", cell: (it) => <a href={nodeLink(it.ID)}>{it.Name}</a> },
  { title: "Held since", cell: (it) => <Time at={it.Since} /> },
];

function BrakeSection() {
  const { data, error, reload } = useRead("/operator/brake", POLLED);
  if (!data || error) return null;
  const held = data.Held ?? [];
  // Until nodes fall silent, there is nothing to see or to do.
  if (!held.length && data.Tokens >= data.Capacity) return null;
  const release = () =>
    ask({
      title: "Release the brake?",
      body: (
        <p>Marks {count(held.length, "node")} as down now. Their allocations are lost, and replaced on other nodes.</p>
      ),
      action: "Release",
      danger: true,
      run: () => put("/operator/brake/release").then(reload),
    });
  return (
    <Section
      title="Brake"
      aside={
        held.length > 0 && (
          <Action kind="danger" onClick={release}>
            Release the brake
          </Action>
        )
      }
    >
      <p class="muted">
        When many nodes fall silent at once, the network is the likely cause. The brake limits how many are marked down.
      </p>
      <Facts
        facts={[
          [
            "State",
            <State
              of={held.length ? `holds ${count(held.length, "node")}` : "holds no node"}
              tone={held.length ? "warn" : "good"}
            />,
          ],
          ["May be marked down now", `${Math.floor(data.Tokens)} of ${number(data.Capacity)}`],
          ["Holds a node at most", duration(Number(data.Hold) / 1e6)],
        ]}
      />
      {held.length > 0 && <Table label="Held nodes" columns={HELD} rows={held} rowKey={byId} />}
    </Section>
  );
}

/** @param {{cluster: AutopilotHealth}} props */
function Quorum({ cluster: { Healthy, FailureTolerance, Servers } }) {
  const subject = !Healthy
    ? "Not all servers are"
    : Servers.length === 1
      ? "The only server is"
      : `All ${Servers.length} servers are`;
  const text = FailureTolerance
    ? `The cluster keeps a leader if ${count(FailureTolerance, "more server fails", "more servers fail")}.`
    : Servers.length === 1
      ? "If it fails, tasks keep running, but nothing can be changed until it returns. Three servers survive the loss of one."
      : "If one more voter fails, nothing can be changed until it returns. Three healthy servers survive the loss of one.";
  return (
    <Notice tone={Healthy ? "good" : "warn"} title={`${subject} healthy`}>
      <p>{text}</p>
    </Notice>
  );
}

/** @param {{name?: string, tab?: string}} props */
export default function Servers({ name, tab }) {
  const { members, servers, cluster, error } = useServers();
  if (!name) {
    return (
      <Page
        title="Servers"
        actions={
          <button type="button" class="button" onClick={backUp}>
            Download a backup
          </button>
        }
      >
        {loaded(members, "the servers", () => (
          <>
            {cluster && <Quorum cluster={cluster} />}
            {error && (
              <Notice tone="idle" title="Health and lag are not known">
                <p>The agent says: {error.message}</p>
              </Notice>
            )}
            <Table
              label="Servers"
              columns={servers.length > 1 ? COLUMNS : COLUMNS_OF_ONE}
              rows={servers}
              rowKey={(/** @type {Server} */ it) => it.Name}
            />
            <BrakeSection />
          </>
        ))}
      </Page>
    );
  }
  const server = servers.find((it) => it.Name === name);
  /** @type {Link[]} */
  const tabs = [
    ["Overview", link(["servers", name])],
    ["Agent log", link(["servers", name, "monitor"])],
  ];
  const details = () =>
    server ? (
      <>
        <Facts
          facts={[
            ["Role", roleOf(server)],
            ["Address", server.address],
            ["Raft index", server.health?.LastIndex],
            ["Disk", <Disk server={server} />],
          ]}
        />
        <Pairs label="Tags" pairs={server.Tags} />
      </>
    ) : (
      <Empty title="No server has this name" />
    );
  return (
    <Page title={name} state={server && stateOf(server)} crumbs={[["Servers", link(["servers"])]]} tabs={tabs}>
      {tab === "monitor" ? <AgentLog target={{ server_id: name }} /> : loaded(members, "the server", details)}
    </Page>
  );
}
