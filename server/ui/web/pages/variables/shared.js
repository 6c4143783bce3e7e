// Addresses of variables, and the values that stay hidden until they are asked for.
import { link } from "../../core/address.js";
import { path } from "../../core/api.js";

/** @import {Link} from "../../parts/basics.js" */

/** @typedef {{Path: string, Namespace: string}} VariableKey */

/** @type {(variable: VariableKey, ...rest: string[]) => string} */
export const variableLink = ({ Path, Namespace }, ...rest) =>
  link(["variables", "var", ...`${Path}@${Namespace}`.split("/"), ...rest]);

/** @type {(folder: string, namespace?: string) => string} */
export const folderLink = (folder, namespace) =>
  link(folder ? ["variables", "path", ...folder.split("/")] : ["variables"], { namespace });

/** @param {string} name */
export const variableRoute = (name) => path("/var/{path}", ...name.split("/"));

/** @type {(name: string) => Link[]} Links to the folders above a variable or folder. */
export function crumbsOf(name) {
  const parts = name.split("/").slice(0, -1);
  /** @type {Link[]} */
  const folders = parts.map((part, index) => [part, folderLink(parts.slice(0, index + 1).join("/"))]);
  return [["Variables", folderLink("")], ...folders];
}

/** @type {(value: string, isShown: boolean) => import("preact").ComponentChildren} */
export const concealed = (value, isShown) =>
  isShown ? (
    <code class="item-value">{value}</code>
  ) : (
    <span class="muted" role="img" aria-label="hidden">
      ••••••••••••
    </span>
  );

/** @type {(isShown: boolean, setShown: (isShown: boolean) => void) => import("preact").ComponentChildren} */
export const showButton = (isShown, setShown) => (
  <button type="button" class="button" onClick={() => setShown(!isShown)}>
    {isShown ? "Hide values" : "Show values"}
  </button>
);
