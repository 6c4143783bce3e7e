//! Limits the ports of upstreams and `expose` paths that one namespace has on this node.

use std::collections::BTreeMap;

use orch_model::AllocId;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

/// Each port takes up to two descriptors of the agent, and as many of the relay, which all tenants need.
#[derive(Debug)]
pub(super) struct PortQuota {
    limit: usize,
    /// The namespace and the number of ports of each allocation.
    held: Mutex<BTreeMap<AllocId, (String, usize)>>,
}

impl PortQuota {
    /// The ports that take a quarter of the descriptors of this process.
    pub(super) fn of_process() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        Self { limit: descriptors.unwrap_or(usize::MAX) / 8, held: Mutex::default() }
    }

    /// Replaces what `alloc` holds.
    pub(super) fn take(&self, alloc: AllocId, namespace: &str, ports: usize) -> Result<(), String> {
        let mut held = self.held.lock();
        held.remove(&alloc);
        if ports == 0 {
            return Ok(());
        }
        let of_others: usize = held.values().filter(|(owner, _)| owner == namespace).map(|(_, count)| count).sum();
        if of_others + ports > self.limit {
            return Err(format!("a namespace can have {} upstreams and exposed ports on this node", self.limit));
        }
        held.insert(alloc, (namespace.to_owned(), ports));
        Ok(())
    }

    pub(super) fn release(&self, alloc: AllocId) {
        self.held.lock().remove(&alloc);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_at_its_limit_leaves_ports_for_others() {
        let quota = PortQuota { limit: 10, held: Mutex::default() };
        let [first, second, third] = [1, 2, 3].map(|id| AllocId::from_uuid(uuid::Uuid::from_u128(id)));
        quota.take(first, "a", 6).unwrap();
        quota.take(first, "a", 6).unwrap();
        quota.take(second, "a", 5).unwrap_err();
        quota.take(third, "b", 10).unwrap();
        quota.release(first);
        quota.take(second, "a", 5).unwrap();
    }
}
