// The first page on a client agent that has no server: the allocations of its own node.
import { namespace } from "../core/address.js";
import { needsServer } from "../core/api.js";
import { useRead } from "../core/read.js";
import { Empty, Failure, Page } from "../parts/basics.js";
import { AllocationList } from "./allocation/list.js";

/** Events come from servers, so the list is polled. */
const ALLOCATIONS_EVERY_MS = 5000;

export default function OwnAllocations() {
  // The node answers this route itself, unless it has to ask a server about the token.
  const { error } = useRead("/allocations", { params: { namespace: namespace(), per_page: 1, task_states: false } });
  const empty = (
    <Empty title={`No allocations on this node${namespace() === "*" ? "" : ` in the namespace ${namespace()}`}`} />
  );
  return (
    <Page title="Allocations on this node">
      {needsServer(error) ? (
        <Failure error={error} />
      ) : (
        <AllocationList
          showJob
          route="/allocations"
          params={{ namespace: namespace() }}
          watch={[]}
          every={ALLOCATIONS_EVERY_MS}
          empty={empty}
        />
      )}
    </Page>
  );
}
