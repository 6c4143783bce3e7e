//! Decides which allocation holds an instance, and which has done its work.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::{Allocation, JobKey};

use crate::instance::Instance;
use crate::state::State;
use crate::tx::Tx;

impl Tx<'_> {
    /// Updates the instance of an allocation that has just been written. It was `old` before.
    pub(crate) fn follow_in_instance(&mut self, job: &JobKey, old: Option<&Allocation>, alloc: &Allocation) {
        if !self.state.stores_instances() || old.is_some_and(|old| is_same_for_instance(old, alloc)) {
            return;
        }
        if alloc.runs_beside_instance() || !self.state.is_of_present_job(job, alloc) {
            return;
        }
        let before = self.state.instance_of(alloc);
        let is_promoted = old.is_some_and(Allocation::runs_beside_instance) && !alloc.desired.is_stop();
        let is_new = old.is_none() || is_promoted || (before.is_none() && !alloc.is_terminal());
        let mut instance = match &before {
            Some(instance) => instance.clone(),
            None if is_new => Instance::held_by(alloc.id),
            // Its instance was collected with a later holder.
            None => return,
        };
        if is_new {
            self.admit(&mut instance, alloc);
        } else if !alloc.is_terminal() && instance.holder != alloc.id && !instance.displaced.contains(&alloc.id) {
            // Its stop was taken back, or its node runs it again after a failure.
            instance.displaced.push(alloc.id);
        }
        if !may_hold_again(alloc) {
            instance.displaced.retain(|id| *id != alloc.id);
        }
        self.state.follow_work(&mut instance, alloc);
        self.state.follow_data(&mut instance, alloc);
        if let Some(returned) = self.state.returned_holder(&instance).cloned() {
            self.hand_back(&mut instance, &returned);
        }
        if before.as_ref() == Some(&instance) {
            return;
        }
        let former = before.map(|before| before.holder).filter(|former| *former != instance.holder);
        let holder = instance.holder;
        self.put_instance(job, alloc, instance);

        // The API shows each allocation's replacement. A holder has none, and a holder that a placement displaces has one.
        let Some(former) = former else { return };
        if let Some(linked) = self.state.alloc(&holder).filter(|holder| holder.next.is_some()) {
            self.put_alloc(Allocation { next: None, ..Allocation::clone(linked) });
        }
        if old.is_none()
            && let Some(unlinked) = self.state.alloc(&former).filter(|old| old.next.is_none() && !old.is_terminal())
        {
            self.put_alloc(Allocation { next: Some(holder), ..Allocation::clone(unlinked) });
        }
    }

    /// Makes a new allocation, or a promoted canary, the holder.
    fn admit(&self, instance: &mut Instance, alloc: &Allocation) {
        self.state.add_heir(instance, alloc);
        if instance.holder != alloc.id && self.state.alloc(&instance.holder).is_some_and(|old| !old.is_terminal()) {
            instance.displaced.push(instance.holder);
        }
        instance.holder = alloc.id;
    }

    /// Makes a displaced allocation the holder again. Its data counts, and not that of its replacement.
    pub(super) fn hand_back(&self, instance: &mut Instance, returned: &Allocation) {
        instance.displaced.retain(|id| *id != returned.id);
        if self.state.alloc(&instance.holder).is_some_and(|old| !old.is_terminal()) {
            instance.displaced.push(instance.holder);
        }
        instance.holder = returned.id;
        self.state.return_data(instance, returned, self.index);
    }
}

impl State {
    /// The displaced allocation whose node has reported it again, if the holder has given the instance up.
    fn returned_holder(&self, instance: &Instance) -> Option<&Arc<Allocation>> {
        if instance.displaced.is_empty() {
            return None;
        }
        let holder = self.alloc(&instance.holder)?;
        let has_only_ended =
            holder.client_status == ClientStatus::Complete && !holder.job.is_batch() && !holder.has_finished();
        // The next allocation could not get the data of a node that is away.
        let has_data_away = holder.client_status == ClientStatus::Unknown && instance.data.is_some();
        if !holder.desired.is_stop() && !has_only_ended && !has_data_away {
            return None;
        }
        let mut newest_first = instance.displaced.iter().rev().filter_map(|id| self.alloc(id));
        newest_first.find(|displaced| displaced.client_status != ClientStatus::Unknown)
    }

    fn follow_work(&self, instance: &mut Instance, alloc: &Allocation) {
        if !alloc.has_done_its_part() {
            // A user who stops a finished allocation asks for another run.
            instance.done_by.take_if(|id| *id == alloc.id);
            return;
        }
        // A node that returns late may report the work of an older version.
        let earlier = instance.done_by.and_then(|id| self.alloc(&id));
        if earlier.is_none_or(|earlier| earlier.job.version <= alloc.job.version) {
            instance.done_by = Some(alloc.id);
        }
    }
}

/// Whether a write has changed nothing that an instance records.
fn is_same_for_instance(old: &Allocation, new: &Allocation) -> bool {
    old.canary == new.canary
        && old.desired == new.desired
        && old.client_status == new.client_status
        && old.has_begun() == new.has_begun()
        && old.has_done_its_part() == new.has_done_its_part()
}

/// Whether a displaced allocation is still wanted. One that has failed is, until it is rescheduled with its data.
pub(super) fn may_hold_again(alloc: &Allocation) -> bool {
    match alloc.client_status {
        ClientStatus::Complete => alloc.has_done_its_part(),
        ClientStatus::Lost => false,
        ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown | ClientStatus::Failed => {
            !alloc.desired.is_stop()
        }
    }
}
