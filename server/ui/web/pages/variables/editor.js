// The form for a variable. It writes only over the version that it began with.
import { namespace, navigate, param } from "../../core/address.js";
import { ApiError, get, put } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { useState } from "../../lib/core.js";
import { Action, Notice } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { entered, Field, submitted } from "../../parts/form.js";
import { Table } from "../../parts/list.js";
import { concealed, folderLink, showButton, variableLink, variableRoute } from "./shared.js";

/** @import {Variable} from "../../core/api_types.js" */
/** @import {VariableKey} from "./shared.js" */

/** @typedef {{id: number, name: string, value: string}} Item */

let lastId = 0;
/** @type {(items?: Variable["Items"]) => Item[]} */
const rowsOf = (items) => Object.entries(items ?? { "": "" }).map(([name, value]) => ({ id: ++lastId, name, value }));

/** @type {(one: Record<string, string>, other: Record<string, string>) => {name: string, one?: string, other?: string}[]} */
function differences(one, other) {
  const [a, b] = [new Map(Object.entries(one)), new Map(Object.entries(other))];
  return [...new Set([...a.keys(), ...b.keys()])]
    .map((name) => ({ name, one: a.get(name), other: b.get(name) }))
    .filter((it) => it.one !== it.other);
}

/**
 * The stored variable after a conflict. It has no items if it was deleted, or if the token may only write.
 * @type {(key: VariableKey, error: unknown) => Promise<Variable>}
 */
async function conflictingVariable(key, error) {
  if (!(error instanceof ApiError) || error.status !== 409) throw error;
  /** @type {Variable} */
  const stored = JSON.parse(error.message);
  if (stored.Lock) throw new Error("A program holds the lock of this variable, and only that program can write it");
  return get(variableRoute(key.Path), { namespace: key.Namespace }).catch(() => stored);
}

/** @param {{theirs: Variable, mine: Record<string, string>, isNew: boolean, isShown: boolean, onTake: () => void, onKeep: () => void}} props */
function Conflict({ theirs, mine, isNew, isShown, onTake, onKeep }) {
  const title = `The variable ${!theirs.ModifyIndex ? "was deleted meanwhile" : isNew ? "exists already" : "was changed meanwhile"}`;
  const rows = theirs.Items ? differences(theirs.Items, mine) : [];
  const side = (/** @type {string | undefined} */ value) =>
    value === undefined ? <span class="muted">absent</span> : concealed(value, isShown);
  /** @type {import("../../parts/list.js").Column<typeof rows[0]>[]} */
  const columns = [
    { title: "Key", cell: (it) => <code>{it.name}</code> },
    { title: "Stored now", kind: "wrap", cell: (it) => side(it.one) },
    { title: "Yours", kind: "wrap", cell: (it) => side(it.other) },
  ];
  const actions = (
    <>
      {theirs.Items && <Action onClick={onTake}>Edit the stored one</Action>}
      <Action kind="danger" onClick={onKeep}>
        Write mine
      </Action>
    </>
  );
  return (
    <>
      <div role="alert">
        <Notice tone="warn" title={title} actions={actions}>
          <p>Nothing was saved.</p>
        </Notice>
      </div>
      {rows.length > 0 && <Table label="Differences" columns={columns} rows={rows} rowKey={(it) => it.name} />}
    </>
  );
}

function PathFields() {
  const { data } = useRead("/namespaces");
  const chosen = namespace() === "*" ? "default" : namespace();
  const names = [...new Set([chosen, ...(data ?? []).map((it) => it.Name)])];
  return (
    <div class="field-pair">
      <Field
        label="Path"
        name="path"
        required
        pattern="[\w~\-]+(/[\w~\-]+)*"
        title="Letters, digits, - _ ~ and single slashes between them"
        defaultValue={param("path")}
        hint="The tasks of job web read nomad/jobs/web without a policy."
      />
      <Field label="Namespace" name="namespace" options={names.map((name) => [name])} />
    </div>
  );
}

/** @param {{stored?: Variable}} props Without `stored`, it creates a variable. */
export function Editor({ stored }) {
  const [base, setBase] = useState(stored);
  const [rows, setRows] = useState(() => rowsOf(stored?.Items));
  const [isShown, setShown] = useState(!stored);
  const [conflict, setConflict] = useState(/** @type {Variable | null} */ (null));
  const [readers, setReaders] = useState(stored?.Readers?.join(", ") ?? "");
  const Readers = readers.split(/[\s,]+/).filter(Boolean);
  // Servers of older releases take no readers at all.
  const hasNewReaders = Readers.join() !== (base?.Readers ?? []).join();
  const Items = Object.fromEntries(rows.map((it) => [it.name, it.value]));
  const repeated = rows.find((it, index) => it.name && rows.findIndex((other) => other.name === it.name) < index);

  /** @type {(key: VariableKey, over?: Variable) => void} */
  const save = (key, over) =>
    ask({
      title: `Save ${key.Path}?`,
      body: (
        <>
          <ul class="plain-list">
            {differences(over?.Items ?? {}, Items).map(({ name, one, other }) => (
              <li>
                {one === undefined ? "Adds" : other === undefined ? "Removes" : "Changes"} <code>{name}</code>
              </li>
            ))}
            {hasNewReaders && <li>Sets its readers to {Readers.join(", ") || "none"}</li>}
          </ul>
          <p>Tasks whose templates read it get the new values, and by default restart.</p>
        </>
      ),
      action: "Save",
      run: async () => {
        try {
          await put(
            variableRoute(key.Path),
            { Items, Readers: hasNewReaders ? Readers : null },
            { namespace: key.Namespace, cas: over?.ModifyIndex ?? 0 },
          );
        } catch (error) {
          return setConflict(await conflictingVariable(key, error));
        }
        navigate(variableLink(key));
        return `Saved ${key.Path}`;
      },
    });
  const submit = submitted((form) => {
    const key = stored ?? { Path: entered(form, "path"), Namespace: entered(form, "namespace") };
    save(key, base?.Path === key.Path && base.Namespace === key.Namespace ? base : undefined);
  });
  /** @type {(row: Item, field: "name" | "value") => (event: {currentTarget: {value: string}}) => void} */
  const change = (row, field) => (event) =>
    setRows((last) => last.map((it) => (it.id === row.id ? { ...it, [field]: event.currentTarget.value } : it)));

  return (
    <form class="form stack card padded" onSubmit={submit}>
      {conflict && (
        <Conflict
          theirs={conflict}
          mine={Items}
          isNew={!stored}
          isShown={isShown}
          onKeep={() => save(conflict, conflict)}
          onTake={() => (
            setBase(conflict),
            setRows(rowsOf(conflict.Items)),
            setReaders(conflict.Readers?.join(", ") ?? ""),
            setConflict(null)
          )}
        />
      )}
      {!stored && <PathFields />}
      <p>Keys and values</p>
      {rows.map((row, index) => (
        <div class="item-row" key={row.id}>
          <input
            aria-label={`Key ${index + 1}`}
            placeholder="Key"
            required
            autocomplete="off"
            value={row.name}
            onInput={change(row, "name")}
          />
          <textarea
            aria-label={`Value ${index + 1}`}
            placeholder="Value"
            rows={1}
            class={isShown ? "" : "concealed"}
            autocomplete="off"
            spellcheck={false}
            value={row.value}
            onInput={change(row, "value")}
          />
          <button
            type="button"
            class="button"
            aria-label={`Remove key ${index + 1}`}
            disabled={rows.length === 1}
            onClick={() => setRows(rows.filter((it) => it !== row))}
          >
            Remove
          </button>
        </div>
      ))}
      {repeated && (
        <p class="toned bad" role="alert">
          The key {repeated.name} is there twice.
        </p>
      )}
      <div class="row">
        <button type="button" class="button" onClick={() => setRows([...rows, ...rowsOf()])}>
          Add a key
        </button>
        {showButton(isShown, setShown)}
      </div>
      <Field
        label="Readers"
        value={readers}
        onInput={(event) => setReaders(event.currentTarget.value)}
        hint="Further jobs of the namespace that may read it under access control, such as: web, dump"
      />
      <div class="row end">
        <a class="button" href={stored ? variableLink(stored) : folderLink("")}>
          Cancel
        </a>
        <button class="button primary" disabled={!!repeated}>
          Save
        </button>
      </div>
    </form>
  );
}
