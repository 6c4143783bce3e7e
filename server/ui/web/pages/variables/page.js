// Variables: their paths as folders, and one variable.
import { jobLink, link, namespace, navigate, param, settings, splitNamespace } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { get, remove } from "../../core/api.js";
import { count } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useState } from "../../lib/core.js";
import { Action, Command, Copy, Empty, Facts, loaded, Page, Section, Time } from "../../parts/basics.js";
import { namespaceTag } from "../../parts/cells.js";
import { ask } from "../../parts/dialog.js";
import { FilterLine, searchText, Table, wordsIn } from "../../parts/list.js";
import { pageOf } from "../../parts/local_list.js";
import { Editor } from "./editor.js";
import { concealed, crumbsOf, folderLink, showButton, variableLink, variableRoute } from "./shared.js";
import { VariableUse } from "./use.js";

/** @import {Link} from "../../parts/basics.js" */
/** @import {Variable} from "../../core/api_types.js" */
/** @import {Column} from "../../parts/list.js" */
/** @import {VariableKey} from "./shared.js" */

/** @typedef {{name: string, href: string, changed: number, variable?: Variable, size: number}} Entry A variable, or a folder of `size` variables. */

const LISTED_VARIABLES = 2000;
/** Up to this many variables are easier to find without folders. */
const FLAT_VARIABLES = 20;

/** @type {(variables: Variable[], prefix: string, isFlat: boolean) => Entry[]} Folders come first. */
function entriesOf(variables, prefix, isFlat) {
  /** @type {Map<string, Entry>} */
  const folders = new Map();
  const leaves = [];
  for (const variable of variables) {
    const name = variable.Path.slice(prefix.length);
    const folder = isFlat ? "" : name.slice(0, Math.max(name.indexOf("/"), 0));
    if (folder) {
      const { size = 0, changed = 0 } = folders.get(folder) ?? {};
      const href = folderLink(prefix + folder, param("namespace"));
      folders.set(folder, {
        name: `${folder}/`,
        href,
        size: size + 1,
        changed: Math.max(changed, variable.ModifyTime),
      });
    } else {
      leaves.push({
        name: name || variable.Path,
        href: variableLink(variable),
        size: 1,
        changed: variable.ModifyTime,
        variable,
      });
    }
  }
  return [...[...folders.values()].sort((a, b) => a.name.localeCompare(b.name)), ...leaves];
}

/** @type {Column<Entry>[]} */
const ENTRIES = [
  {
    title: "Path",
    kind: "wide",
    cell: (it) => (
      <>
        <a href={it.href}>{it.name}</a> {it.variable && namespaceTag(it.variable.Namespace)}
      </>
    ),
  },
  {
    title: "Holds",
    kind: "muted",
    cell: (it) => (it.variable ? it.variable.Lock && "a lock" : count(it.size, "variable")),
  },
  { title: "Changed", cell: (it) => <Time at={it.changed} /> },
];

/** @param {{folder: string}} props */
function Folder({ folder }) {
  const [prefix, text] = [folder && `${folder}/`, searchText().trim()];
  const params = { namespace: namespace(), prefix, filter: wordsIn(text, ["Path"]), per_page: LISTED_VARIABLES };
  const read = useRead("/vars", { params, watch: ["Variable"], keep: true });
  const create = link(["variables", "new"], { path: prefix, namespace: param("namespace") });
  const actions = !settings.readOnly && (
    <a class="button primary" href={create}>
      Create a variable
    </a>
  );
  const [rows, pager] = pageOf(
    entriesOf(read.data ?? [], prefix, !!text || (read.data ?? []).length <= FLAT_VARIABLES),
    "variables",
  );
  const list = () => (
    <>
      {rows.length > 0 && (
        <Table label="Variables" columns={ENTRIES} rows={rows} rowKey={(/** @type {Entry} */ it) => it.href} />
      )}
      {pager}
      {read.headers?.get("X-Nomad-NextToken") && (
        <p class="muted">These are the first 2,000 variables. Type a path to find the others.</p>
      )}
    </>
  );
  const title = folder ? `${folder.split("/").at(-1)}/` : "Variables";
  /** @type {Link[]} */
  const tabs = [
    ["All variables", folderLink("", param("namespace"))],
    ["Shared settings (orch kv)", folderLink("kv", param("namespace"))],
  ];
  return (
    <Page
      title={title}
      crumbs={folder ? crumbsOf(folder) : undefined}
      actions={actions}
      tabs={["", "kv"].includes(folder) ? tabs : undefined}
    >
      {read.data?.length === 0 && !text ? (
        <Empty title="No variables here">
          <p>
            Variables hold secrets and settings, encrypted, for the templates of tasks. None exists here that your token
            may list.
          </p>
          <Command
            text={
              folder === "kv"
                ? "orch kv put shop/currency EUR"
                : `orch var put ${prefix || "nomad/jobs/"}web password=secret`
            }
          />
        </Empty>
      ) : (
        <>
          <FilterLine label="Find variables" hint="Find by any part of the path" />
          {loaded(read, "variables", list)}
        </>
      )}
    </Page>
  );
}

/** @param {Variable} variable */
const destroy = ({ Path, Namespace, ModifyIndex }) =>
  ask({
    title: `Delete ${Path}?`,
    body: <p>Its values cannot be restored. Tasks whose templates need it cannot start without it.</p>,
    action: "Delete",
    danger: true,
    run: async () => {
      await remove(variableRoute(Path), { namespace: Namespace, cas: ModifyIndex }).catch((error) => {
        throw error.status === 409
          ? new Error("The variable is locked, or was changed meanwhile: look at it again")
          : error;
      });
      navigate(folderLink(Path.split("/").slice(0, -1).join("/")));
      return `Deleted ${Path}`;
    },
  });

/** @param {{variable: Variable}} props */
function Items({ variable: { Path, Namespace, Items: items, Readers, Lock, CreateTime, ModifyTime } }) {
  const [isShown, setShown] = useState(false);
  const job = /^nomad\/jobs\/([^/]+)/.exec(Path)?.[1];
  const rows = Object.entries(items ?? {});
  /** @type {Column<[string, string]>[]} */
  const columns = [
    { title: "Key", cell: ([name]) => <code title={name}>{name}</code> },
    { title: "Value", kind: "wide wrap", cell: ([, value]) => concealed(value, isShown) },
    {
      title: "Actions",
      kind: "actions",
      cell: ([name, value]) => <Copy text={value} what={`the value of ${name}`} />,
    },
  ];
  return (
    <>
      <Facts
        facts={[
          [
            "Path",
            <span class="id">
              {Path}
              <Copy text={Path} what="the path" />
            </span>,
          ],
          ["Namespace", Namespace],
          ["For the job", job && <a href={jobLink({ ID: job, Namespace })}>{job}</a>],
          [
            "Readers",
            Readers?.map((ID, index) => (
              <>
                {index > 0 && ", "}
                <a href={jobLink({ ID, Namespace })}>{ID}</a>
              </>
            )),
          ],
          ["Lock", Lock && "held"],
          ["Created", <Time at={CreateTime} />],
          ["Changed", <Time at={ModifyTime} />],
        ]}
      />
      {rows.length > 0 && (
        <Section title="Items" aside={showButton(isShown, setShown)}>
          <Table label="Items" columns={columns} rows={rows} rowKey={(/** @type {string[]} */ it) => it[0]} />
        </Section>
      )}
    </>
  );
}

/** @param {VariableKey} props */
function VariablePage({ Path, Namespace }) {
  const read = useRead(variableRoute(Path), { params: { namespace: Namespace }, watch: [`Variable:${Path}`] });
  const { data } = read;
  const actions = data && !settings.readOnly && (
    <>
      <a class="button" href={variableLink(data, "edit")}>
        Edit
      </a>
      <Action kind="danger" onClick={() => destroy(data)}>
        Delete
      </Action>
    </>
  );
  return (
    <Page title={Path.slice(Path.lastIndexOf("/") + 1)} crumbs={crumbsOf(Path)} actions={actions}>
      {loaded(read, "the variable", (variable) => (
        <>
          <Items variable={variable} />
          <VariableUse Path={Path} Namespace={Namespace} />
        </>
      ))}
    </Page>
  );
}

/** @param {VariableKey} props */
function Edit({ Path, Namespace }) {
  const read = useAnswer(() => get(variableRoute(Path), { namespace: Namespace }), `${Path}@${Namespace}`);
  return (
    <Page title={`Edit ${Path.split("/").at(-1)}`} crumbs={crumbsOf(Path)} note={`In the namespace ${Namespace}`}>
      {loaded(read, "the variable", (stored) => (
        <Editor stored={stored} />
      ))}
    </Page>
  );
}

/** @param {{rest: string}} props `path/FOLDER`, `new`, `var/PATH@NAMESPACE`, or that with `/edit`. */
export default function Variables({ rest }) {
  if (rest === "new" && !settings.readOnly)
    return (
      <Page title="Create a variable" crumbs={crumbsOf("")}>
        <Editor />
      </Page>
    );
  if (!rest.startsWith("var/")) return <Folder folder={rest.startsWith("path/") ? rest.slice("path/".length) : ""} />;
  const edited = /^var\/(.*@[^/]*)\/edit$/.exec(rest)?.[1];
  const { ID, Namespace } = splitNamespace(edited ?? rest.slice("var/".length));
  const Shown = edited && !settings.readOnly ? Edit : VariablePage;
  return <Shown Path={ID} Namespace={Namespace} />;
}
