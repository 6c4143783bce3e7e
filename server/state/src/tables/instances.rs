//! The table of instances. `holders` and `data` keep it up to date whenever an allocation is written.
//!
//! An instance is a fact, which a restore of intent leaves alone. It is removed with its job, or with its last holder.

use std::sync::Arc;

use orch_model::{Allocation, JobKey};
use serde::{Deserialize, Serialize};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::instance::{Instance, InstanceKey};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::RULES_WITH_INSTANCES;
use crate::state::State;
use crate::tx::Tx;

mod data;
mod derived;
mod holders;

/// Number of instances in one record of a snapshot.
const INSTANCES_PER_RECORD: usize = 1_000;

impl State {
    /// Whether instances are stored. Until all servers know them, they are derived when they are read.
    pub(crate) fn stores_instances(&self) -> bool {
        self.rules() >= RULES_WITH_INSTANCES
    }

    /// The instance of an allocation; `None` for a canary that runs beside it, and once the job is gone.
    pub fn instance_of(&self, alloc: &Allocation) -> Option<Instance> {
        if alloc.runs_beside_instance() {
            return None;
        }
        let job = alloc.job_key();
        if !self.is_of_present_job(&job, alloc) {
            return None;
        }
        if !self.stores_instances() {
            return self.derive_instance_of(alloc);
        }
        self.instances.get(&job, alloc.group_name(), InstanceKey::of(alloc))
    }

    /// Whether the job of an allocation exists, and is not another of the same name.
    fn is_of_present_job(&self, key: &JobKey, alloc: &Allocation) -> bool {
        self.job(key).is_some_and(|job| job.create_index == alloc.job.create_index)
    }

    /// Whether no other allocation has taken the place of this one.
    pub fn is_latest(&self, alloc: &Allocation) -> bool {
        // Deriving an instance visits all allocations of its job. That is worth it only where data is at stake.
        if (self.stores_instances() || alloc.leaves_data())
            && let Some(instance) = self.instance_of(alloc)
        {
            return instance.holder == alloc.id;
        }
        alloc.next.is_none()
    }

    /// Whether an allocation has done the work of its instance.
    pub fn has_done_work(&self, alloc: &Allocation) -> bool {
        if self.stores_instances()
            && let Some(instance) = self.instance_of(alloc)
        {
            return instance.done_by == Some(alloc.id);
        }
        alloc.has_done_its_part()
    }
}

impl Tx<'_> {
    /// Writes the instance of `alloc`.
    fn put_instance(&mut self, job: &JobKey, alloc: &Allocation, instance: Instance) {
        let location = instance.data.as_ref().and_then(|data| data.location);
        let fields = [
            instance.displaced.len() as u64,
            u64::from(instance.done_by.is_some()),
            location.map_or(0, |location| location.since.0),
        ];
        self.digest.id(DigestTag::Instance, instance.holder.as_uuid(), &fields);
        self.state.instances.insert(job, alloc.group_name(), InstanceKey::of(alloc), instance);
    }

    /// Takes an allocation that is removed out of its instance.
    pub(crate) fn forget_in_instance(&mut self, job: &JobKey, alloc: &Allocation) {
        if !self.state.stores_instances() {
            return;
        }
        let Some(before) = self.state.instance_of(alloc) else { return };
        let mut instance = before.clone();
        instance.displaced.retain(|id| *id != alloc.id);
        instance.done_by.take_if(|id| *id == alloc.id);
        if let Some(data) = &mut instance.data {
            // The location stays: it still says on which node the data was last.
            Arc::make_mut(data).heirs.retain(|heir| heir.alloc != alloc.id);
        }
        if instance.holder == alloc.id {
            let Some(earlier) = instance.displaced.last().and_then(|id| self.state.alloc(id)).cloned() else {
                self.state.instances.remove(job, alloc.group_name(), InstanceKey::of(alloc));
                return;
            };
            self.hand_back(&mut instance, &earlier);
        }
        if instance != before {
            self.put_instance(job, alloc, instance);
        }
    }
}

/// Instances of one group in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InstancesRecord {
    job: JobKey,
    group: String,
    instances: Vec<(InstanceKey, Instance)>,
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    for (job, group, instances) in state.instances.groups() {
        let mut rest = instances.peekable();
        while rest.peek().is_some() {
            let instances = rest.by_ref().take(INSTANCES_PER_RECORD).collect();
            writer.put(RecordTag::Instances, &InstancesRecord { job: job.clone(), group: group.into(), instances })?;
        }
    }
    Ok(())
}

pub(crate) fn load(loader: &mut SnapshotLoader, record: InstancesRecord) {
    for (key, instance) in record.instances {
        loader.state.instances.insert(&record.job, &record.group, key, instance);
    }
}

/// An instance names only allocations of its own, and it names each of them that should run.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for (job, group, instances) in state.instances.groups() {
        for (key, instance) in instances {
            let heirs = instance.data.iter().flat_map(|data| &data.heirs).map(|heir| &heir.alloc);
            for id in [&instance.holder].into_iter().chain(&instance.displaced).chain(&instance.done_by).chain(heirs) {
                if state.alloc(id).and_then(|alloc| state.instance_of(alloc)).as_ref() != Some(&instance) {
                    breaches.push(format!("instance {key:?} of {job}.{group} names the foreign allocation {id}"));
                }
            }
        }
    }
    if !state.stores_instances() {
        return;
    }
    for alloc in state.allocs() {
        if alloc.is_terminal() || alloc.runs_beside_instance() || !state.is_of_present_job(&alloc.job_key(), alloc) {
            continue;
        }
        let instance = state.instance_of(alloc);
        if !instance.is_some_and(|instance| instance.holder == alloc.id || instance.displaced.contains(&alloc.id)) {
            breaches.push(format!("the instance of {} does not know allocation {}", alloc.name(), alloc.id));
        }
    }
}
