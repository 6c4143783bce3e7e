//! The jobs that name a host volume and do not run on it now: periodic, parameterized, stopped, sleeping or waiting ones.
//!
//! A move must leave each of them a node.

use std::sync::Arc;

use orch_model::job::{JobStatus, TaskGroup};
use orch_model::volume::VolumeAsk;
use orch_model::{HostVolume, Job};
use orch_state::fits::{Demand, fits_space, has_volume};
use orch_state::{JobRow, State};

use crate::feasible::GroupRules;

/// An instance of a group that would use a volume if it were placed.
#[derive(Debug)]
pub(crate) struct IdleUser<'a> {
    pub(crate) job: &'a Job,
    group: &'a TaskGroup,
    /// All host volumes of the instance.
    asks: Vec<VolumeAsk>,
}

/// What the best node offers to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Prospect {
    NoNode,
    /// It is large enough, but other allocations have the room.
    Later,
    Now,
}

/// The idle users of any of `volumes`, which are of one namespace. Visits all jobs.
pub(crate) fn idle_users<'a>(state: &'a State, volumes: &[Arc<HostVolume>]) -> Vec<IdleUser<'a>> {
    let mut users = Vec::new();
    for row in state.jobs() {
        let is_in_namespace = volumes.iter().any(|volume| volume.namespace == row.job.namespace);
        if !is_in_namespace || !may_run_again(row) {
            continue;
        }
        let key = row.job.key();
        for group in row.job.task_groups.iter().filter(|group| !group.volumes.is_empty()) {
            for index in 0..instances_of(group) {
                let asks = state.volume_asks(&key, group, index);
                let names_one = asks.iter().any(|ask| volumes.iter().any(|volume| is_meant(ask, volume)));
                if names_one && !is_placed(state, &row.job, group, index) {
                    users.push(IdleUser { job: &row.job, group, asks });
                }
            }
        }
    }
    users
}

/// A job for every node needs no particular one, and batch work that has ended is done.
fn may_run_again(row: &JobRow) -> bool {
    let is_done = row.job.is_batch() && !row.job.is_template() && row.status == JobStatus::Dead;
    !is_done && !row.job.runs_on_every_node()
}

/// The number of instances that differ in their volumes. A count of 0 may rise again.
fn instances_of(group: &TaskGroup) -> u32 {
    if group.has_own_volumes() { u32::try_from(group.count).unwrap_or(0).max(1) } else { 1 }
}

fn is_meant(ask: &VolumeAsk, volume: &HostVolume) -> bool {
    ask.source == volume.name && ask.claimed.is_none_or(|claimed| claimed == volume.id)
}

fn is_placed(state: &State, job: &Job, group: &TaskGroup, index: u32) -> bool {
    state.allocs_of_job(&job.key()).any(|alloc| {
        let is_alike = alloc.index == index || !group.has_own_volumes();
        // An older version may have other volumes.
        is_alike && !alloc.is_terminal() && alloc.job.version == job.version && alloc.group_name() == group.name
    })
}

impl IdleUser<'_> {
    pub(crate) fn needs(&self, volume: &HostVolume) -> bool {
        volume.namespace == self.job.namespace && self.asks.iter().any(|ask| is_meant(ask, volume))
    }

    /// Nodes count whether or not they take allocations now: a drained node is meant to return.
    pub(crate) fn prospect(&self, state: &State) -> Prospect {
        let Ok(rules) = GroupRules::compile(self.job, self.group) else { return Prospect::NoNode };
        let Some(first) = self.asks.first() else { return Prospect::NoNode };
        let demand = Demand { usage: rules.ask.usage, ..Demand::default() };
        let mut best = Prospect::NoNode;
        for row in state.usage().rows_with_volume(&first.source).iter().filter_map(|id| state.usage().at(*id)) {
            let is_accepted = row.node.as_deref().is_some_and(|node| rules.accepts(node));
            if !is_accepted || self.asks.iter().any(|ask| has_volume(row, ask).is_err()) {
                continue;
            }
            if fits_space(row, row.used, row.allocs, &demand).is_ok() {
                return Prospect::Now;
            }
            if demand.usage.fits_in(row.capacity) {
                best = Prospect::Later;
            }
        }
        best
    }
}
