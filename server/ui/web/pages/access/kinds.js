// Policies, roles, tokens and namespaces: how each is listed, edited and saved.
import { get, path, put } from "../../core/api.js";
import { millis } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useState } from "../../lib/core.js";
import { Id, State, Time } from "../../parts/basics.js";
import { none, tags } from "../../parts/cells.js";
import { entered, Field } from "../../parts/form.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {AclPolicy, AclRole, AclToken, Answer, Body, FilledPath, RouteTo} from "../../core/api_types.js" */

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
 * @property {(props: {item?: T}) => Children} Fields Without `item`, for a new object.
 * @property {(form: FormData, item?: T) => Promise<AclToken | void>} save Returns a new token, whose secret is then shown.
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
/** @type {(form: FormData, name: string) => Named[]} */
const ticked = (form, name) => form.getAll(name).map((it) => ({ Name: String(it) }));
/** @param {FormData} form */
const described = (form) => ({ Name: entered(form, "name"), Description: entered(form, "description") });

/** @type {(item: Named | undefined, isNameFixed: boolean) => Children} */
const nameFields = (item, isNameFixed) => (
  <div class="field-pair">
    <Field label="Name" name="name" required readonly={isNameFixed && !!item} defaultValue={item?.Name} />
    <Field label="Description" name="description" defaultValue={item?.Description} />
  </div>
);

/** @param {{legend: string, route: RouteTo<Named[]>, chosen: string[]}} props Names that no longer exist stay until they are unticked. */
function Choices({ legend, route, chosen }) {
  const { data } = useRead(route);
  const names = [...new Set([...namesOf(data), ...chosen])].sort();
  return (
    <fieldset>
      <legend>{legend}</legend>
      {names.map((name) => (
        <label class="choice" key={name}>
          <input type="checkbox" name={legend} value={name} defaultChecked={chosen.includes(name)} />
          {name}
        </label>
      ))}
      {data && !names.length && <span class="muted">None exists yet.</span>}
    </fieldset>
  );
}

/**
 * Writes an object whose name is its ID, with the fields that the form lacks.
 * A new object's name is checked first, because the route would replace an existing object.
 * @type {<R extends RouteByName>(route: (name: string) => R, item: Named | undefined, changed: Named & Body<R>) => Promise<void>}
 */
async function putNamed(route, item, changed) {
  const address = route(changed.Name);
  const exists = () =>
    get(address).then(
      () => true,
      (error) => (error.status === 404 ? false : Promise.reject(error)),
    );
  if (!item && (await exists()))
    throw new Error(`${changed.Name} exists already: choose another name, or edit that one`);
  await put(address, { ...item, ...changed });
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
  Fields: ({ item }) => (
    <>
      {nameFields(item, true)}
      <Field
        label="Rules"
        name="rules"
        rows={16}
        required
        defaultValue={item?.Rules ?? EXAMPLE_RULES}
        hint="Blocks: namespace, node_pool, host_volume, node, agent, operator. Each has a policy: read, write or deny."
      />
    </>
  ),
  save: (form, item) => putNamed(policyRoute, item, { ...described(form), Rules: String(form.get("rules")) }),
  afterChange: "Tokens and roles that name this policy get its rules.",
  afterDelete: "Tokens and roles with this policy lose what it permits.",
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
  Fields: ({ item }) => (
    <>
      {nameFields(item, false)}
      <Choices legend="Policies" route="/acl/policies" chosen={namesOf(item?.Policies)} />
    </>
  ),
  save: async (form, item) => {
    await put(item ? path("/acl/role/{role_id}", item.ID) : "/acl/role", {
      ID: item?.ID,
      ...described(form),
      Policies: ticked(form, "Policies"),
    });
  },
  afterChange: "Tokens with this role get its policies.",
  afterDelete: "Tokens with this role lose its policies.",
};

/** @param {{item?: AclToken}} props */
function TokenFields({ item }) {
  const [type, setType] = useState(item?.Type ?? "client");
  const types = [
    ["client", "Client: what its policies permit"],
    ["management", "Management: everything"],
  ];
  return (
    <>
      <div class="field-pair">
        <Field label="Name" name="name" defaultValue={item?.Name} />
        <Field
          label="Type"
          name="type"
          options={types}
          value={type}
          onChange={(event) => setType(event.currentTarget.value)}
        />
        {!item && <Field label="Expires after" name="ttl" placeholder="never" hint="Such as 30m or 8h." />}
      </div>
      {type === "client" && (
        <>
          <Choices legend="Policies" route="/acl/policies" chosen={item?.Policies ?? []} />
          <Choices legend="Roles" route="/acl/roles" chosen={namesOf(item?.Roles)} />
        </>
      )}
    </>
  );
}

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
      cell: (it) => tags([...(it.Policies ?? []), ...namesOf(it.Roles).map((name) => `role ${name}`)]),
    },
    { title: "Accessor ID", kind: "minor", cell: (it) => <Id id={it.AccessorID} /> },
    { title: "Created", kind: "minor", cell: (it) => <Time at={it.CreateTime} /> },
    { title: "Expires", cell: expiry },
  ],
  Fields: TokenFields,
  save: async (form, item) => {
    const body = {
      Name: entered(form, "name"),
      Type: entered(form, "type"),
      Policies: form.getAll("Policies").map(String),
      Roles: ticked(form, "Roles"),
    };
    if (!item) return put("/acl/token", { ...body, ExpirationTTL: entered(form, "ttl") });
    await put(path("/acl/token/{accessor_id}", item.AccessorID), { ...body, Global: item.Global });
  },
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
  Fields: ({ item }) => (
    <>
      {nameFields(item, true)}
      <Field
        label="Quota"
        name="quota"
        defaultValue={item?.Quota}
        hint="The name of a quota that exists, or empty for no limit."
      />
    </>
  ),
  save: (form, item) => putNamed(namespaceRoute, item, { ...described(form), Quota: entered(form, "quota") }),
  afterChange: "Jobs, variables and volumes can be put into this namespace, within its quota.",
  afterDelete: "The agent refuses while the namespace has variables, volumes, or jobs that have not ended.",
};

/** @type {Map<string, Kind<any>>} By their part of the address. */
export const KINDS = new Map(Object.entries({ policies, roles, tokens, namespaces }));
