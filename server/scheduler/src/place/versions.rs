//! The versions of a group that new allocations run: the current one, and the older ones that the reconciler asks for.

use orch_model::Job;
use orch_model::evaluation::Explanation;
use orch_model::job::AskError;
use orch_state::State;

use super::Placer;
use crate::memo::{Feasibility, Memo};
use crate::reconcile::PlacementRequest;

/// The result of placing a group.
#[derive(Debug, Default)]
pub(crate) struct GroupPlacements<'a> {
    /// Explanation of the first scan, if an allocation was placed.
    pub(crate) placed: Option<Explanation>,
    /// Explanation of a failed placement, if there was one.
    pub(crate) failed: Option<Explanation>,
    /// Requests for which no node has room.
    pub(crate) unplaced: Vec<PlacementRequest<'a>>,
    /// Requests that the quota of the namespace does not permit.
    pub(crate) over_quota: Vec<PlacementRequest<'a>>,
    /// The exceeded limits of the quota.
    pub(crate) quota_exhausted: Vec<String>,
    /// Number of evicted allocations of other jobs.
    pub(crate) preempted: u32,
}

/// A version of a group, as new allocations run it.
#[derive(Debug, Clone)]
pub(super) struct GroupVersion<'a> {
    pub(super) job: &'a Job,
    /// Index of the group in `job`.
    pub(super) position: u16,
    pub(super) feasibility: Feasibility,
}

/// The versions of a group that new allocations run.
#[derive(Debug)]
pub(crate) struct GroupVersions<'a> {
    current: GroupVersion<'a>,
    older: Vec<GroupVersion<'a>>,
}

impl<'a> GroupVersions<'a> {
    /// The versions that `requests` name, beside the current one.
    pub(crate) fn new(
        state: &State,
        memo: &mut Memo,
        (job, position, feasibility): (&'a Job, u16, Feasibility),
        requests: &[PlacementRequest<'a>],
    ) -> Result<Self, AskError> {
        let mut versions = Self { current: GroupVersion { job, position, feasibility }, older: Vec::new() };
        for older in requests.iter().filter_map(|request| request.version.older()) {
            if !versions.older.iter().any(|known| known.job.version == older.job.version) {
                let feasibility = memo.feasibility(state, older.job, older.group)?;
                versions.older.push(GroupVersion { job: older.job, position: older.group, feasibility });
            }
        }
        Ok(versions)
    }

    /// The job's current version.
    pub(super) const fn newest(&self) -> &GroupVersion<'a> {
        &self.current
    }

    /// Feasibility of the job's current version.
    pub(crate) const fn current(&self) -> &Feasibility {
        &self.current.feasibility
    }

    /// Places the requests of each version.
    pub(crate) fn place(
        &self,
        placer: &mut Placer<'a>,
        group: u16,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        self.for_each(requests, |version, requests| {
            placer.place_within_quota(version, requests, result, |placer, requests, result| {
                placer.place_group(group, version, requests, result);
            });
        });
    }

    /// Places the remaining requests by evicting allocations of less important jobs.
    pub(crate) fn preempt(&self, placer: &mut Placer<'a>, group: u16, result: &mut GroupPlacements<'a>) {
        let unplaced = std::mem::take(&mut result.unplaced);
        self.for_each(unplaced, |version, requests| {
            placer.place_within_quota(version, requests, result, |placer, requests, result| {
                placer.preempt_group(group, version, requests, result);
            });
        });
    }

    /// Calls `place` with the requests of each version.
    pub(super) fn for_each(
        &self,
        mut requests: Vec<PlacementRequest<'a>>,
        mut place: impl FnMut(&GroupVersion<'a>, Vec<PlacementRequest<'a>>),
    ) {
        for older in &self.older {
            let runs = |request: &mut PlacementRequest<'_>| {
                request.version.older().is_some_and(|wanted| wanted.job.version == older.job.version)
            };
            place(older, requests.extract_if(.., runs).collect());
        }
        place(&self.current, requests);
    }
}
