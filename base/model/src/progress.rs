//! The progress of a job whose groups have dependencies, or run only once.
//!
//! It is kept with the job, so that the garbage collection of allocations neither closes a gate nor repeats a step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::diff::{UpdateKind, UpdateRule};
use crate::job::{Job, TaskGroup};
use crate::time::Timestamp;

/// The gates and results of a job's groups. Empty for jobs without `depends_on` and `restart.on`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobProgress {
    /// Number of retries of the current version.
    pub attempt: u32,
    /// The start of the timeouts: the submission of the current version, or its last retry.
    pub since: Timestamp,
    /// The gate of each group with dependencies, for the current version.
    pub gates: BTreeMap<String, Gate>,
    /// The groups of a service or system job that end on success, including groups of earlier versions.
    pub runs: BTreeMap<String, GroupRuns>,
}

/// Whether a group may run the current version of its job. An open gate never closes for that version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gate {
    #[default]
    Open,
    /// A dependency is not met yet.
    Waiting,
    /// A dependency can no longer be met, or was not met in time.
    Skipped(Skip),
}

/// Why a group does not run the current version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// Such as `group "migrate" has failed`.
    pub reason: String,
    /// False if the group was only meant for a failure that has not happened.
    pub is_failure: bool,
}

/// The runs of a group that ends on success.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupRuns {
    /// The version that last changed the group. Allocations that completed before it do not count.
    pub changed_in: u64,
    /// The versions in the job's history for which all instances have completed.
    pub completed_in: BTreeSet<u64>,
    /// The newest of those versions that has the group as it last ran to its end. An automatic revert does not change
    /// it.
    pub last_completed: Option<u64>,
}

impl GroupRuns {
    pub fn complete(&mut self, version: u64) {
        self.completed_in.insert(version);
        self.last_completed = Some(version);
    }

    /// Makes the group run again in `version`, although it has not changed.
    pub fn reopen(&mut self, version: u64) {
        self.changed_in = version;
        self.completed_in.remove(&version);
        self.last_completed = None;
    }
}

impl Gate {
    pub const fn is_open(&self) -> bool {
        matches!(self, Self::Open)
    }

    pub const fn skip(&self) -> Option<&Skip> {
        match self {
            Self::Skipped(skip) => Some(skip),
            Self::Open | Self::Waiting => None,
        }
    }
}

impl JobProgress {
    pub fn is_empty(&self) -> bool {
        self.gates.is_empty() && self.runs.is_empty()
    }

    pub fn gate(&self, group: &str) -> &Gate {
        self.gates.get(group).unwrap_or(&Gate::Open)
    }

    /// Whether a group waits for its dependencies.
    pub fn is_waiting(&self) -> bool {
        self.gates.values().any(|gate| *gate == Gate::Waiting)
    }

    pub fn has_skipped(&self) -> bool {
        self.gates.values().any(|gate| gate.skip().is_some())
    }

    /// Whether a group of a service has completed for this version of its job, and so does not run again.
    pub fn is_complete(&self, job: &Job, group: &str) -> bool {
        self.runs.get(group).is_some_and(|runs| runs.completed_in.contains(&job.version))
    }

    /// Whether an allocation of `group` that has completed in `version` has done the work of its instance.
    pub fn counts_version(&self, group: &TaskGroup, version: u64) -> bool {
        self.runs.get(&group.name).is_some_and(|runs| version >= runs.changed_in) && group.ends_on_success()
    }

    /// The progress with which `new` begins; `self` is the progress of the previous version. `history` has the earlier
    /// versions, oldest first.
    ///
    /// Servers run this while they apply a command, so any change to its results, or to what `update_kind` finds
    /// destructive, needs a new rules version.
    #[must_use]
    pub fn for_version(&self, history: &[&Job], new: &Job, update_kind: UpdateRule) -> Self {
        let is_gated = |group: &&TaskGroup| new.dependencies_of(group).next().is_some();
        let gated = new.task_groups.iter().filter(|_| !new.stop && !new.is_template()).filter(is_gated);
        let mut next = Self {
            gates: gated.map(|group| (group.name.clone(), Gate::Waiting)).collect(),
            runs: self.runs.clone(),
            ..Self::default()
        };
        for group in new.task_groups.iter().filter(|group| !new.is_batch() && group.ends_on_success()) {
            let is_same = |old: &&&Job| {
                old.group(&group.name).is_some_and(TaskGroup::ends_on_success)
                    && update_kind(old, new, &group.name) != UpdateKind::Destructive
            };
            let runs = next.runs.entry(group.name.clone()).or_default();
            let has_run_last =
                history.iter().filter(|old| Some(old.version) == runs.last_completed).any(|old| is_same(&old));
            match history.last().filter(is_same) {
                _ if has_run_last => runs.complete(new.version),
                Some(old) if runs.completed_in.contains(&old.version) => drop(runs.completed_in.insert(new.version)),
                // The allocations of a stopped job may have been collected.
                Some(old) if !old.stop => {}
                Some(_) | None => runs.changed_in = new.version,
            }
        }
        if !next.is_empty() {
            next.since = new.submit_time;
        }
        next
    }

    /// Makes version `to`, an automatic revert, continue where the stable version `from` was: nothing waits or runs again.
    pub fn resume(&mut self, from: u64, to: u64) {
        self.gates.values_mut().for_each(|gate| *gate = Gate::Open);
        for runs in self.runs.values_mut().filter(|runs| runs.completed_in.contains(&from)) {
            runs.completed_in.insert(to);
        }
    }

    /// Forgets the versions that have left the history, and the groups that only those versions had.
    pub fn retain_versions(&mut self, job: &Job, is_kept: &dyn Fn(u64) -> bool) {
        self.runs.retain(|name, runs| {
            runs.completed_in.retain(|version| is_kept(*version));
            !runs.completed_in.is_empty() || job.group(name).is_some_and(TaskGroup::ends_on_success)
        });
    }
}
