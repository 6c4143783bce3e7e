// Actions on the ticked instances of a service.
import { get, path } from "../../core/api.js";
import { short } from "../../core/format.js";
import { Failure } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { restart, stop } from "../allocation/actions.js";

/** @import {ServiceRegistration} from "../../core/api_types.js" */

/** @type {(label: string, change: typeof stop) => {label: string, run: (instances: ServiceRegistration[]) => unknown}} */
const onAllocations = (label, change) => ({
  label,
  run: (instances) =>
    Promise.all(
      [...new Set(instances.map((it) => it.AllocID))].map((id) => get(path("/allocation/{alloc_id}", id))),
    ).then(
      (allocs) => change(allocs),
      (error) => ask({ title: `${label} allocations?`, body: <Failure error={error} /> }),
    ),
});

/** Properties of a list of instances. */
export const TICKED_INSTANCES = {
  bulk: [onAllocations("Restart", restart), onAllocations("Stop", stop)],
  rowName: (/** @type {ServiceRegistration} */ it) => short(it.AllocID),
};
