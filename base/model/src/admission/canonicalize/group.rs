//! Defaults of a group and the blocks in it, except its tasks.

use std::collections::BTreeSet;

use super::service::{self, BlockOwner};
use super::{bounded, default_text, fill_affinities, fill_constraints, task};
use crate::admission::derived_ports;
use crate::ids::{JobId, JobKey, Namespace};
use crate::job::{DEFAULT_HOST_NETWORK, Job, NetworkResource, ScalingPolicy, Task, TaskGroup, VolumeRequest};

/// Fills in the defaults of the group at `index`.
pub(super) fn fill(job: &mut Job, index: usize) {
    let mut group = std::mem::take(&mut job.task_groups[index]);
    remove_envoys(&mut group);
    fill_own_blocks(&mut group);
    let owner = BlockOwner { job, group: &group.name.clone(), task: None };
    for service in &mut group.services {
        service::fill(service, &owner);
        if let [only] = group.tasks.as_slice() {
            let commands = service.checks.iter_mut().filter(|check| check.runs_command());
            commands.for_each(|check| default_text(&mut check.task_name, bounded(&only.name)));
        }
    }
    if let Some(scaling) = &mut group.scaling {
        default_text(&mut scaling.r#type, "horizontal");
        scaling.min.get_or_insert(group.count);
        scaling.target = owner.scaling_target();
        let key = JobKey {
            namespace: Namespace::new(bounded(job.namespace.as_str())),
            job_id: JobId::new(bounded(job.id.as_str())),
        };
        scaling.id = ScalingPolicy::id_of(&key, &group.name);
    }
    let name = group.name.clone();
    for task in &mut group.tasks {
        task::fill(task, job, &name);
    }
    derived_ports::add(&mut group);
    job.task_groups[index] = group;
}

/// Removes the tasks and ports that Nomad adds for `sidecar_service`, which a job that was read from it has.
fn remove_envoys(group: &mut TaskGroup) {
    let with_sidecar = group.services.iter().filter(|service| service.has_sidecar());
    let names: BTreeSet<_> = with_sidecar.map(|service| format!("connect-proxy-{}", service.name)).collect();
    let is_envoy = |task: &mut Task| task.kind.starts_with("connect-proxy:") && names.contains(&task.name);
    let removed: BTreeSet<_> = group.tasks.extract_if(.., is_envoy).map(|task| task.name).collect();
    for network in &mut group.networks {
        network.dynamic_ports.retain(|port| !removed.contains(&port.label));
    }
}

fn fill_own_blocks(group: &mut TaskGroup) {
    fill_constraints(&mut group.constraints);
    fill_affinities(&mut group.affinities);
    group.ephemeral_disk.get_or_insert_default();
    group.networks.iter_mut().for_each(fill_network);
    for (name, volume) in &mut group.volumes {
        fill_volume(name, volume);
    }
    if let Some(consul) = &mut group.consul {
        default_text(&mut consul.cluster, "default");
    }
    if let Some(disconnect) = &mut group.disconnect {
        disconnect.replace.get_or_insert(true);
        default_text(&mut disconnect.reconcile, "best_score");
    }
}

pub(super) fn fill_network(network: &mut NetworkResource) {
    for port in network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports) {
        default_text(&mut port.host_network, DEFAULT_HOST_NETWORK);
    }
}

fn fill_volume(name: &str, volume: &mut VolumeRequest) {
    default_text(&mut volume.name, name);
    default_text(&mut volume.r#type, "host");
}
