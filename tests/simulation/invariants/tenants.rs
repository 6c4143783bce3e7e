//! What one tenant does changes nothing of another's: neither its records nor its disks. They do compete for nodes.

use std::collections::BTreeMap;

use orch_model::Namespace;
use orch_state::commands::ChangeCsiVolume;
use orch_state::commands::Subject;
use orch_state::{Command, State};

use super::Change;
use crate::node::{AllocRun, Mount};

pub(super) fn check_records(change: &Change<'_>) {
    let Some(tenant) = author(change.command, change.before) else { return };
    let before = records_beside(tenant, change.before);
    let after = records_beside(tenant, change.after);
    assert_eq!(before, after, "{} in namespace {tenant} changes another", change.command.name());
}

fn author<'a>(command: &'a Command, state: &'a State) -> Option<&'a Namespace> {
    match (command.subject(), command) {
        (Subject::Namespace(namespace) | Subject::Variable(namespace, _), _) => Some(namespace),
        (_, Command::DeleteHostVolume(delete)) => Some(&state.host_volume(&delete.id)?.namespace),
        (_, Command::StopAlloc(stop)) => Some(&state.alloc(&stop.alloc_id)?.job.namespace),
        (_, Command::ChangeDeployment(change)) => Some(&state.deployment(&change.id)?.job_key().namespace),
        _ => None,
    }
}

/// The kind and the last change of each record of the other tenants.
fn records_beside(tenant: &Namespace, state: &State) -> Vec<(&'static str, u64)> {
    let mut all = Vec::new();
    all.extend(state.jobs().map(|row| (&row.job.namespace, "job", row.job.job_modify_index)));
    all.extend(state.allocs().map(|alloc| (&alloc.job.namespace, "allocation", alloc.modify_index)));
    all.extend(
        state.deployments().map(|deployment| (&deployment.job_key().namespace, "deployment", deployment.modify_index)),
    );
    all.extend(state.variables().map(|variable| (&variable.namespace, "variable", variable.modify_index)));
    all.extend(state.host_volumes().map(|volume| (&volume.namespace, "host volume", volume.modify_index)));
    all.extend(state.volume_claims().map(|claim| (&claim.job.namespace, "claim", claim.modify_index)));
    all.extend(state.csi_volumes().map(|volume| (&volume.key.namespace, "CSI volume", volume.modify_index)));
    all.into_iter().filter(|(owner, ..)| *owner != tenant).map(|(_, kind, index)| (kind, index.0)).collect()
}

/// The tenant that first registered each external disk.
#[derive(Debug, Default)]
pub(super) struct DiskOwners(BTreeMap<String, Namespace>);

impl DiskOwners {
    pub(super) fn check_registrations(&mut self, change: &Change<'_>) {
        // A deleted disk has no data to protect, and the storage may give its ID to another.
        if let Command::ChangeCsiVolume(ChangeCsiVolume::Deleted(key)) = change.command
            && let Some(deleted) = change.before.csi_volume(key)
        {
            self.0.remove(&deleted.external_id);
        }
        for volume in change.after.csi_volumes() {
            self.check_use(&volume.external_id, &volume.key.namespace);
        }
    }

    pub(super) fn check_mounts(&mut self, run: &AllocRun) {
        for mount in &run.mounts {
            if let Mount::Csi { disk, .. } = mount {
                self.check_use(disk, &run.alloc.job.namespace);
            }
        }
    }

    pub(super) fn check_use(&mut self, disk: &str, tenant: &Namespace) {
        let owner = self.0.entry(disk.to_owned()).or_insert_with(|| tenant.clone());
        assert!(owner == tenant, "namespace {tenant} registers, mounts or deletes disk {disk} of namespace {owner}");
    }
}
