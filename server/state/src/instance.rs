//! Instances of groups, such as `web[3]`. Allocations come and go, and the record of their instance says what remains.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::allocation::InstanceData;
use orch_model::{AllocId, Allocation, JobKey, NodeId};
use serde::{Deserialize, Serialize};

/// One instance of a group: who holds it, where its data is, and whether its work is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The allocation that fills the instance, or was the last to. A canary beside it holds nothing until its promotion.
    pub holder: AllocId,
    /// Earlier holders that were replaced without being stopped, as on a disconnected node. One of them may hold it again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<AllocId>,
    /// The allocation that has done the instance's work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done_by: Option<AllocId>,
    /// Set if the instance has a sticky disk, or writes to a host volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Arc<InstanceData>>,
}

impl Instance {
    pub(crate) const fn held_by(holder: AllocId) -> Self {
        Self { holder, displaced: Vec::new(), done_by: None, data: None }
    }
}

/// The position of an instance in its group: its index, and its node if the job runs on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct InstanceKey(u32, Option<NodeId>);

impl InstanceKey {
    pub(crate) fn of(alloc: &Allocation) -> Self {
        Self(alloc.index, alloc.job.runs_on_every_node().then_some(alloc.node_id))
    }
}

/// An instance in the table. Nearly all instances of a large cluster have nothing but a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
enum StoredInstance {
    Holder(AllocId),
    Full(Arc<Instance>),
}

impl StoredInstance {
    fn pack(instance: Instance) -> Self {
        if instance == Instance::held_by(instance.holder) {
            return Self::Holder(instance.holder);
        }
        Self::Full(Arc::new(instance))
    }

    fn unpack(&self) -> Instance {
        match self {
            Self::Holder(holder) => Instance::held_by(*holder),
            Self::Full(instance) => Instance::clone(instance),
        }
    }
}

/// The instances of a job, by the name of their group.
type JobInstances = BTreeMap<String, OrdMap<InstanceKey, StoredInstance>>;

/// The instances of all jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InstanceTable(OrdMap<JobKey, Arc<JobInstances>>);

impl InstanceTable {
    pub(crate) fn get(&self, job: &JobKey, group: &str, key: InstanceKey) -> Option<Instance> {
        Some(self.0.get(job)?.get(group)?.get(&key)?.unpack())
    }

    pub(crate) fn insert(&mut self, job: &JobKey, group: &str, key: InstanceKey, instance: Instance) {
        let groups = Arc::make_mut(self.0.entry(job.clone()).or_default());
        groups.entry(group.to_owned()).or_default().insert(key, StoredInstance::pack(instance));
    }

    pub(crate) fn remove(&mut self, job: &JobKey, group: &str, key: InstanceKey) {
        let Some(groups) = self.0.get_mut(job).map(Arc::make_mut) else { return };
        let Some(instances) = groups.get_mut(group) else { return };
        instances.remove(&key);
        if instances.is_empty() {
            groups.remove(group);
        }
        if groups.is_empty() {
            self.0.remove(job);
        }
    }

    pub(crate) fn remove_job(&mut self, job: &JobKey) {
        self.0.remove(job);
    }

    /// Each group with its job and its instances.
    pub(crate) fn groups(
        &self,
    ) -> impl Iterator<Item = (&JobKey, &str, impl Iterator<Item = (InstanceKey, Instance)>)> {
        self.0.iter().flat_map(|(job, groups)| {
            groups.iter().map(move |(group, instances)| {
                (job, group.as_str(), instances.iter().map(|(key, stored)| (*key, stored.unpack())))
            })
        })
    }
}
