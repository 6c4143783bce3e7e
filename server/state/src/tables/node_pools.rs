//! The table of node pools. It is empty under rules before 6, when any name was valid.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::node_pool::NodePool;
use orch_model::operator::Algorithm;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn node_pool(&self, name: &str) -> Option<&Arc<NodePool>> {
        self.node_pools.get(name)
    }

    /// All node pools by name.
    pub fn node_pools(&self) -> impl Iterator<Item = &Arc<NodePool>> {
        self.node_pools.values()
    }

    /// The scheduling algorithm for a pool: its own, or the cluster's.
    pub fn algorithm_of(&self, pool: &str) -> Algorithm {
        self.node_pool(pool).and_then(|pool| pool.algorithm).unwrap_or(self.meta().scheduler.algorithm)
    }

    /// Whether tasks in a pool may use more memory than they reserve: the pool's own setting, or the cluster's.
    pub fn oversubscribes_memory(&self, pool: &str) -> bool {
        let own = self.node_pool(pool).and_then(|pool| pool.memory_oversubscription);
        own.unwrap_or(self.meta().scheduler.memory_oversubscription)
    }
}

impl Tx<'_> {
    pub(crate) fn put_node_pool(&mut self, mut pool: NodePool) {
        let old = self.state.node_pools.get(&pool.name);
        pool.create_index = old.map_or(self.index, |old| old.create_index);
        pool.modify_index = self.index;
        self.digest.name(DigestTag::NodePool, &pool.name, &[pool.create_index.0]);
        self.state.node_pools.insert(pool.name.clone(), Arc::new(pool));
        self.touch(Table::NodePools, None);
    }

    pub(crate) fn remove_node_pool(&mut self, name: &str) {
        if self.state.node_pools.remove(name).is_some() {
            self.digest.name(DigestTag::Gone, name, &[]);
            self.touch(Table::NodePools, None);
        }
    }

    /// Creates a pool, unless it exists.
    pub(super) fn create_node_pool(&mut self, name: &str) {
        if !self.state.node_pools.contains_key(name) {
            self.put_node_pool(NodePool::named(name));
        }
    }

    /// Creates the built-in pools and those of existing nodes and jobs, unless they exist.
    pub(super) fn create_named_node_pools(&mut self) {
        let of_nodes = self.state.nodes().map(|node| node.described.node_pool.clone());
        let of_jobs = self.state.jobs().map(|row| row.job.node_pool.clone());
        let built_in = [NodePool::ALL, NodePool::DEFAULT].map(str::to_owned);
        let named: BTreeSet<_> = of_nodes.chain(of_jobs).chain(built_in).filter(|name| !name.is_empty()).collect();
        named.iter().for_each(|name| self.create_node_pool(name));
    }
}

/// Checks that the node pool of each node exists.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for node in state.nodes().filter(|_| state.has_partitions()) {
        let pool = &node.described.node_pool;
        if !pool.is_empty() && !state.node_pools.contains_key(pool) {
            breaches.push(format!("node {} is in pool {pool:?}, which does not exist", node.id));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.node_pools().try_for_each(|pool| writer.put(RecordTag::NodePool, &**pool))
}

pub(crate) fn load(loader: &mut SnapshotLoader, pool: NodePool) {
    loader.state.node_pools.insert(pool.name.clone(), Arc::new(pool));
}
