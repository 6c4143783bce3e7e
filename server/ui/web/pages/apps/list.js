// The list of applications, and its first rows for the overview.
import { link, namespace } from "../../core/address.js";
import { useRead } from "../../core/read.js";
import { Page, Section, State, Time } from "../../parts/basics.js";
import { List, Table, wordsIn } from "../../parts/list.js";
import { NoJobs } from "../jobs.js";
import { EVERY_MS, healthyJobs, WATCHED } from "../sources/parts.js";
import { appLink, SubjectAndAuthor } from "./parts.js";

/** @import {App} from "../../core/api_types.js" */

const OVERVIEW_ROWS = 10;

/** @param {App} app */
const keyOf = (app) => `${app.Kind} ${app.Name}@${app.Namespace}`;

/** @param {App} app */
function revision({ Revision }) {
  if (!Revision) return <span class="muted">–</span>;
  return (
    <span class="one-line" title={Revision.Subject}>
      <SubjectAndAuthor revision={Revision} />
    </span>
  );
}

/** @type {import("../../parts/list.js").Column<App>[]} */
const COLUMNS = [
  {
    title: "Name",
    cell: (app) => (
      <div class="long-name">
        <a href={appLink(app)}>{app.Name}</a>
      </div>
    ),
  },
  { title: "Kind", cell: (app) => app.Kind },
  { title: "Namespace", cell: (app) => app.Namespace },
  { title: "Status", cell: (app) => <State of={app.Status} /> },
  { title: "Healthy jobs", kind: "number", cell: (app) => healthyJobs(app.Jobs) },
  { title: "Revision", kind: "wide wrap", cell: revision },
  { title: "Changed", kind: "minor", cell: (app) => <Time at={app.Revision?.Time} /> },
];

/** @type {import("../../parts/list.js").TableProps<App>} */
const TABLE = { label: "Applications", columns: COLUMNS, rowKey: keyOf, rowInputs: (app) => app };

export function FirstApplications() {
  const { data, headers } = useRead("/apps", {
    params: { namespace: namespace(), per_page: OVERVIEW_ROWS },
    watch: WATCHED,
    every: EVERY_MS,
  });
  if (!data?.length) return null;
  const hasMore = headers?.get("X-Nomad-NextToken");
  const all = <a href={link(["applications"])}>The first {OVERVIEW_ROWS} by name. Show all</a>;
  return (
    <Section title="Applications" aside={hasMore && all}>
      <Table {...TABLE} label="First applications" rows={data} />
    </Section>
  );
}

/** @param {string} text */
const search = (text) => ({ filter: wordsIn(text, ["Name", "Kind", "Namespace", "Status"]) });

export default function Applications() {
  return (
    <Page title="Applications">
      <List
        {...TABLE}
        route="/apps"
        params={{ namespace: namespace() }}
        watch={WATCHED}
        every={EVERY_MS}
        search={search}
        hint="Filter by name, kind or status: shop failed"
        empty={<NoJobs />}
      />
    </Page>
  );
}
