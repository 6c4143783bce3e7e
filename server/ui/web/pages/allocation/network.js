// Ports and health checks of an allocation.
import { path } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { Copy, Section, State, Time, toneOf } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { groupOf, hasEnded } from "./state.js";

/** @import {AllocatedPortMapping, Allocation, CheckResult} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */

const CHECKS_EVERY_MS = 3000;
/** @type {Record<string, string>} */
const CHECK_STATES = { success: "passing", failure: "failing", pending: "pending" };

/** @param {{alloc: Allocation}} props */
export function Ports({ alloc }) {
  const ports = alloc.AllocatedResources?.Shared.Ports;
  // Another allocation may have the ports of one that has ended.
  if (!ports?.length || hasEnded(alloc)) return null;
  /** @param {AllocatedPortMapping} port */
  const fact = ({ Label = "", HostIP = "", Value, To = 0 }) => {
    const address = `${HostIP.includes(":") ? `[${HostIP}]` : HostIP}:${Value}`;
    return (
      <div key={Label}>
        <dt>
          {Label}
          {To > 0 && To !== Value && `, to port ${To}`}
        </dt>
        <dd class="id">
          <a
            class="mono"
            href={`${/https/i.test(Label) ? "https" : "http"}://${address}`}
            target="_blank"
            rel="noopener"
          >
            {address}
          </a>
          <Copy text={address} what={`the address of ${Label}`} />
        </dd>
      </div>
    );
  };
  return (
    <Section title="Ports">
      <dl class="facts card">{ports.map(fact)}</dl>
    </Section>
  );
}

/** @type {Column<CheckResult>[]} */
const CHECK_COLUMNS = [
  { title: "Check", cell: (check) => check.Check },
  { title: "Service", cell: (check) => check.Service },
  { title: "State", cell: (check) => <State of={CHECK_STATES[check.Status]} tone={toneOf(check.Status)} /> },
  {
    title: "Answer",
    kind: "wide wrap",
    cell: ({ Status, StatusCode, Output }) => (
      <>
        {!!StatusCode && (
          <>
            <span class="tag">{StatusCode}</span>{" "}
          </>
        )}
        {Status === "failure" && <code class="check-output">{Output}</code>}
      </>
    ),
  },
  { title: "Checked", kind: "minor", cell: (check) => <Time at={check.Timestamp * 1e9} /> },
];

/** @param {{alloc: Allocation, task?: string}} props A task shows its own checks and those of its group. */
export function Checks({ alloc, task }) {
  const group = groupOf(alloc);
  const hasServices = !hasEnded(alloc) && [group, ...(group?.Tasks ?? [])].some((it) => it?.Services?.length);
  const { data, error } = useRead(hasServices ? path("/client/allocation/{alloc_id}/checks", alloc.ID) : null, {
    every: CHECKS_EVERY_MS,
  });
  const checks = Object.values(data ?? {}).filter((check) => !task || !check.Task || check.Task === task);
  checks.sort((a, b) => a.Service.localeCompare(b.Service) || a.Check.localeCompare(b.Check));
  return (
    checks.length > 0 && (
      <Section title="Checks" aside={error && <span class="muted">Outdated: {error.message}</span>}>
        <Table
          label="All checks"
          columns={CHECK_COLUMNS}
          rows={checks}
          rowKey={(/** @type {CheckResult} */ check) => check.ID}
        />
      </Section>
    )
  );
}
