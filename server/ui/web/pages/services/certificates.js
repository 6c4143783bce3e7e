// The certificates of the ingress, which are kept in variables.
import { useAnswer } from "../../core/answer.js";
import { get, path } from "../../core/api.js";
import { count, millis } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Command, Empty, loaded, State } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { pageOf } from "../../parts/local_list.js";
import { variableLink } from "../variables/shared.js";

/** @import {CertificateSummary, Variable} from "../../core/api_types.js" */

/** @typedef {{variable: Variable, found?: CertificateSummary, problem?: string}} Row */

const FOLDER = "ingress/certificates/";
const DAY_MS = 86_400_000;

/** @type {(variable: Variable) => Promise<Row>} */
const open = (variable) =>
  get(path("/orch/certificate/{path}", ...variable.Path.split("/")), { stale: true }).then(
    (found) => ({ variable, found }),
    (/** @type {Error} */ error) => ({ variable, problem: error.message }),
  );

/** @param {Row} row */
function timeLeft({ found }) {
  if (!found) return <State of="unknown" />;
  const [left, lifetime] = [millis(found.NotAfter) - Date.now(), millis(found.NotAfter) - millis(found.NotBefore)];
  if (left < 0) return <State of="expired" />;
  // ACME renews when a third is left, so a sixth means that renewals fail.
  return (
    <State
      of={count(Math.floor(left / DAY_MS), "day")}
      tone={left < Math.min(lifetime / 6, 30 * DAY_MS) ? "warn" : "good"}
    />
  );
}

/** @type {import("../../parts/list.js").Column<Row>[]} */
const COLUMNS = [
  {
    title: "Variable",
    cell: ({ variable }) => <a href={variableLink(variable)}>{variable.Path.slice(FOLDER.length)}</a>,
  },
  { title: "Time left", cell: timeLeft },
  {
    title: "Names",
    kind: "wide wrap",
    cell: ({ found, problem }) => found?.Names?.join(", ") ?? <span class="muted">{problem}</span>,
  },
  { title: "Issuer", kind: "minor", cell: ({ found }) => found?.Issuer },
  { title: "Expires", kind: "minor", cell: ({ found }) => found?.NotAfter?.slice(0, 10) },
];

export function Certificates() {
  const listed = useRead("/vars", { params: { prefix: FOLDER }, watch: ["Variable"] });
  const [shown, pager] = pageOf(listed.data ?? [], "certificates");
  const opened = useAnswer(
    () => Promise.all(shown.map(open)),
    shown.map((it) => `${it.Path} ${it.ModifyIndex}`).join(),
  );
  return loaded(listed, "the variables with certificates", () =>
    shown.length ? (
      loaded(opened, "certificates", (rows) => (
        <>
          <Table
            label="Certificates"
            columns={COLUMNS}
            rows={rows}
            rowKey={(/** @type {Row} */ it) => it.variable.Path}
          />
          {pager}
          <p class="muted">Certificates in files of nodes are not listed.</p>
        </>
      ))
    ) : (
      <Empty title="No certificates">
        <p>
          None exists that your token may list. The servers order them if they have an <code>acme</code> block. Or store
          your own:
        </p>
        <Command text={`orch var put ${FOLDER}example_com certificate=@example.com.pem key=@example.com.key`} />
      </Empty>
    ),
  );
}
