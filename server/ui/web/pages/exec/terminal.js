// xterm.js under a content security policy that allows neither `<style>` nor the attribute `style`.
//
// While a terminal is open, `document.createElement` makes elements that set their styles through the object model, which the
// policy allows. The option `documentOverride` is not enough: the scroll bar and the cells ignore it.
import { FitAddon, Terminal } from "../../lib/terminal.js";
import { loadStyle } from "../../parts/basics.js";

await Promise.all(["lib/terminal.css", "pages/exec/exec.css"].map(loadStyle));

let openTerminals = 0;

/** @param {string} tag */
function createElement(tag) {
  const element = Document.prototype.createElement.call(document, tag === "style" ? "template" : tag);
  if (tag === "span") element.setAttribute = setSpanAttribute;
  if (tag !== "style") return element;
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets.push(sheet);
  element.remove = () => (document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet));
  return Object.defineProperty(element, "textContent", { set: sheet.replaceSync.bind(sheet) });
}

/** @type {(this: HTMLElement, name: string, value: string) => void} Cells in true colour get theirs as an attribute. */
function setSpanAttribute(name, value) {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
}

/**
 * Opens a terminal that fills `box`, in the colours and the font of `box`.
 * @param {HTMLElement} box
 * @param {() => void} onLeave Moves the focus away, for Ctrl+Shift+X.
 */
export function openTerminal(box, onLeave) {
  if (openTerminals++ === 0) Object.assign(document, { createElement });
  const { fontFamily, color, backgroundColor } = getComputedStyle(box);
  const theme = { foreground: color, cursor: color, background: backgroundColor };
  const terminal = new Terminal({
    theme,
    fontFamily,
    fontSize: 13,
    lineHeight: 1.2,
    minimumContrastRatio: 4.5,
    scrollback: 10_000,
  });
  terminal.attachCustomKeyEventHandler((event) => {
    const key = event.ctrlKey && event.key.toLowerCase();
    if (key !== "x" || !event.shiftKey) return !(key === "c" && terminal.hasSelection());
    event.preventDefault();
    onLeave();
    return false;
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(box);
  fit.fit();
  const sizes = new ResizeObserver(() => fit.fit());
  sizes.observe(box);
  const close = () => {
    sizes.disconnect();
    terminal.dispose();
    if (--openTerminals === 0) Reflect.deleteProperty(document, "createElement");
  };
  return { terminal, close };
}
