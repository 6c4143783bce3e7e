//! Every node runs exactly the allocations that the state assigns to it, and the state knows that they are running.

use std::collections::BTreeSet;

use orch_model::allocation::ClientStatus;
use orch_state::State;

use crate::node::Client;

pub(crate) fn check(state: &State, clients: &[Client]) {
    for client in clients.iter().filter(|client| !client.is_lost) {
        let running: BTreeSet<_> = client.runs.iter().filter(|(_, run)| run.has_process()).map(|(id, _)| *id).collect();
        let desired: BTreeSet<_> =
            state.allocs_of_node(&client.node_id).filter(|alloc| !alloc.is_terminal()).map(|alloc| alloc.id).collect();
        assert_eq!(running, desired, "running and desired allocations of node {} differ", client.number);
        for id in desired {
            let status = state.alloc(&id).unwrap().client_status;
            assert_eq!(status, ClientStatus::Running, "allocation {id} on node {}", client.number);
        }
    }
}
