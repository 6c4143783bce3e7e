// Access control: policies, roles, tokens, namespaces, quotas and the audit log.
import { link, navigate, param, settings } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { get, remove } from "../../core/api.js";
import { useDraft } from "../../core/drafts.js";
import { mebibytes, megahertz, short } from "../../core/format.js";
import { withValue } from "../../core/merge.js";
import { useRead } from "../../core/read.js";
import { token } from "../../core/session.js";
import { Action, Command, Copy, Empty, loaded, Page } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { askToSave, Changes } from "../../parts/edit.js";
import { submitted } from "../../parts/form.js";
import { List, wordsIn } from "../../parts/list.js";
import { share } from "../node/room.js";
import { AclsOff, OWNER } from "./acls_off.js";
import { AuditLog } from "./audit.js";
import { KINDS } from "./kinds.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Link} from "../../parts/basics.js" */
/** @import {AclToken, QuotaSpec} from "../../core/api_types.js" */
/** @import {Values} from "../../core/merge.js" */
/** @import {Editable} from "../../parts/edit.js" */
/** @import {Kind, Named} from "./kinds.js" */

/** @typedef {{part: string, kind: Kind<Named>}} KindProps */

const listLink = (/** @type {string} */ part) => link(["administration", part]);
/** @type {(kind: Kind<Named>, item: Named) => string} */
const nameOf = (kind, item) => item.Name || short(kind.id(item));

/** @param {AclToken} token */
const showSecret = ({ SecretID }) =>
  ask({
    title: "The token's secret",
    body: (
      <>
        <p>Copy it now: these pages do not show it again.</p>
        <span class="command">
          <code>{SecretID}</code>
          <Copy text={SecretID} what="the secret" />
        </span>
      </>
    ),
  });

/** @param {KindProps & {item?: Named}} props */
function Form({ part, kind, item }) {
  const draftName = `${part} ${item ? kind.id(item) : ""}`;
  const [draft, setDraft] = /** @type {typeof useDraft<{base: Values, values: Values}>} */ (useDraft)(draftName);
  const { base, values } = draft ?? { base: kind.valuesOf(item), values: kind.valuesOf(item) };
  const name = values.get("Name")?.trim() ?? "";
  const action = item ? "Save" : "Create";

  const save = () => {
    /** @type {AclToken | void} */
    let created;
    /** @type {Editable<Named>} */
    const editable = {
      name: `The ${kind.noun} ${name}`.trim(),
      read: () => get(kind.route(item ? kind.id(item) : name)),
      valuesOf: kind.valuesOf,
      write: async (merged, over) => (created = await kind.write(merged, over)),
      canReturn: kind.isNamed,
    };
    const done = () => {
      setDraft(undefined);
      navigate(listLink(part));
      if (created) showSecret(created);
      return `${item ? "Saved" : "Created"} the ${kind.noun}`;
    };
    const body = (
      <>
        {item && <Changes base={base} mine={values} />}
        <p>{kind.afterChange}</p>
      </>
    );
    askToSave(
      { title: `${action} the ${kind.noun}${name && ` ${name}`}?`, body, action },
      { editable: () => editable, base: item && base, mine: () => values, done },
    );
  };
  return (
    <form class="form card padded" onSubmit={submitted(save)}>
      <fieldset class="stack" disabled={settings.readOnly}>
        <kind.Fields
          values={values}
          set={(key, value) => setDraft({ base, values: withValue(values, key, value) })}
          isNew={!item}
        />
        {!settings.readOnly && (
          <div class="row end">
            <a class="button" href={listLink(part)} onClick={() => setDraft(undefined)}>
              Cancel
            </a>
            <button class="button primary">{action}</button>
          </div>
        )}
      </fieldset>
    </form>
  );
}

/** @param {KindProps & {id: string}} props */
function EditPage({ part, kind, id }) {
  const route = kind.route(id);
  const read = useAnswer(() => get(route), route);
  const name = read.data ? nameOf(kind, read.data) : id;
  const destroy = () =>
    ask({
      title: `Delete the ${kind.noun} ${name}?`,
      body: <p>{kind.afterDelete}</p>,
      action: "Delete",
      danger: true,
      run: async () => {
        await remove(route);
        navigate(listLink(part));
        return `Deleted the ${kind.noun}`;
      },
    });
  const actions = read.data && (
    <Action kind="danger" onClick={destroy}>
      Delete
    </Action>
  );
  return (
    <Page title={name} crumbs={[[kind.title, listLink(part)]]} actions={actions}>
      {loaded(read, `the ${kind.noun}`, (item) => (
        <Form part={part} kind={kind} item={item} />
      ))}
    </Page>
  );
}

/** @param {KindProps} props */
function KindList({ part, kind }) {
  /** @param {Named} item The address of the form for new objects needs a parameter to mean one that is named `new`. */
  const name = (item) => (
    <a href={link(["administration", part, kind.id(item)], { stored: kind.id(item) === "new" })}>
      {nameOf(kind, item)}
    </a>
  );
  return (
    <List
      label={kind.title}
      route={kind.listRoute}
      watch={[kind.topic]}
      columns={[{ title: "Name", cell: name }, ...kind.columns]}
      search={(/** @type {string} */ text) => ({ filter: wordsIn(text, kind.searched) })}
      rowKey={kind.id}
      empty={
        <Empty title={`No ${kind.title.toLowerCase()}`}>
          <p>{kind.purpose}</p>
        </Empty>
      }
    />
  );
}

function Quotas() {
  const usages = useRead("/quota-usages", { every: 5000 });
  /** @type {(resource: "CPU" | "MemoryMB", format: (amount: number) => string) => (quota: QuotaSpec) => Children} */
  const use = (resource, format) => (quota) => {
    // Only the limit of the cluster's own region has a usage.
    const used = usages.data?.find((it) => it.Name === quota.Name)?.Used ?? {};
    const limit = quota.Limits?.find((it) => used[it.Hash]);
    if (!limit) return null;
    const [amount, max] = [used[limit.Hash].RegionLimit?.[resource] ?? 0, limit.RegionLimit?.[resource] ?? 0];
    return max > 0 ? (
      share(amount, max, format)
    ) : max < 0 ? (
      "forbidden"
    ) : (
      <>
        {format(amount)} <span class="muted">without a limit</span>
      </>
    );
  };
  const columns = [
    { title: "Name", cell: (/** @type {QuotaSpec} */ it) => it.Name },
    {
      title: "Description",
      kind: "wide",
      cell: (/** @type {QuotaSpec} */ it) => <span class="muted">{it.Description}</span>,
    },
    { title: "CPU", cell: use("CPU", megahertz) },
    { title: "Memory", cell: use("MemoryMB", mebibytes) },
  ];
  const empty = (
    <Empty title="No quotas">
      <p>A quota limits what the jobs of its namespaces reserve.</p>
      <Command text="orch quota init" />
    </Empty>
  );
  return (
    <List
      label="Quotas"
      route="/quotas"
      watch={["Namespace"]}
      columns={columns}
      rowKey={(/** @type {QuotaSpec} */ it) => it.Name}
      empty={empty}
    />
  );
}

/** @param {{rest: string}} props `KIND`, `KIND/new` or `KIND/ID`. */
export default function Access({ rest }) {
  const [asked, id] = rest.split("/");
  const part = KINDS.has(asked) || asked === "quotas" || asked === "audit" ? asked : "policies";
  const kind = KINDS.get(part);
  const rights = useRead("/orch/acl/permissions");
  const own = useRead(token.value ? "/acl/token/self" : null);
  const isSecured = rights.error?.status !== 400 && own.data?.AccessorID !== OWNER;
  const isOff = !!kind?.listRoute.startsWith("/acl/") && !isSecured;
  if (kind && id && !isOff) {
    if (id !== "new" || param("stored")) return <EditPage part={part} kind={kind} id={id} />;
    return (
      <Page title={`Create a ${kind.noun}`} crumbs={[[kind.title, listLink(part)]]}>
        <Form part={part} kind={kind} />
      </Page>
    );
  }
  /** @type {Link[]} */
  const tabs = [...KINDS].map(([name, it]) => [it.title, listLink(name)]);
  tabs.push(["Quotas", listLink("quotas")], ["Audit log", listLink("audit")]);
  const create = kind && !isOff && !settings.readOnly && (
    <a class="button primary" href={link(["administration", part, "new"])}>
      Create a {kind.noun}
    </a>
  );
  const Other = part === "audit" ? AuditLog : Quotas;
  const content = isOff ? <AclsOff /> : kind ? <KindList part={part} kind={kind} /> : <Other />;
  return (
    <Page title="Access" tabs={tabs} actions={create}>
      {(rights.data || rights.error) && content}
    </Page>
  );
}
