// The servers of the region, and their health, which only the leader knows.
import { useRead } from "../../core/read.js";

/** @import {AgentMembers, AutopilotHealth} from "../../core/api_types.js" */

/** @type {(every: number) => {cluster?: AutopilotHealth, error?: Error}} Polled, because nothing about servers is in the event stream. */
export function useServerHealth(every) {
  const { data, error } = useRead("/operator/autopilot/health", { every });
  // An unhealthy cluster answers with status 429 and the usual body.
  if (error?.status === 429 && error.message.startsWith("{")) return { cluster: JSON.parse(error.message) };
  return error ? { error } : { cluster: data };
}

/** @param {AgentMembers | undefined} answer It also lists the servers of other regions. */
export const serversOf = (answer) =>
  answer?.Members?.filter((it) => (it.Tags?.region ?? answer.ServerRegion) === answer.ServerRegion) ?? [];
