// Dialogs before a change, and notes after it.
import { address } from "../core/address.js";
import { forgetUnanswered } from "../core/api.js";
import { token } from "../core/session.js";
import { signal, useLayoutEffect, useRef, useState } from "../lib/core.js";
import { Failure } from "./basics.js";

/** @import {ComponentChildren as Children} from "preact" */

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {Children} [body] What will happen, and named form fields.
 * @property {string} [action] Text of the button. Without it, the dialog only informs.
 * @property {boolean} [danger]
 * @property {string} [typeName] A name that the user must type first.
 * @property {(form: FormData) => Promise<string | void>} [run] Returns a note, such as "Stop requested". An error stays in the dialog.
 */

const question = signal(/** @type {Question | null} */ (null));
const notes = signal(/** @type {{text: string}[]} */ ([]));
const NOTE_MS = 6000;

/** @param {Question} asked */
export function ask(asked) {
  forgetUnanswered();
  question.value = asked;
}

/** @param {string} text */
export function note(text) {
  const added = { text };
  notes.value = [...notes.value.slice(-2), added];
  setTimeout(() => (notes.value = notes.value.filter((other) => other !== added)), NOTE_MS);
}

/** Whether the user has just changed something. */
export const hasNotes = () => notes.value.length > 0;

// A dialog may show or hold a secret.
token.subscribe((secret) => secret || (question.value = null));

let page = "";
address.subscribe(() => {
  if (page !== location.pathname) question.value = null;
  page = location.pathname;
});

/**
 * A modal dialog that restores the focus when it closes.
 * @param {{label: string, kind?: string, onClose: () => void, children: Children}} props
 */
export function Modal({ label, kind, onClose, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const [dialog, opener] = [element.current, document.activeElement];
    dialog?.showModal();
    return () => {
      dialog?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, []);
  return (
    <dialog ref={element} class={kind} aria-label={label} onClose={onClose}>
      {children}
    </dialog>
  );
}

/** @param {{error: unknown}} props A long dialog scrolls, so that each new error is in view. */
function Refusal({ error }) {
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  useLayoutEffect(() => void element.current?.scrollIntoView({ block: "nearest" }), [error]);
  return (
    <div ref={element}>
      <Failure error={error} isInDialog />
    </div>
  );
}

/** @param {{asked: Question}} props */
function Dialog({ asked }) {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {unknown} */ (null));
  const [typed, setTyped] = useState("");
  const close = () => question.value === asked && (question.value = null);
  /** @param {SubmitEvent} event */
  const submit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    try {
      const text = await asked.run?.(new FormData(/** @type {HTMLFormElement} */ (event.target)));
      if (text) note(text);
      close();
    } catch (failure) {
      // The dialog may have been closed meanwhile.
      if (question.value !== asked) note(`${asked.title} Failed: ${/** @type {Error} */ (failure).message}`);
      setError(failure);
    }
    setBusy(false);
  };
  const isLocked = isBusy || (asked.typeName !== undefined && typed !== asked.typeName);
  return (
    <Modal label={asked.title} onClose={close}>
      <form class="stack" onSubmit={submit}>
        <h2>{asked.title}</h2>
        {asked.body}
        {asked.typeName !== undefined && (
          <label class="field">
            <span>
              Type <code>{asked.typeName}</code> to confirm
            </span>
            <input autocomplete="off" onInput={(event) => setTyped(event.currentTarget.value)} />
          </label>
        )}
        {!!error && <Refusal error={error} />}
        <div class="row end choices">
          <button type="button" class="button" autofocus onClick={close}>
            {asked.action ? "Cancel" : "Close"}
          </button>
          {asked.action && (
            <button class={`button ${asked.danger ? "danger solid" : "primary"}`} disabled={isLocked}>
              {asked.action}
            </button>
          )}
        </div>
      </form>
    </Modal>
  );
}

export const Dialogs = () => (
  <>
    {question.value && <Dialog key={question.value} asked={question.value} />}
    <div class="notes" role="status">
      {notes.value.map((it) => (
        <p key={it}>{it.text}</p>
      ))}
    </div>
  </>
);
