//! Invariants of the simulation, one per file. This one says when each is checked.

use orch_model::csi::CsiVolume;
use orch_model::{AllocId, HostVolumeId, JobKey};
use orch_state::commands::{AppStep, ChangeRollout, JobWrite};
use orch_state::region_rollout::RegionalChange;
use orch_state::{Command, Entry, Reply, State, snapshot};

use crate::cluster::Cluster;
use crate::node::Content;
use crate::scenario::Feature;

mod app_data;
pub(crate) mod availability;
mod clock_steps;
pub(crate) mod consistent_state;
mod deletions;
mod deployments_end;
mod desired_count;
mod dry_runs;
mod evaluations_end;
mod held_hosts;
pub(crate) mod home_nodes;
mod intentions;
pub(crate) mod judged_canaries;
mod launch_overlap;
mod launches_once;
mod linked_disks;
mod locks;
mod mesh_addresses;
mod messages;
pub(crate) mod moved_volumes;
mod nodes_run_desired_allocs;
mod one_writer;
pub(crate) mod priorities;
mod problems;
pub(crate) mod queue_order;
mod reachable_nodes;
pub(crate) mod readers;
mod reasons;
mod registrations;
mod restored_facts;
pub(crate) mod rolling_limits;
mod scaling_bounds;
mod serving_versions;
mod sources;
mod standalone_services;
mod steps;
mod sticky_disks;
mod stopped_allocs_end;
mod stopped_jobs;
mod tenants;
mod terminal_allocs;
mod unique_names;
mod volume_contents;
mod writes_once;

pub(crate) use dry_runs::Forecast;

/// What the invariants remember of a run. Unlike the state, no restore takes it back.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) contacts: reachable_nodes::ClientContacts,
    pub(crate) forecast: Forecast,
    pub(crate) locks: locks::Locks,
    pub(crate) messages: messages::ReceivedMessages,
    app_data: app_data::AppData,
    addresses: mesh_addresses::MeshAddresses,
    deletions: deletions::Deletions,
    disks: sticky_disks::StickyDisks,
    hosts: held_hosts::AbandonedHosts,
    intentions: intentions::Intentions,
    services: standalone_services::StandaloneServices,
    launches: launches_once::Launches,
    owners: tenants::DiskOwners,
    registrations: registrations::Registrations,
    served: serving_versions::ServedVersions,
    steps: steps::SucceededSteps,
    stops: stopped_jobs::Stops,
    terminal_allocs: terminal_allocs::TerminalAllocs,
    volumes: volume_contents::VolumeContents,
    writes: writes_once::AppliedWrites,
}

/// A log entry with the states around it.
struct Change<'a> {
    before: &'a State,
    after: &'a State,
    command: &'a Command,
    reply: &'a Reply,
}

impl Change<'_> {
    /// Whether it is a restore, and not the second delivery of the last one.
    fn is_restore(&self) -> bool {
        let last = self.before.meta().restored_intent.map(|(id, _)| id);
        matches!(self.command, Command::RestoreState(restore) if Some(restore.id) != last)
    }

    /// Whether a user has asked for the purge of a job, in this region or in several.
    fn purges(&self, key: &JobKey) -> bool {
        let pending = match self.command {
            Command::DeregisterJob(stop) => return stop.purge && stop.job == *key,
            Command::AdvanceApp(advance) => {
                let AppStep::Write { write: JobWrite::Stop(stop), .. } = &advance.step else { return false };
                return stop.purge && stop.job == *key;
            }
            Command::ChangeRollout(ChangeRollout::Begin { rollout, .. }) => rollout.pending.as_ref(),
            Command::ChangeRollout(ChangeRollout::Advance { job, .. }) => {
                self.before.region_rollout(job).and_then(|rollout| rollout.pending.as_ref())
            }
            _ => None,
        };
        matches!(pending, Some(RegionalChange::Stop(stop)) if stop.purge && stop.job == *key)
    }

    const fn is_accepted(&self) -> bool {
        !matches!(self.reply, Reply::Rejected(_))
    }
}

pub(crate) fn after_entry(cluster: &mut Cluster, before: &State, entry: &Entry, reply: &Reply) {
    let has_mesh = cluster.has(Feature::Mesh);
    let Cluster { state: after, ledger, coverage, repository, .. } = cluster;
    let change = Change { before, after, command: &entry.command, reply };
    if let Command::RestoreState(restore) = &entry.command
        && change.is_restore()
    {
        let backup = snapshot::read(&mut &restore.data[..]).unwrap();
        ledger.stops.restore(&backup);
        restored_facts::check(&change);
        ledger.intentions.restore(backup.last_index(), after.last_index());
        ledger.services.restore(backup.last_index(), after.last_index());
        readers::check(&change, Some(&backup));
        held_hosts::check_restore(&change, &backup);
    } else {
        readers::check(&change, None);
    }
    linked_disks::check(before, after);
    ledger.steps.check(&change);
    if let Command::StepClock(step) = entry.command {
        clock_steps::check(before, after, step);
        ledger.locks.step_clock(step.to.since(step.from));
        ledger.stops.step_clock(step.to);
    }
    ledger.writes.check(entry);
    scaling_bounds::check(after);
    availability::check_replacements(&change);
    ledger.served.check(&change, coverage);
    launch_overlap::check(before, after, &entry.command);
    if matches!(entry.command, Command::ApplyPlans(_)) {
        queue_order::check_limits(&change);
    }
    tenants::check_records(&change);
    sources::check(&change, repository);
    ledger.app_data.check(&change);
    ledger.terminal_allocs.check(after);
    ledger.registrations.check(&change);
    ledger.launches.check_entry(&change);
    ledger.owners.check_registrations(&change);
    ledger.locks.check(&change);
    ledger.stops.check(&change);
    ledger.hosts.check(&change, coverage);
    if has_mesh {
        ledger.addresses.check(&change, coverage);
        ledger.intentions.check(&change);
    }
    ledger.services.check(&change, repository, coverage);
    ledger.messages.follow(&change);
    ledger.deletions.follow(&change);
    ledger.disks.follow(&change);
    ledger.volumes.follow(&change);
}

/// An allocation has got its disk, or gone without.
pub(crate) fn alloc_begins(cluster: &mut Cluster, client: usize, id: AllocId) {
    cluster.ledger.disks.check(&cluster.clients[client].runs[&id], &cluster.clients, &cluster.state);
}

pub(crate) fn tasks_start(cluster: &mut Cluster, client: usize, id: AllocId) {
    let run = &cluster.clients[client].runs[&id];
    one_writer::check(cluster, run);
    cluster.ledger.launches.check_start(&run.alloc, &cluster.state);
    cluster.ledger.owners.check_mounts(run);
    cluster.ledger.volumes.check_claims(&cluster.clients[client], run, &cluster.state);
}

/// Tasks are about to write `content` to their disk and volumes.
pub(crate) fn tasks_write(cluster: &mut Cluster, client: usize, id: AllocId, content: Content) {
    let node = &cluster.clients[client];
    cluster.ledger.disks.record(&node.runs[&id], content);
    cluster.ledger.volumes.check_write(node, &node.runs[&id], content);
}

/// A node has given up its copy of a host volume.
pub(crate) fn volume_leaves(cluster: &Cluster, id: HostVolumeId) {
    cluster.ledger.deletions.check_copies(id, &cluster.ledger.volumes, &cluster.clients);
}

/// The plugin is about to delete the disk of a volume.
pub(crate) fn disk_is_deleted(cluster: &mut Cluster, volume: &CsiVolume) {
    cluster.ledger.owners.check_use(&volume.external_id, &volume.key.namespace);
    deletions::check_disk(cluster, volume);
}

/// Checks the invariants of a settled cluster.
pub(crate) fn settled(cluster: &mut Cluster) {
    let now = cluster.now().wall;
    let Cluster { state, clients, leader, ledger, repository, .. } = cluster;
    consistent_state::check(state);
    evaluations_end::check(state, leader);
    deployments_end::check(state);
    unique_names::check(state);
    held_hosts::check_settled(state);
    desired_count::check(state, now);
    stopped_allocs_end::check(state);
    nodes_run_desired_allocs::check(state, clients);
    reasons::check(state, now);
    problems::check(state, clients, repository, now);
    ledger.messages.check(state);
    ledger.deletions.check_listed(&ledger.volumes, clients, state);
    std::mem::take(&mut ledger.forecast).check(state);
}
