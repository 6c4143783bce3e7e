//! The restore of a backup from the cluster's own past: an ordinary change, which writes again what users had asked for.
//!
//! Each table that `table_list.rs` declares as intent has a function of its name here. All other tables hold facts, such as
//! allocations, nodes, volumes and tokens. They are not touched, so what is unchanged runs on.

use std::sync::Arc;

use orch_model::namespace::NamespaceSpec;

use crate::commands::{DeleteNamespace, DeleteNodePool};
use crate::state::State;
use crate::tx::Tx;

mod access;
mod apps;
mod jobs;
mod settings;
mod variables;

use access::{acl, intentions, logins, root_keys, standalone_services};
use apps::apps;
use jobs::{held_hosts, jobs, regions};
use settings::{csi_volumes, meta, namespaces, node_pools, notifiers, quotas};
use variables::{named_items, variables};

pub(super) fn restore(tx: &mut Tx<'_>, backup: &State) {
    crate::table_list::restore_tables!(tx, backup);
    remove_newer_partitions(tx, backup);
}

/// Removes the namespaces, pools and quotas that the backup lacks, unless something that stays is in them.
fn remove_newer_partitions(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    for namespace in present.namespaces().filter(|namespace| backup.namespace(&namespace.name).is_none()) {
        if (DeleteNamespace { name: namespace.name.clone() }).rejection(&present).is_none() {
            tx.remove_namespace(&namespace.name);
        }
    }
    for name in present.node_pools.keys().filter(|name| backup.node_pool(name).is_none()) {
        if (DeleteNodePool { name: name.clone() }).rejection(&present).is_none() {
            tx.remove_node_pool(name);
        }
    }
    for name in present.quotas.keys().filter(|name| backup.quota(name).is_none()) {
        let is_limited = |namespace: &Arc<NamespaceSpec>| namespace.quota == *name;
        if !tx.state.namespaces().any(is_limited) {
            tx.remove_quota(name);
        }
    }
}
