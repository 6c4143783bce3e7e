// Saving a form. Only the user's changes are written, over the version that was read last; a new object replaces none.
import { ApiError, codeOf } from "../core/api.js";
import { changedKeys, merge, withValue } from "../core/merge.js";
import { signal } from "../lib/core.js";
import { ask } from "./dialog.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Values} from "../core/merge.js" */
/** @import {Question} from "./dialog.js" */

/**
 * @template Stored
 * @typedef {object} Editable
 * @property {string} name Such as "The policy deploy".
 * @property {() => Promise<Stored | undefined>} read Without a result, or with status 404, if it does not exist.
 * @property {(stored: Stored) => Values} valuesOf
 * @property {(values: Values, over?: Stored) => Promise<unknown>} write Fails with the code `conflict` unless `over` is current.
 * @property {(key: string) => string} [label] The name of a key for users.
 * @property {(key: string, value: string) => Children} [show] For values that are secret, or that say nothing as text.
 * @property {boolean} [canReturn] Whether it can be created again after its deletion.
 */

/** Writes of an object that others change all the time, before the user is told. */
const MAX_ATTEMPTS = 3;
const MAX_SHOWN_CHARACTERS = 2000;

/** @type {<Stored>(it: Editable<Stored>) => Promise<Stored | undefined>} */
const readIfExists = (it) => it.read().catch((error) => (error.status === 404 ? undefined : Promise.reject(error)));

/** @type {<Stored>(it: Editable<Stored>, values: Values, wasUnanswered?: boolean) => Promise<void>} */
async function create(it, values, wasUnanswered) {
  try {
    await it.write(values);
  } catch (error) {
    if (codeOf(error) !== "conflict") throw error;
    // An earlier attempt may have created it. The token may lack the right to read it.
    const stored = wasUnanswered && (await it.read().catch(() => undefined));
    if (stored && !changedKeys(it.valuesOf(stored), values).length) return;
    throw new Error(`${it.name} exists already: choose another name, or edit that one`);
  }
}

/**
 * One dialog's attempts to save, with the questions that they raise.
 * @template Stored
 */
class Saving {
  /** The stored values of the keys that the user and another have both changed. */
  conflicts = signal(/** @type {[key: string, stored: string | undefined, mine: string | undefined][]} */ ([]));
  isDeleted = signal(false);
  /** @type {Map<string, string | undefined>} The conflicts in which the user has chosen the stored value. */
  #taken = new Map();

  /**
   * @param {Editable<Stored>} editable
   * @param {Values} base
   */
  constructor(editable, base) {
    this.editable = editable;
    this.base = base;
  }

  /** @type {(typed: Values, form: FormData) => Promise<void>} */
  async save(typed, form) {
    const it = this.editable;
    const mine = this.#resolve(typed, form);
    for (let attempt = 1; ; attempt++) {
      const stored = await readIfExists(it);
      if (!stored && form.has("return")) return create(it, mine);
      this.isDeleted.value = !stored;
      if (!stored) throw new Error(`${it.name} was deleted meanwhile, so nothing was saved`);

      const current = it.valuesOf(stored);
      const { merged, conflicts } = merge(this.base, mine, current);
      this.conflicts.value = conflicts.map((key) => [key, current.get(key), mine.get(key)]);
      if (conflicts.length) throw new Error(`${it.name} was changed meanwhile, so nothing was saved`);
      if (!changedKeys(merged, current).length) return;
      try {
        await it.write(merged, stored);
        return;
      } catch (error) {
        if (codeOf(error) !== "conflict" || attempt === MAX_ATTEMPTS) throw error;
      }
    }
  }

  /** @type {(typed: Values, form: FormData) => Values} Applies the user's choices in the conflicts that are shown. */
  #resolve(typed, form) {
    for (const [key, stored] of this.conflicts.peek()) {
      // The user has seen this value. A further change of it is a new conflict.
      this.base = withValue(this.base, key, stored);
      if (form.get(`conflict ${key}`) === "stored") this.#taken.set(key, stored);
    }
    let mine = typed;
    for (const [key, stored] of this.#taken) mine = withValue(mine, key, stored);
    return mine;
  }
}

/** @param {{saving: Saving<any>}} props */
function Choices({ saving: { editable, conflicts, isDeleted } }) {
  if (isDeleted.value && editable.canReturn) {
    return (
      <label class="choice">
        <input type="checkbox" name="return" required />
        Create it again, with my values
      </label>
    );
  }
  /** @type {(key: string, side: string, title: string, value: string | undefined) => Children} */
  const choice = (key, side, title, value) => (
    <label class="choice">
      <input type="radio" name={`conflict ${key}`} value={side} required />
      {title}:{" "}
      {value === undefined ? (
        <span class="muted">absent</span>
      ) : (
        (editable.show?.(key, value) ?? <code class="item-value">{value.slice(0, MAX_SHOWN_CHARACTERS)}</code>)
      )}
    </label>
  );
  return conflicts.value.map(([key, stored, mine]) => (
    <fieldset key={`${key} ${stored}`} class="conflict">
      <legend>{editable.label?.(key) ?? key}</legend>
      {choice(key, "stored", "Keep the stored value", stored)}
      {choice(key, "mine", "Write mine", mine)}
    </fieldset>
  ));
}

/**
 * Opens the dialog that saves an edit.
 * @template Stored
 * @param {Omit<Question, "run">} question
 * @param {object} edit
 * @param {(form: FormData) => Editable<Stored>} edit.editable
 * @param {Values} [edit.base] The values with which the form began. Without them, the object is new.
 * @param {(form: FormData) => Values} edit.mine
 * @param {() => string | void} edit.done Runs when the values are stored, and returns the note.
 */
export function askToSave(question, { editable, base, mine, done }) {
  const saving = base && new Saving(editable(new FormData()), base);
  let wasUnanswered = false;
  ask({
    ...question,
    body: (
      <>
        {question.body}
        {saving && <Choices saving={saving} />}
      </>
    ),
    run: async (form) => {
      try {
        await (saving ? saving.save(mine(form), form) : create(editable(form), mine(form), wasUnanswered));
      } catch (error) {
        wasUnanswered ||= error instanceof ApiError && (error.status === 0 || error.status >= 500);
        throw error;
      }
      return done();
    },
  });
}

/** @param {{base: Values, mine: Values, label?: (key: string) => string}} props The list of a form's changes. */
export function Changes({ base, mine, label = (key) => key }) {
  const keys = changedKeys(base, mine);
  if (!keys.length) return <p>Nothing is changed.</p>;
  return (
    <ul class="plain-list">
      {keys.map((key) => (
        <li>
          {!base.has(key) ? "Adds" : !mine.has(key) ? "Removes" : "Changes"} <code>{label(key)}</code>
        </li>
      ))}
    </ul>
  );
}
