// Names and figures of calls in the mesh, as the graph and the tables show them.
import { link, param } from "../../core/address.js";
import { number } from "../../core/format.js";

/** @import {MeshEdge, MeshName} from "../../core/api_types.js" */

/** @typedef {{Source: MeshName, Destination: MeshName}} Pair */

/** @param {MeshName} it As the API reads it. The ingress and the source `*` are in no namespace. */
export const fullName = (it) => (["", "*"].includes(it.Namespace) ? it.Name : `${it.Namespace}/${it.Name}`);

/** @param {MeshName} it `default/*` keeps its namespace, because a bare `*` is every caller. */
export const shortName = (it) => (it.Namespace === "default" && it.Name !== "*" ? it.Name : fullName(it));

/** @param {Pair} it */
export const pairKey = (it) => `${fullName(it.Source)}\n${fullName(it.Destination)}`;

/** @param {Pair} it */
export const pairText = (it) => `${shortName(it.Source)} → ${shortName(it.Destination)}`;

/** @param {MeshName} it The page with only its callers and callees. */
export const callsLink = (it) => link(["mesh"], { namespace: param("namespace"), of: fullName(it) });

/** @param {MeshName} it */
export const nameCell = (it) => (
  <span class="mesh-name">{it.Name === "*" ? shortName(it) : <a href={callsLink(it)}>{shortName(it)}</a>}</span>
);

/** @param {MeshEdge} edge Requests if the mesh speaks HTTP with the callee, else connections. */
export const callsOf = (edge) => edge.Requests || edge.Connections;

/** @type {(edge: MeshEdge, seconds: number) => string} */
export function rateOf(edge, seconds) {
  const rate = callsOf(edge) / seconds;
  return `${rate < 1 ? +rate.toFixed(2) : number(rate < 100 ? rate : Math.round(rate))} ${edge.Requests ? "req" : "conn"}/s`;
}
