// The rules of editing. They need no browser.
import assert from "node:assert/strict";
import { test } from "node:test";
import { asShown, merge, withEdit } from "../web/core/merge.js";

/** @param {Record<string, string>} fields */
const values = (fields) => new Map(Object.entries(fields));

test("changes of different keys are merged, also additions and removals", () => {
  const base = values({ a: "1", b: "1", c: "1", d: "1" });
  const mine = values({ a: "2", b: "1", d: "1", e: "" });
  const stored = values({ a: "1", b: "3", c: "1", f: "3" });
  assert.deepEqual(merge(base, mine, stored), { merged: values({ a: "2", b: "3", e: "", f: "3" }), conflicts: [] });
});

test("a key that both have changed is a conflict, unless they agree", () => {
  const base = values({ changed: "1", removed: "1", same: "1" });
  const mine = values({ changed: "2", same: "2", added: "2" });
  const stored = values({ changed: "3", removed: "3", same: "2", added: "3" });
  assert.deepEqual(merge(base, mine, stored).conflicts, ["changed", "removed", "added"]);
});

test("an edit keeps the ends of lines, and a new line gets the end that all others have", () => {
  for (const [text, typed, wanted] of [
    ["a\r\nb\r\n", "a\nx\nb\n", "a\r\nx\r\nb\r\n"],
    ["a\r\nb\nc\rd", "a\nB\nc\nd", "a\r\nB\nc\rd"],
    ["a\r\n\r\nb", "a\nb", "a\r\nb"],
    ["😀\r\n", "😁\n", "😁\r\n"],
    ["a\r\n", "", ""],
  ]) {
    assert.equal(withEdit(text, typed), wanted);
    assert.equal(withEdit(text, asShown(text)), text);
  }
});
