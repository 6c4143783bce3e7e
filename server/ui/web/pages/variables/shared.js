// Addresses of variables, and the values that stay hidden until they are asked for.
import { link } from "../../core/address.js";
import { path } from "../../core/api.js";
import { html } from "../../lib/core.js";

/** @typedef {{Path: string, Namespace: string}} VariableKey */

/** @type {(variable: VariableKey, ...rest: string[]) => string} */
export const variableLink = ({ Path, Namespace }, ...rest) =>
  link(["variables", "var", ...`${Path}@${Namespace}`.split("/"), ...rest]);

/** @type {(folder: string, namespace?: string) => string} */
export const folderLink = (folder, namespace) =>
  link(folder ? ["variables", "path", ...folder.split("/")] : ["variables"], { namespace });

/** @param {string} name */
export const variableRoute = (name) => path("/var/{path}", ...name.split("/"));

/** @param {string} name A variable or folder; the result links to the folders above it. */
export function crumbsOf(name) {
  const parts = name.split("/").slice(0, -1);
  return [
    ["Variables", folderLink("")],
    ...parts.map((part, index) => [part, folderLink(parts.slice(0, index + 1).join("/"))]),
  ];
}

/** @type {(value: string, isShown: boolean) => import("preact").ComponentChildren} */
export const concealed = (value, isShown) =>
  isShown
    ? html`<code class="item-value">${value}</code>`
    : html`<span class="muted" role="img" aria-label="hidden">••••••••••••</span>`;

/** @type {(isShown: boolean, setShown: (isShown: boolean) => void) => import("preact").ComponentChildren} */
export const showButton = (isShown, setShown) =>
  html`<button type="button" class="button" onClick=${() => setShown(!isShown)}>${isShown ? "Hide values" : "Show values"}</button>`;
