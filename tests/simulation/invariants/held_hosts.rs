//! A host name leaves its namespace only after no stored job there has named it, and a restore brings back the backup's holders.

use std::collections::BTreeSet;

use orch_model::Job;
use orch_model::service::{HeldHost, RoutedHost};
use orch_state::State;

use super::Change;
use crate::coverage::Coverage;

/// The hosts that their present holder has at some time left without a job.
#[derive(Debug, Default)]
pub(crate) struct AbandonedHosts(BTreeSet<RoutedHost>);

impl AbandonedHosts {
    pub(super) fn check(&mut self, change: &Change<'_>, coverage: &mut Coverage) {
        for former in change.before.held_hosts() {
            let next = change.after.held_host(&former.host);
            if !change.is_restore() && next != Some(former) {
                assert!(self.0.remove(&former.host), "{former:?} is taken away, although its job is stored");
                coverage.add("host name handed over", usize::from(next.is_some()));
            }
        }
        let abandoned = change.after.held_hosts().filter(|held| !is_named(change.after, held));
        self.0.extend(abandoned.map(|held| held.host.clone()));
    }
}

pub(super) fn check_restore(change: &Change<'_>, backup: &State) {
    let expected = if change.is_accepted() { backup } else { change.before };
    for held in expected.held_hosts() {
        assert_eq!(change.after.held_host(&held.host), Some(held), "a restore has left another holder");
    }
}

/// In a settled cluster, each host name of a job has a holder.
pub(super) fn check_settled(state: &State) {
    for host in state.jobs().flat_map(|row| hosts(&row.job)) {
        assert!(state.held_host(&host).is_some(), "{host:?} has no holder");
    }
}

fn is_named(state: &State, held: &HeldHost) -> bool {
    state.jobs().any(|row| row.job.namespace == held.namespace && hosts(&row.job).any(|host| host == held.host))
}

fn hosts(job: &Job) -> impl Iterator<Item = RoutedHost> {
    let tags = job.task_groups.iter().flat_map(|group| &group.services).flat_map(|service| &service.tags);
    tags.filter_map(|tag| Some(RoutedHost::Literal(tag.split('`').nth(1)?.to_owned())))
}
