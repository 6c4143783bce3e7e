//! One followed service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::ServiceStatus;
use orch_model::mesh::MeshRecord;
use orch_model::service::ServiceRegistration;
use tokio::time::Instant;

use crate::{Instances, ServiceChange};

#[derive(Debug)]
pub(crate) struct Entry {
    /// `None` until the servers have answered.
    pub(crate) instances: Option<Instances>,
    /// Instances of this node that have ended, while the servers still list them. If one returns before the servers have
    /// heard of its end, they send nothing.
    ended: Vec<ServiceRegistration>,
    pub(crate) is_withdrawn: bool,
    /// Whether the instances come from a snapshot, and the servers have not answered since.
    pub(crate) is_restored: bool,
    pub(crate) declared_in: Arc<BTreeSet<String>>,
    pub(crate) mesh_record: Option<Arc<MeshRecord>>,
    pub(crate) version: u64,
    pub(crate) looked_up: Instant,
    pub(crate) interests: usize,
    /// The namespace of the asker, if a lookup has added it. Empty for lookups of the agent.
    pub(crate) added_for: Option<String>,
}

impl Entry {
    pub(crate) fn new() -> Self {
        Self {
            instances: None,
            ended: Vec::new(),
            is_withdrawn: false,
            is_restored: false,
            declared_in: Arc::default(),
            mesh_record: None,
            version: 0,
            looked_up: Instant::now(),
            interests: 0,
            added_for: None,
        }
    }

    /// Applies a change of the servers. `own` has the newer status of this node's instances.
    ///
    /// Returns whether an instance has ended or fails now.
    pub(crate) fn apply(&mut self, change: ServiceChange, own: &BTreeMap<String, ServiceStatus>) -> bool {
        let ServiceChange { version, replaced_allocs, mut instances, is_withdrawn, declared_in, mesh_record } = change;
        if let Some(declared_in) = declared_in {
            self.declared_in = declared_in;
        }
        self.mesh_record = mesh_record;
        for instance in &mut instances {
            instance.status = own.get(&instance.id).copied().unwrap_or(instance.status);
        }
        let statuses: BTreeMap<_, _> = instances.iter().map(|instance| (&instance.id, instance.status)).collect();
        let is_replaced = |instance: &&ServiceRegistration| {
            replaced_allocs.as_ref().is_none_or(|ids| ids.contains(&instance.alloc_id))
        };
        let mut replaced = self.instances.iter().flat_map(|known| known.iter()).filter(is_replaced);
        let has_loss =
            replaced.any(|old| statuses.get(&old.id).is_none_or(|new| *new != old.status && !new.is_ready()));
        let known = match (replaced_allocs, &mut self.instances) {
            (None, known) => {
                self.ended.clear();
                Arc::make_mut(known.insert(Arc::new(instances)))
            }
            (Some(replaced), Some(known)) => {
                // A copy only if a reader still has them.
                let known = Arc::make_mut(known);
                known.retain(|instance| !replaced.contains(&instance.alloc_id));
                self.ended.retain(|instance| !replaced.contains(&instance.alloc_id));
                known.append(&mut instances);
                known
            }
            // The update was under way when the service was forgotten. All instances follow.
            (Some(_), None) => return false,
        };
        sort(known);
        (self.version, self.is_withdrawn, self.is_restored) = (version, is_withdrawn, false);
        has_loss
    }

    pub(crate) fn lists(&self, id: &str) -> bool {
        self.instances.iter().flat_map(|known| known.iter()).any(|instance| instance.id == id)
    }

    /// Sets the status of an instance on this node; `None` if it has ended. Returns whether that was a change.
    pub(crate) fn set_own(&mut self, id: &str, status: Option<ServiceStatus>) -> bool {
        let Some(instances) = &mut self.instances else { return false };
        let position = |instances: &[ServiceRegistration]| instances.iter().position(|instance| instance.id == id);
        match (position(instances), status) {
            (Some(listed), Some(status)) if instances[listed].status == status => return false,
            (Some(listed), Some(status)) => Arc::make_mut(instances)[listed].status = status,
            (Some(listed), None) => self.ended.push(Arc::make_mut(instances).remove(listed)),
            (None, Some(status)) => {
                let Some(ended) = position(&self.ended) else { return false };
                let instances = Arc::make_mut(instances);
                instances.push(ServiceRegistration { status, ..self.ended.swap_remove(ended) });
                sort(instances);
            }
            (None, None) => return false,
        }
        true
    }
}

/// The order must not depend on which instances have changed, or templates would.
pub(crate) fn sort(instances: &mut [ServiceRegistration]) {
    instances.sort_by(|one, other| (&one.namespace, &one.id).cmp(&(&other.namespace, &other.id)));
}
