// The folders of git that the cluster follows.
import { namespace } from "../../core/address.js";
import { useRead } from "../../core/read.js";
import { Command, Empty, loaded, Page, State } from "../../parts/basics.js";
import { FilterLine, Table } from "../../parts/list.js";
import { isSearched, pageOf } from "../../parts/local_list.js";
import { Commit, EVERY_MS, healthyJobs, sourceLink, WATCHED } from "./parts.js";

/** @import {GitSource} from "../../core/api_types.js" */

/** @param {GitSource} it */
const keyOf = (it) => `${it.Name}@${it.Namespace}`;

/** @type {import("../../parts/list.js").Column<GitSource>[]} */
const COLUMNS = [
  { title: "Name", cell: (it) => <a href={sourceLink(it)}>{it.Name}</a> },
  { title: "Namespace", cell: (it) => it.Namespace },
  { title: "Status", cell: (it) => <State of={it.Status} /> },
  { title: "Healthy jobs", kind: "number", cell: (it) => healthyJobs(it.Jobs) },
  { title: "Commit", kind: "minor", cell: (it) => <Commit id={it.AppliedCommit} /> },
  { title: "Folder", kind: "minor", cell: (it) => `/${it.Settings.Path}` },
  { title: "Repository", kind: "wide wrap minor", cell: (it) => it.Settings.URL },
];

const NoSources = () => (
  <Empty title="No sources">
    <p>A source is a folder of a git repository. The cluster runs the jobs in it, and follows each commit.</p>
    <Command text="orch gitops apply -path prod shop https://git.example.com/shop/deploy.git" />
  </Empty>
);

/** @param {{all: GitSource[]}} props */
function FilteredSources({ all }) {
  const found = all.filter((it) => isSearched(`${it.Name} ${it.Namespace} ${it.Status} ${it.Settings.URL}`));
  const [rows, pager] = pageOf(found, "sources");
  return (
    <>
      <FilterLine label="Filter sources" />
      {rows.length > 0 && <Table label="Sources" columns={COLUMNS} rows={rows} rowKey={keyOf} />}
      {pager}
    </>
  );
}

export default function Sources() {
  const read = useRead("/gitops/sources", { params: { namespace: namespace() }, watch: WATCHED, every: EVERY_MS });
  return (
    <Page title="Sources">
      {loaded(read, "sources", (all) => (all.length ? <FilteredSources all={all} /> : <NoSources />))}
    </Page>
  );
}
