// The form for a variable.
import { knownNamespaces, navigate, ownNamespace, param } from "../../core/address.js";
import { ApiError, get, put } from "../../core/api.js";
import { useDraft } from "../../core/drafts.js";
import { asShown, withEdit } from "../../core/merge.js";
import { useState } from "../../lib/core.js";
import { askToSave, Changes } from "../../parts/edit.js";
import { Field, submitted } from "../../parts/form.js";
import { concealed, folderLink, showButton, variableLink, variableRoute } from "./shared.js";

/** @import {Variable} from "../../core/api_types.js" */
/** @import {Values} from "../../core/merge.js" */
/** @import {Editable} from "../../parts/edit.js" */
/** @import {VariableKey} from "./shared.js" */

/** @typedef {{id: number, name: string, value: string}} Item */
/** @typedef {{base?: Values, path: string, namespace: string, rows: Item[], readers: string}} Draft */

/** Among the values of a variable, the key of an item begins with this. */
const ITEM = "item ";
const READERS = "readers";

/** @param {string} key */
const label = (key) => (key === READERS ? "its readers" : key.slice(ITEM.length));

let lastId = 0;
/** @type {(items?: Variable["Items"]) => Item[]} */
const rowsOf = (items) => Object.entries(items ?? { "": "" }).map(([name, value]) => ({ id: ++lastId, name, value }));

/** @param {string} text */
const namesIn = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @type {(rows: {name: string, value: string}[], readers: string[]) => Values} */
function valuesIn(rows, readers) {
  const values = new Map(rows.map((it) => [ITEM + it.name, it.value]));
  if (readers.length) values.set(READERS, readers.toSorted().join(", "));
  return values;
}

/** @param {Variable} stored */
const valuesOf = (stored) => valuesIn(stored.Items ? rowsOf(stored.Items) : [], stored.Readers ?? []);

/** @type {(key: VariableKey, values: Values, over?: Variable) => Promise<void>} */
async function write({ Path, Namespace }, values, over) {
  const items = [...values].filter(([key]) => key !== READERS);
  const Items = Object.fromEntries(items.map(([key, value]) => [label(key), value]));
  const hasNewReaders = values.get(READERS) !== (over && valuesOf(over).get(READERS));
  const Readers = hasNewReaders ? namesIn(values.get(READERS) ?? "") : null;
  try {
    await put(variableRoute(Path), { Items, Readers }, { namespace: Namespace, cas: over?.ModifyIndex ?? 0 });
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 409) throw error;
    // The body of this conflict is the stored variable.
    if (JSON.parse(error.message).Lock)
      throw new Error("A program holds the lock of this variable, and only that program can write it");
    throw new ApiError(409, "The variable is changed all the time: try again", "conflict");
  }
}

/** @param {{value: string, isShown: boolean}} props A value in a dialog, which covers the page's button for all values. */
function Revealable({ value, isShown }) {
  const [isRevealed, setRevealed] = useState(isShown);
  if (isRevealed) return concealed(value, true);
  return (
    <>
      {concealed(value, false)}{" "}
      <button type="button" class="button small" onClick={() => setRevealed(true)}>
        Show
      </button>
    </>
  );
}

/** @type {(key: VariableKey, isShown: boolean) => Editable<Variable>} */
const editable = (key, isShown) => ({
  name: `The variable ${key.Path}`,
  read: () => get(variableRoute(key.Path), { namespace: key.Namespace }),
  valuesOf,
  write: (values, over) => write(key, values, over),
  label,
  show: (name, value) => <Revealable value={value} isShown={isShown || name === READERS} />,
  canReturn: true,
});

/** @param {{draft: Draft, change: (fields: Partial<Draft>) => void}} props */
function PathFields({ draft, change }) {
  const namespace = draft.namespace || ownNamespace();
  const names = [...new Set([namespace, ...knownNamespaces.value])].sort();
  return (
    <div class="field-pair">
      <Field
        label="Path"
        required
        pattern="[\w~\-]+(/[\w~\-]+)*"
        title="Letters, digits, - _ ~ and single slashes between them"
        value={draft.path}
        onInput={(event) => change({ path: event.currentTarget.value })}
        hint="The tasks of job web read nomad/jobs/web without a policy."
      />
      <Field
        label="Namespace"
        options={names.map((name) => [name])}
        value={namespace}
        onChange={(event) => change({ namespace: event.currentTarget.value })}
      />
    </div>
  );
}

/** @param {{row: Item, number: number, isShown: boolean, onChange: (row: Item) => void, onRemove?: () => void}} props */
const ItemRow = ({ row, number, isShown, onChange, onRemove }) => (
  <div class="item-row">
    <input
      aria-label={`Key ${number}`}
      placeholder="Key"
      required
      autocomplete="off"
      value={row.name}
      onInput={(event) => onChange({ ...row, name: event.currentTarget.value })}
    />
    <textarea
      aria-label={`Value ${number}`}
      placeholder="Value"
      rows={1}
      class={isShown ? "" : "concealed"}
      autocomplete="off"
      spellcheck={false}
      value={asShown(row.value)}
      onInput={(event) => onChange({ ...row, value: withEdit(row.value, event.currentTarget.value) })}
    />
    <button type="button" class="button" aria-label={`Remove key ${number}`} disabled={!onRemove} onClick={onRemove}>
      Remove
    </button>
  </div>
);

/** @type {(stored?: Variable) => Draft} */
const draftOf = (stored) => ({
  base: stored && valuesOf(stored),
  path: stored?.Path ?? param("path"),
  namespace: stored?.Namespace ?? "",
  rows: rowsOf(stored?.Items),
  readers: stored?.Readers?.join(", ") ?? "",
});

/** @param {{stored?: Variable}} props Without `stored`, it creates a variable. */
export function Editor({ stored }) {
  const [initial] = useState(() => draftOf(stored));
  const name = stored ? `variable ${stored.Path}@${stored.Namespace}` : `new variable ${param("path")}`;
  const [draft = initial, setDraft] = /** @type {typeof useDraft<Draft>} */ (useDraft)(name);
  const [isShown, setShown] = useState(!stored);
  const { base, rows, readers } = draft;
  const change = (/** @type {Partial<Draft>} */ fields) => setDraft({ ...draft, ...fields });
  const repeated = rows.find((it, index) => it.name && rows.findIndex((other) => other.name === it.name) < index);

  const save = () => {
    const key = { Path: draft.path, Namespace: draft.namespace || ownNamespace() };
    const mine = valuesIn(rows, namesIn(readers));
    const body = (
      <>
        <Changes base={base ?? new Map()} mine={mine} label={label} />
        <p>Tasks whose templates read it get the new values, and by default restart.</p>
      </>
    );
    const done = () => {
      setDraft(undefined);
      navigate(variableLink(key));
      return `Saved ${key.Path}`;
    };
    askToSave(
      { title: `Save ${key.Path}?`, body, action: "Save" },
      { editable: () => editable(key, isShown), base, mine: () => mine, done },
    );
  };

  return (
    <form class="form stack card padded" onSubmit={submitted(save)}>
      {!stored && <PathFields draft={draft} change={change} />}
      <p>Keys and values</p>
      {rows.map((row, index) => (
        <ItemRow
          key={row.id}
          row={row}
          number={index + 1}
          isShown={isShown}
          onChange={(changed) => change({ rows: rows.with(index, changed) })}
          onRemove={rows.length > 1 ? () => change({ rows: rows.toSpliced(index, 1) }) : undefined}
        />
      ))}
      {repeated && (
        <p class="toned bad" role="alert">
          The key {repeated.name} is there twice.
        </p>
      )}
      <div class="row">
        <button type="button" class="button" onClick={() => change({ rows: [...rows, ...rowsOf()] })}>
          Add a key
        </button>
        {showButton(isShown, setShown)}
      </div>
      <Field
        label="Readers"
        value={readers}
        onInput={(event) => change({ readers: event.currentTarget.value })}
        hint="Further jobs of the namespace that may read it under access control, such as: web, dump"
      />
      <div class="row end">
        <a class="button" href={stored ? variableLink(stored) : folderLink("")} onClick={() => setDraft(undefined)}>
          Cancel
        </a>
        <button class="button primary" disabled={!!repeated}>
          Save
        </button>
      </div>
    </form>
  );
}
