// Calls in the mesh for a page whose agent has none, or too few.

/** @import {MeshEdge} from "../web/core/api_types.js" */

/** @type {(caller: string, callee: string, counts?: Partial<MeshEdge>) => MeshEdge} */
export const meshEdge = (caller, callee, counts) => ({
  Source: { Namespace: "default", Name: caller },
  Destination: { Namespace: "default", Name: callee },
  Connections: 60,
  Requests: 0,
  Errors: 0,
  Denials: 0,
  Bytes: 600_000,
  ...counts,
});

/** @type {(page: import("playwright-core").Page, Edges: MeshEdge[], MissingNodes?: string[]) => Promise<unknown>} */
export const reportCalls = (page, Edges, MissingNodes = []) =>
  page.route("**/v1/orch/mesh?*", (route) => route.fulfill({ json: { Seconds: 60, Edges, MissingNodes } }));
