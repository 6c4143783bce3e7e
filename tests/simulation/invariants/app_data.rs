//! No revision gives data a second writer, and no service starts without its data unless somebody has confirmed that.

use std::collections::BTreeMap;

use orch_model::JobKey;
use orch_model::job::TaskGroup;
use orch_state::Command;
use orch_state::commands::{AppStep, JobWrite};

use super::Change;
use crate::cluster::{CONFIRMED, SERVICE, is_of_store};

/// A volume, and where it is mounted.
type Mount = (String, String);

#[derive(Debug, Default)]
pub(super) struct AppData {
    /// By service, as it was last written.
    mounts: BTreeMap<String, Option<Mount>>,
    /// By service, the task that it was last written as.
    names: BTreeMap<String, (JobKey, String)>,
    /// A restore takes mounts back, as the operator has asked.
    was_restored: bool,
}

fn mount_of(group: &TaskGroup) -> Option<Mount> {
    Some((group.volumes.get("data")?.source.clone(), group.tasks[0].volume_mounts[0].destination.clone()))
}

impl AppData {
    pub(super) fn check(&mut self, change: &Change<'_>) {
        self.was_restored |= change.is_restore();
        check_writers(change);
        if !self.was_restored && change.is_accepted() {
            self.check_mounts(change);
        }
    }

    fn check_mounts(&mut self, Change { before, after, command, .. }: &Change<'_>) {
        let Command::AdvanceApp(advance) = command else { return };
        let AppStep::Write { write: JobWrite::Register(register), .. } = &advance.step else { return };
        let key = register.job.key();
        let is_written =
            after.ownership(&key).and_then(|owned| owned.current()).is_some_and(|it| it.index == after.last_index());
        if !is_of_store(&register.job) || !is_written {
            return;
        }
        let app = before.app(&advance.key).unwrap();
        let is_confirmed = if app.is_submitted() {
            before.revisions(&app.key).next_back().unwrap().subject == CONFIRMED
        } else {
            app.confirmed == app.accepted || app.sync.is_some_and(|sync| sync.is_confirmed)
        };
        for group in &register.job.task_groups {
            let service = &group.tasks[0].env[SERVICE];
            let mount = mount_of(group);
            let name = (key.clone(), group.name.clone());
            let former_name = self.names.insert(service.clone(), name.clone());
            let Some(Some(former)) = self.mounts.insert(service.clone(), mount.clone()) else { continue };
            // One that has left, and returns with a new name and no mount, cannot be told from another of its image.
            let has_left = |(job, group): &(JobKey, String)| {
                before.job(job).is_none_or(|job| job.stop || job.group(group).is_none())
            };
            if mount.is_none() && former_name.is_some_and(|former| former != name && has_left(&former)) {
                continue;
            }
            let wanted = before.apps().flat_map(|app| before.managed_jobs(&app.key)).filter(|it| it.is_wanted());
            let mut others =
                wanted.flat_map(|managed| &managed.rendering.job.task_groups).filter(|it| it.name != group.name);
            let is_passed_on = others.any(|other| mount_of(other).is_some_and(|(volume, _)| volume == former.0));
            let is_replaced = mount.as_ref().is_some_and(|(_, place)| *place == former.1);
            let exists = before
                .host_volumes()
                .any(|volume| volume.name == former.0 && volume.state == orch_model::volume::VolumeState::Ready);
            assert!(
                mount.as_ref() == Some(&former) || is_confirmed || !exists || (is_passed_on && !is_replaced),
                "service {service} of {key} starts with {mount:?} in place of {former:?}, unconfirmed"
            );
        }
    }
}

fn check_writers(Change { before, after, command, .. }: &Change<'_>) {
    if !matches!(command, Command::ApplyPlans(_)) {
        return;
    }
    let live: Vec<_> = after.allocs().filter(|alloc| is_of_store(&alloc.job) && !alloc.is_client_terminal()).collect();
    for new in live.iter().filter(|alloc| before.alloc(&alloc.id).is_none()) {
        let Some((volume, _)) = new.task_group().and_then(mount_of) else { continue };
        // A successor waits for its predecessor on the node.
        for other in live.iter().filter(|other| !other.is_same_instance(new)) {
            // So does any writer for one whose application a restore has removed; `one_writer` checks that.
            if after.job(&other.job_key()).is_none_or(|job| job.stop) && after.ownership(&other.job_key()).is_none() {
                continue;
            }
            let is_rival = other.task_group().and_then(mount_of).is_some_and(|(theirs, _)| theirs == volume);
            assert!(!is_rival, "{} is placed while {} writes to {volume}", new.name(), other.name());
        }
    }
}
