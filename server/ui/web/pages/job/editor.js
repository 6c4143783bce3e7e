// An editor for HCL and JSON.
import { withEdit } from "../../core/merge.js";
import { useLayoutEffect, useRef } from "../../lib/core.js";
import * as cm from "../../lib/editor.js";

/** @import {StreamParser} from "@codemirror/language" */

/** @import {JobTextError} from "../../core/api_types.js" */

/** @type {StreamParser<{depth: number, end: string}>} `end` closes the present heredoc or comment. */
const HCL = {
  startState: () => ({ depth: 0, end: "" }),
  token(stream, state) {
    if (state.end === "*/" || (!state.end && stream.match("/*"))) {
      state.end = stream.match(/^.*?\*\//) ? "" : (stream.skipToEnd(), "*/");
      return "comment";
    }
    if (state.end) {
      if (stream.string.trim() === state.end) state.end = "";
      stream.skipToEnd();
      return "string";
    }
    if (stream.match(/^(#|\/\/).*/)) return "comment";
    if (stream.match(/^<<-?[\w-]+$/)) state.end = stream.current().replace(/^<<-?/, "");
    if (state.end || stream.match(/^"(\\.|\$\{[^{}]*\}|[^"\\])*"?/)) return "string";
    if (stream.match(/^(\d[\d.]*|true|false|null)\b/)) return "number";
    if (stream.match(/^[\w-]+(?=(\s+"[^"]*")*\s*\{)/)) return "keyword";
    if (stream.match(/^[\w-]+/)) return null;
    const mark = stream.next() ?? " ";
    state.depth += Number("{[".includes(mark)) - Number("}]".includes(mark));
    return null;
  },
  indent: (state, after) => (state.end ? null : 2 * Math.max(state.depth - Number(/^[}\]]/.test(after)), 0)),
  languageData: { commentTokens: { line: "#" }, indentOnInput: /^\s*[}\]]$/ },
};

const SURFACE = { background: "var(--raised)", color: "var(--text)", borderColor: "var(--edge)", fontSize: "13px" };

const EXTENSIONS = [
  cm.lineNumbers(),
  cm.history(),
  cm.bracketMatching(),
  cm.indentOnInput(),
  cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap]),
  cm.StreamLanguage.define(HCL),
  cm.EditorView.domEventHandlers({
    // Chrome keeps the colour of replaced text in an inline style, which the content security policy refuses.
    beforeinput({ inputType, data }, view) {
      if (inputType !== "insertText" || !data || view.state.readOnly || view.state.selection.main.empty) return false;
      view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
      return true;
    },
  }),
  cm.syntaxHighlighting(
    cm.HighlightStyle.define([
      { tag: cm.tags.comment, color: "var(--muted)" },
      { tag: cm.tags.string, color: "var(--good)" },
      { tag: cm.tags.number, color: "var(--warn)" },
      { tag: cm.tags.keyword, color: "var(--accent)" },
    ]),
  ),
  cm.EditorView.theme({
    "&": { maxHeight: "max(100dvh - 340px, 240px)", fontSize: "13px" },
    "&.cm-focused": { outline: "none" },
    ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: 1.55 },
    ".cm-content": { padding: "8px 0", caretColor: "var(--text)" },
    ".cm-gutters": { padding: "0 8px", border: 0, background: "var(--surface)", color: "var(--muted)" },
    ".cm-panels, .cm-tooltip, .cm-button, .cm-textfield": SURFACE,
    ".cm-lintRange-error": {
      background: "none",
      textDecoration: "underline wavy var(--bad)",
      textDecorationSkipInk: "none",
    },
  }),
];

/** @type {(doc: cm.EditorState["doc"], problem: JobTextError) => import("@codemirror/lint").Diagnostic} */
function diagnostic(doc, { Line: line, Column: column, Length: length, Text: text }) {
  const found = doc.line(Math.min(line, doc.lines));
  // The parser counts characters, the editor UTF-16 units.
  const at = (/** @type {number} */ characters) =>
    found.from + Array.from(found.text).slice(0, characters).join("").length;
  return { from: at(column - 1), to: at(column - 1 + length), severity: "error", message: text };
}

/** @param {{label: string, text: string, problems?: JobTextError[], onChange?: (text: string) => void}} props Read-only without `onChange`. */
export function Editor({ label, text, problems = [], onChange }) {
  const host = useRef(/** @type {HTMLDivElement | null} */ (null));
  const view = useRef(/** @type {cm.EditorView | null} */ (null));
  const latest = useRef({ onChange, text });
  latest.current.onChange = onChange;
  useLayoutEffect(() => {
    // In a shadow root, CodeMirror needs no `style` element, which the content security policy forbids.
    const root = host.current?.attachShadow({ mode: "open" });
    const extensions = [
      EXTENSIONS,
      cm.EditorState.readOnly.of(!onChange),
      cm.EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      cm.EditorView.updateListener.of(({ docChanged, state }) => {
        if (!docChanged) return;
        latest.current.text = withEdit(latest.current.text, state.doc.toString());
        latest.current.onChange?.(latest.current.text);
      }),
    ];
    view.current = new cm.EditorView({ doc: text, root, parent: root, extensions });
    return () => view.current?.destroy();
  }, []);
  useLayoutEffect(() => {
    if (text === latest.current.text) return;
    latest.current.text = text;
    view.current?.dispatch({ changes: { from: 0, to: view.current.state.doc.length, insert: text } });
  }, [text]);
  useLayoutEffect(() => {
    if (!view.current) return;
    const { state, hasFocus } = view.current;
    const found = problems.map((it) => diagnostic(state.doc, it));
    view.current.dispatch(cm.setDiagnostics(state, found));
    // Not while the user types elsewhere in the text.
    if (found[0] && !hasFocus)
      view.current.dispatch({ effects: cm.EditorView.scrollIntoView(found[0].from, { y: "center" }) });
  }, [JSON.stringify(problems)]);
  return <div class="card job-editor" ref={host} />;
}
