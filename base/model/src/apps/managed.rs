//! A job of an application: what its revision says, and what was written for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::AppKey;
use crate::diff::same_spec;
use crate::job::Task;
use crate::mesh::Intention;
use crate::sizing::Resource;
use crate::{Job, JobKey, StateIndex, Timestamp};

/// What a revision says about one job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rendering {
    /// As its file has it, with a namespace and an ID. Admission fills in the rest at each registration.
    pub job: Job,
    /// Its path in the repository, or among the files of the command.
    pub file: String,
    /// The text that the job was read from, and its format and values, as a submission has them.
    pub text: String,
    pub format: String,
    pub variables: String,
    pub intentions: Vec<Intention>,
    pub volumes: Vec<WantedVolume>,
    pub needed_items: Vec<NeededItems>,
}

impl Rendering {
    /// A renamed file or a changed comment is no reason to write a job.
    pub fn has_same_effect(&self, other: &Self) -> bool {
        // An application creates volumes, but changes none.
        let [own_volumes, other_volumes] = [self, other].map(|one| one.volumes.iter().map(|volume| &volume.name));
        self.job == other.job && self.intentions == other.intentions && own_volumes.eq(other_volumes)
    }
}

/// A host volume that is created if its job's namespace has none of that name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedVolume {
    pub name: String,
    /// In the JSON of the API.
    pub definition: String,
    /// The volumes that groups mount together with it, so that one node needs them all.
    pub neighbours: Vec<String>,
    /// The ID of the node that gets it, unless a neighbour is elsewhere or its constraints exclude that node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub home: String,
}

/// The items that must be in a variable before the job is registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeededItems {
    pub path: String,
    pub keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ManagedJob {
    #[serde(rename = "source")]
    pub app: AppKey,
    /// The last that a revision has had.
    pub rendering: Arc<Rendering>,
    /// Index at which the effect of the rendering has last changed.
    pub changed: StateIndex,
    /// Set once a revision no longer has it.
    pub departure: Option<Departure>,
    /// Set once the application owns the job.
    pub applied: Option<AppliedJob>,
    /// Why a write that is due has not happened.
    pub obstacle: Option<Obstacle>,
    pub resizes: Vec<Resize>,
    /// The times of the latest heals, oldest first.
    pub heals: Vec<Timestamp>,
    /// Whether a command has taken the job from this source. It stays there until the source is applied again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_displaced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// At which the first source has accepted the commit without the file. Jobs changed since may be its replacement.
    pub index: StateIndex,
    pub time: Timestamp,
    /// Whether a `sync -confirm` has followed.
    pub is_confirmed: bool,
    #[serde(default, skip_serializing_if = "Removal::is_after_rollout")]
    pub removal: Removal,
}

/// What becomes of a job that a revision no longer has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Removal {
    /// It is stopped once the jobs that the revision has changed are healthy.
    #[default]
    AfterRollout,
    /// It is stopped at once.
    Stop,
    /// It is purged at once.
    Purge,
}

orch_go_json::plain_fields!(Removal);

impl Removal {
    const fn is_after_rollout(&self) -> bool {
        matches!(self, Self::AfterRollout)
    }
}

/// The last write of an application.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AppliedJob {
    /// The version as it was stored, so that drift is found without admission, and a new default is no drift.
    pub job: Arc<Job>,
    pub intentions: Vec<Intention>,
    pub commit: String,
    /// Index of the write; 0 after a prune, so that the job is written again if its file returns.
    pub index: StateIndex,
    /// Whether its deployment has failed, and the job has gone back to an earlier version.
    pub is_reverted: bool,
    /// Whether it is a batch job whose work is done.
    pub is_completed: bool,
    /// The groups that were bound to the node with their data although their files do not say so, each with that node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<String, String>,
}

impl AppliedJob {
    /// For a job that others have written.
    pub const fn adopted(job: Arc<Job>, index: StateIndex) -> Self {
        Self {
            job,
            intentions: Vec::new(),
            commit: String::new(),
            index,
            is_reverted: false,
            is_completed: false,
            homes: BTreeMap::new(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The job belongs to another application, or was registered by hand.
    Conflict(String),
    Refusal(String),
    /// For a secret, a volume, or the target of a `depends_on`.
    Wait(String),
    /// All is ready but for the former writers of its data. Their applications stop them now.
    Handover(String),
}

impl Obstacle {
    pub fn reason(&self) -> &str {
        let (Self::Conflict(reason) | Self::Refusal(reason) | Self::Wait(reason) | Self::Handover(reason)) = self;
        reason
    }
}

/// An applied recommendation. It stays until a revision changes that value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    pub group: String,
    pub task: String,
    pub resource: Resource,
    pub value: u32,
}

impl Resize {
    pub fn reserved_in(&self, job: &Job) -> Option<u32> {
        self.resource.reserved_by(job.group(&self.group)?.task(&self.task)?)
    }

    fn task_in<'a>(&self, job: &'a mut Job) -> Option<&'a mut Task> {
        let group = job.task_groups.iter_mut().find(|group| group.name == self.group)?;
        group.tasks.iter_mut().find(|task| task.name == self.task)
    }
}

impl ManagedJob {
    /// How many heals are remembered. With as many in [`Self::HEAL_WINDOW`], healing pauses.
    pub const MAX_HEALS: usize = 3;
    pub const HEAL_WINDOW: crate::Nanos = crate::Nanos::from_secs(600);

    pub const fn new(app: AppKey, rendering: Arc<Rendering>, changed: StateIndex) -> Self {
        Self {
            app,
            rendering,
            changed,
            departure: None,
            applied: None,
            obstacle: None,
            resizes: Vec::new(),
            heals: Vec::new(),
            is_displaced: false,
        }
    }

    pub fn key(&self) -> JobKey {
        self.rendering.job.key()
    }

    pub const fn is_wanted(&self) -> bool {
        self.departure.is_none()
    }

    pub fn removal(&self) -> Option<Removal> {
        self.departure.map(|departure| departure.removal)
    }

    /// The last write, if it was for the present rendering.
    pub fn current(&self) -> Option<&AppliedJob> {
        self.applied.as_ref().filter(|applied| applied.index > self.changed)
    }

    pub fn written_intentions(&self) -> &[Intention] {
        self.applied.as_ref().map_or(&[], |applied| &applied.intentions)
    }

    pub fn may_heal(&self, now: Timestamp) -> bool {
        self.heals.len() < Self::MAX_HEALS
            || self.heals.first().is_some_and(|first| now.since(*first) >= Self::HEAL_WINDOW)
    }

    /// Gives the groups with an enabled `scaling` block the counts that they have in `stored`, within their bounds.
    pub fn keep_scaled_counts(job: &mut Job, stored: &Job) {
        for group in &mut job.task_groups {
            let scaling = group.scaling.as_ref().filter(|scaling| scaling.enabled);
            if let Some((scaling, old)) = scaling.zip(stored.group(&group.name)) {
                group.count = old.count.min(scaling.max.unwrap_or(i64::MAX)).max(scaling.min.unwrap_or_default());
            }
        }
    }

    /// Gives `job` what the cluster decides instead of the files: the counts of scaled groups, and applied recommendations.
    pub fn keep_own_decisions(&self, job: &mut Job, stored: Option<&Job>) {
        stored.into_iter().for_each(|stored| Self::keep_scaled_counts(job, stored));
        for resize in &self.resizes {
            resize.task_in(job).into_iter().for_each(|task| resize.resource.reserve(task, resize.value));
        }
    }

    /// Whether `stored` is `written`, but for scaling, applied recommendations and rollouts of variables.
    pub fn is_equivalent(&self, written: &Job, stored: &Job) -> bool {
        // A count can change without a new version.
        let counts = |job: &Job| Vec::from_iter(job.task_groups.iter().map(|group| group.count));
        if written.job_modify_index == stored.job_modify_index && counts(written) == counts(stored) {
            return true;
        }
        let mut expected = written.clone();
        self.keep_own_decisions(&mut expected, Some(stored));
        let mut found = stored.clone();
        for job in [&mut expected, &mut found] {
            job.pin_variables(|_, _| StateIndex(0));
        }
        same_spec(&expected, &found)
    }

    /// Takes the rendering of a new revision, at `index`.
    pub fn follow(&mut self, rendering: Arc<Rendering>, index: StateIndex) {
        if !rendering.has_same_effect(&self.rendering) {
            self.resizes.retain(|resize| resize.reserved_in(&rendering.job) == resize.reserved_in(&self.rendering.job));
            self.changed = index;
            self.heals.clear();
            self.obstacle = None;
        } else if !self.is_wanted() {
            self.obstacle = None;
        }
        self.rendering = rendering;
        self.departure = None;
    }
}
