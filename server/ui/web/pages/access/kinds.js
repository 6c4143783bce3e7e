// Policies, roles, tokens and namespaces: how each is listed, edited and saved.
import { path, put } from "../../core/api.js";
import { millis } from "../../core/format.js";
import { asShown, withEdit } from "../../core/merge.js";
import { useRead } from "../../core/read.js";
import { Id, State, Time } from "../../parts/basics.js";
import { none, tags } from "../../parts/cells.js";
import { Field } from "../../parts/form.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Values} from "../../core/merge.js" */
/** @import {AclPolicy, AclRole, AclToken, Answer, FilledPath, RouteTo} from "../../core/api_types.js" */

/** @typedef {{values: Values, set: (key: string, value: string | undefined) => void, isNew: boolean}} FormProps */
/** @typedef {{Name: string, Description?: string}} Named */
/** @typedef {Answer<"/namespace/{namespace}">} Namespace */
/** @typedef {FilledPath<"/acl/policy/{policy_name}" | "/namespace/{namespace}">} RouteByName */
/** @typedef {FilledPath<"/acl/role/{role_id}" | "/acl/token/{accessor_id}">} RouteById */

/**
 * @template T
 * @typedef {object} Kind
 * @property {string} title
 * @property {string} noun
 * @property {string} purpose Shown while none exists.
 * @property {RouteTo<Named[]>} listRoute
 * @property {(id: string) => RouteByName | RouteById} route The route of one object.
 * @property {string} topic
 * @property {(item: T) => string} id
 * @property {string[]} searched Fields that the filter line looks into.
 * @property {import("../../parts/list.js").Column<T>[]} columns The columns after the name.
 * @property {(props: FormProps) => Children} Fields
 * @property {(item?: T) => Values} valuesOf Without `item`, the values with which the form of a new object begins.
 * @property {(values: Values, over?: T) => Promise<AclToken | void>} write Returns a new token, whose secret is then shown.
 * @property {boolean} isNamed Whether its name is its ID.
 * @property {string} afterChange
 * @property {string} afterDelete
 */

const EXAMPLE_RULES = `namespace "default" {
  policy = "read"
}

node {
  policy = "read"
}
`;

/** @type {import("../../parts/list.js").Column<Named>} */
const DESCRIPTION = {
  title: "Description",
  kind: "wide",
  cell: (it) => (
    <span class="muted" title={it.Description}>
      {it.Description}
    </span>
  ),
};

/** @type {(items: Named[] | null | undefined) => string[]} */
const namesOf = (items) => (items ?? []).map((it) => it.Name);

/** Among the values of a role or token, each linked policy and role has a key of its own, so that two edits merge. */
const POLICY = "policy ";
const ROLE = "role ";

/** @type {(prefix: string, names: string[]) => [string, string][]} */
const links = (prefix, names) => names.map((name) => [prefix + name, "yes"]);

/** @type {(values: Values, prefix: string) => string[]} */
const linked = (values, prefix) =>
  [...values.keys()].filter((key) => key.startsWith(prefix)).map((key) => key.slice(prefix.length));

/** @type {(fields: Record<string, string | undefined>, more?: [string, string][]) => Values} Empty fields have no key. */
const valuesFrom = (fields, more = []) =>
  new Map([
    ...Object.entries(fields).flatMap(([key, value]) => (value ? [/** @type {const} */ ([key, value])] : [])),
    ...more,
  ]);

/** @type {(values: Values, key: string) => string} */
const textOf = (values, key) => values.get(key) ?? "";

/** @param {Values} values */
const described = (values) => ({ Name: textOf(values, "Name").trim(), Description: textOf(values, "Description") });

/** @param {{Hash?: string | null} | undefined} over The condition of a write. */
const unchanged = (over) => (over ? { hash: over.Hash } : { create: true });

/** @param {{form: FormProps, name: string, hint?: string, rows?: number, required?: boolean, readonly?: boolean, placeholder?: string}} props */
function Text({ form: { values, set }, name, ...attributes }) {
  const text = textOf(values, name);
  return (
    <Field
      label={name}
      value={asShown(text)}
      onInput={(event) => set(name, withEdit(text, event.currentTarget.value) || undefined)}
      {...attributes}
    />
  );
}

/** @type {(form: FormProps, isNameFixed: boolean) => Children} */
const nameFields = (form, isNameFixed) => (
  <div class="field-pair">
    <Text form={form} name="Name" required readonly={isNameFixed && !form.isNew} />
    <Text form={form} name="Description" />
  </div>
);

/** @param {FormProps & {legend: string, prefix: string, route: RouteTo<Named[]>}} props Names that no longer exist stay until they are unticked. */
function Choices({ values, set, legend, prefix, route }) {
  const { data } = useRead(route);
  const names = [...new Set([...namesOf(data), ...linked(values, prefix)])].sort();
  return (
    <fieldset>
      <legend>{legend}</legend>
      {names.map((name) => (
        <label class="choice" key={name}>
          <input
            type="checkbox"
            checked={values.has(prefix + name)}
            onChange={(event) => set(prefix + name, event.currentTarget.checked ? "yes" : undefined)}
          />
          {name}
        </label>
      ))}
      {data && !names.length && <span class="muted">None exists yet.</span>}
    </fieldset>
  );
}

const policyRoute = (/** @type {string} */ name) => path("/acl/policy/{policy_name}", name);
const namespaceRoute = (/** @type {string} */ name) => path("/namespace/{namespace}", name);

/** @type {Kind<AclPolicy>} */
const policies = {
  title: "Policies",
  noun: "policy",
  listRoute: "/acl/policies",
  route: policyRoute,
  topic: "ACLPolicy",
  searched: ["Name", "Description"],
  purpose: "A policy says what its tokens may do. One named anonymous applies to requests without a token.",
  id: (it) => it.Name,
  columns: [
    DESCRIPTION,
    {
      title: "Also for the tasks of",
      cell: ({ JobACL }) => (JobACL?.Namespace ? `${JobACL.JobID || "*"}@${JobACL.Namespace}` : none),
    },
  ],
  Fields: (form) => (
    <>
      {nameFields(form, true)}
      <Text
        form={form}
        name="Rules"
        rows={16}
        required
        hint="Blocks: namespace, node_pool, host_volume, node, agent, operator. Each has a policy: read, write or deny."
      />
    </>
  ),
  valuesOf: (it) => valuesFrom({ Name: it?.Name, Description: it?.Description, Rules: it?.Rules ?? EXAMPLE_RULES }),
  write: async (values, over) => {
    const policy = { ...over, ...described(values), Rules: textOf(values, "Rules") };
    await put(policyRoute(policy.Name), policy, unchanged(over));
  },
  isNamed: true,
  afterChange: "Tokens and roles that name this policy get its rules.",
  afterDelete: "Tokens, roles, sources and applications with this policy lose what it permits.",
};

/** @type {Kind<AclRole>} */
const roles = {
  title: "Roles",
  noun: "role",
  listRoute: "/acl/roles",
  route: (id) => path("/acl/role/{role_id}", id),
  topic: "ACLRole",
  searched: ["Name", "Description"],
  purpose: "A role is a named set of policies, which tokens can have.",
  id: (it) => it.ID,
  columns: [DESCRIPTION, { title: "Policies", cell: (it) => tags(namesOf(it.Policies)) }],
  Fields: (form) => (
    <>
      {nameFields(form, false)}
      <Choices {...form} legend="Policies" prefix={POLICY} route="/acl/policies" />
    </>
  ),
  valuesOf: (it) => valuesFrom({ Name: it?.Name, Description: it?.Description }, links(POLICY, namesOf(it?.Policies))),
  write: async (values, over) => {
    const role = { ...described(values), Policies: linked(values, POLICY).map((Name) => ({ Name })) };
    await put(over ? path("/acl/role/{role_id}", over.ID) : "/acl/role", role, unchanged(over));
  },
  isNamed: false,
  afterChange: "Tokens with this role get its policies.",
  afterDelete: "Tokens with this role lose its policies.",
};

const TOKEN_TYPES = [
  ["client", "Client: what its policies permit"],
  ["management", "Management: everything"],
];

/** @param {FormProps} form */
function TokenFields(form) {
  const type = textOf(form.values, "Type");
  return (
    <>
      <div class="field-pair">
        <Text form={form} name="Name" />
        <Field
          label="Type"
          options={TOKEN_TYPES}
          value={type}
          onChange={(event) => form.set("Type", event.currentTarget.value)}
        />
        {form.isNew && <Text form={form} name="Expires after" placeholder="never" hint="Such as 30m, 8h or 1d." />}
      </div>
      {type === "client" && (
        <>
          <Choices {...form} legend="Policies" prefix={POLICY} route="/acl/policies" />
          <Choices {...form} legend="Roles" prefix={ROLE} route="/acl/roles" />
        </>
      )}
    </>
  );
}

/** @param {string} text The same as a duration of the API, which has no days, and in which 0 means never. */
function lifetime(text) {
  if (/^0+[a-z]*$/.test(text)) throw new Error("A token cannot expire at once. Leave the field empty for never");
  return text.replace(/^(\d+)d/, (_, days) => `${24 * days}h`);
}

/** @type {Kind<AclToken>["write"]} */
async function writeToken(values, over) {
  const isClient = values.get("Type") === "client";
  const body = {
    Name: described(values).Name,
    Type: textOf(values, "Type"),
    Policies: isClient ? linked(values, POLICY) : [],
    Roles: isClient ? linked(values, ROLE).map((Name) => ({ Name })) : [],
  };
  if (!over) return put("/acl/token", { ...body, ExpirationTTL: lifetime(textOf(values, "Expires after").trim()) });
  await put(path("/acl/token/{accessor_id}", over.AccessorID), { ...body, Global: over.Global }, unchanged(over));
}

/** @param {AclToken} token A role that was deleted has no name, and grants nothing. */
const rolesOf = (token) => namesOf(token.Roles).filter(Boolean);

/** @param {AclToken} token */
function expiry({ ExpirationTime: at }) {
  if (!millis(at)) return <span class="muted">never</span>;
  return millis(at) < Date.now() ? <State of="expired" /> : <Time at={at} />;
}

/** @type {Kind<AclToken>} */
const tokens = {
  title: "Tokens",
  noun: "token",
  listRoute: "/acl/tokens",
  route: (id) => path("/acl/token/{accessor_id}", id),
  topic: "ACLToken",
  searched: ["Name", "Type", "AccessorID"],
  purpose: "People and programs send a token with each request.",
  id: (it) => it.AccessorID,
  columns: [
    { title: "Type", cell: (it) => it.Type },
    {
      title: "Policies and roles",
      kind: "wide",
      cell: (it) => tags([...(it.Policies ?? []), ...rolesOf(it).map((name) => `role ${name}`)]),
    },
    { title: "Accessor ID", kind: "minor", cell: (it) => <Id id={it.AccessorID} /> },
    { title: "Created", kind: "minor", cell: (it) => <Time at={it.CreateTime} /> },
    { title: "Expires", cell: expiry },
  ],
  Fields: TokenFields,
  valuesOf: (it) =>
    valuesFrom(
      { Name: it?.Name, Type: it?.Type ?? "client" },
      it && [...links(POLICY, it.Policies ?? []), ...links(ROLE, rolesOf(it))],
    ),
  write: writeToken,
  isNamed: false,
  afterChange: "Whoever has its secret may do what its type, policies and roles permit.",
  afterDelete:
    "Requests with this token are refused, and its followed logs and shells end. If it is yours, you are locked out.",
};

/** @type {Kind<Namespace>} */
const namespaces = {
  title: "Namespaces",
  noun: "namespace",
  listRoute: "/namespaces",
  route: namespaceRoute,
  topic: "Namespace",
  searched: ["Name", "Description"],
  purpose: "A namespace keeps the jobs, variables and volumes of a team apart. Your token has rights in none.",
  id: (it) => it.Name,
  columns: [DESCRIPTION, { title: "Quota", cell: (it) => it.Quota || none }],
  Fields: (form) => (
    <>
      {nameFields(form, true)}
      <Text form={form} name="Quota" hint="The name of a quota that exists, or empty for no limit." />
    </>
  ),
  valuesOf: (it) => valuesFrom({ Name: it?.Name, Description: it?.Description, Quota: it?.Quota }),
  write: async (values, over) => {
    const namespace = { ...over, ...described(values), Quota: textOf(values, "Quota").trim() };
    await put(namespaceRoute(namespace.Name), namespace, unchanged(over));
  },
  isNamed: true,
  afterChange: "Jobs, variables and volumes can be put into this namespace, within its quota.",
  afterDelete: "The agent refuses while the namespace has variables, volumes, or jobs that have not ended.",
};

/** @type {Map<string, Kind<any>>} By their part of the address. */
export const KINDS = new Map(Object.entries({ policies, roles, tokens, namespaces }));
