// Unsaved edits. They are in memory only, and outlast a change of page or of token, but not a sign-out.
import { useState } from "../lib/core.js";
import { region } from "./address.js";
import { token } from "./session.js";

/** @type {Map<string, unknown>} */
const drafts = new Map();
token.subscribe((secret) => secret || drafts.clear());
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

/** @param {string} name */
const keyOf = (name) => `${region.peek()} ${name}`;

export const hasDrafts = () => drafts.size > 0;

/**
 * The draft of a form, if the user has changed anything, and the function that sets it. `undefined` discards it.
 * @template T
 * @param {string} name Unique among all forms and objects.
 * @returns {[T | undefined, (draft: T | undefined) => void]}
 */
export function useDraft(name) {
  const [, render] = useState({});
  const key = keyOf(name);
  /** @param {T | undefined} draft */
  const setDraft = (draft) => {
    if (draft === undefined) drafts.delete(key);
    else drafts.set(key, draft);
    render({});
  };
  return [/** @type {T | undefined} */ (drafts.get(key)), setDraft];
}
