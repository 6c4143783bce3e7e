//! The steps of the leader for a source.
//!
//! Each step names the state that it was decided on, and is rejected in another. So a late step, such as one of a former
//! leader, neither stops a job that a newer commit wants nor writes an outdated one.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::gitops::{AppliedJob, Departure, GitSource, ManagedJob, Obstacle, Rendering, SourceKey};
use orch_model::mesh::{Intention, IntentionKey, MAX_INTENTIONS};
use orch_model::{Job, JobKey, Namespace, StateIndex};
use serde::{Deserialize, Serialize};

use super::{ChangeRollout, DeregisterJob, RegisterJob, Reply, RetryJob, index_conflict};
use crate::region_rollout::RegionRollout;
use crate::state::State;
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdvanceSource {
    pub key: SourceKey,
    /// The source's `configured`, `accepted` and `requested`, when the step was decided.
    pub configured: StateIndex,
    pub accepted: StateIndex,
    pub requested: StateIndex,
    pub step: SourceStep,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceStep {
    /// Hold changed renderings of a commit, behind the `offset` earlier ones. They take effect with `Accept`.
    Stage {
        offset: usize,
        renderings: Vec<Arc<Rendering>>,
    },
    Accept(Acceptance),
    /// End a round without new renderings. An empty `error` says that the applied commit is the newest.
    Report {
        commit: String,
        error: String,
    },
    /// Write a job that was last written at `seen`; 0 if it does not exist.
    Write {
        job: JobKey,
        seen: StateIndex,
        cause: WriteCause,
        write: JobWrite,
    },
    /// Take a job over from the source that its file has left, with all that this one has recorded about it.
    Inherit {
        job: JobKey,
    },
    /// Record why a job is not written.
    Note {
        job: JobKey,
        obstacle: Obstacle,
    },
    /// Record that the work of a batch job is done.
    Complete {
        job: JobKey,
    },
    /// Forget a job whose file is gone, and delete its intentions.
    Release {
        job: JobKey,
    },
    /// End the request: all that could be written for it is written.
    Settle,
}

/// A commit whose jobs have all passed admission.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Acceptance {
    pub commit: String,
    /// The number of its changed renderings that were staged, and the last ones.
    pub staged: usize,
    pub renderings: Vec<Arc<Rendering>>,
    /// The jobs whose files it no longer has.
    pub removed: Vec<JobKey>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteCause {
    Commit,
    Sync,
    Heal,
    Prune,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobWrite {
    Register(Box<RegisterJob>),
    Retry(RetryJob),
    /// Write only the intentions of a batch job that has completed as it is.
    Keep,
    Stop(DeregisterJob),
    /// Register or stop a job in all its regions.
    RollOut(Box<RegionRollout>),
}

impl AdvanceSource {
    pub fn new(source: &GitSource, step: SourceStep) -> Self {
        let GitSource { configured, accepted, requested, .. } = *source;
        Self { key: source.key.clone(), configured, accepted, requested, step }
    }

    /// That of the job which the step writes, or else that of the source.
    pub const fn namespace(&self) -> &Namespace {
        if let SourceStep::Write { job, .. } = &self.step { &job.namespace } else { &self.key.namespace }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let is_unchanged = |source: &&Arc<GitSource>| {
            !source.is_paused && (source.configured, source.accepted) == (self.configured, self.accepted)
        };
        let Some(mut source) = tx.state.source(&self.key).filter(is_unchanged).map(|source| GitSource::clone(source))
        else {
            return outdated();
        };
        match self.take(tx, &mut source) {
            Ok(()) => tx.put_source(source),
            Err(rejection) => return rejection,
        }
        Reply::Done
    }

    fn take(&self, tx: &mut Tx<'_>, source: &mut GitSource) -> Result<(), Reply> {
        let record = |state: &State, job| {
            state.managed_job(&self.key, job).map(|managed| ManagedJob::clone(managed)).ok_or_else(outdated)
        };
        match &self.step {
            SourceStep::Stage { offset, renderings } => {
                let staged = self.staged(tx.state, *offset, renderings)?;
                tx.state.staged_renderings.insert(self.key.clone(), staged);
            }
            SourceStep::Accept(acceptance) => self.accept(tx, source, acceptance)?,
            SourceStep::Report { commit, error } => {
                tx.state.staged_renderings.remove(&self.key);
                source.commit.clone_from(commit);
                source.error.clone_from(error);
                source.fetched = source.fetched.max(self.requested);
            }
            SourceStep::Write { job, seen, cause, write } => {
                // The newest commit may want the job again, also in the folder of another source.
                if *cause == WriteCause::Prune
                    && (!source.error.is_empty() || tx.state.source_that_wants(job).is_some())
                {
                    return Err(outdated());
                }
                if let Some(message) = index_conflict(*seen, tx.state.job(job).map(Arc::as_ref)) {
                    return Err(Reply::conflict(message));
                }
                write_job(tx, source, record(tx.state, job)?, *cause, write)?;
            }
            SourceStep::Inherit { job } => {
                let ManagedJob { rendering, departure: None, .. } = record(tx.state, job)? else {
                    return Err(outdated());
                };
                let former = tx.state.ownership(job).filter(|former| !former.is_wanted()).ok_or_else(outdated)?;
                let mut managed = ManagedJob::clone(former);
                tx.remove_managed_job(&managed.source, job);
                managed.source = self.key.clone();
                managed.follow(rendering, tx.index);
                tx.put_managed_job(managed);
                ask_siblings(tx, source, |_| true);
            }
            SourceStep::Note { job, obstacle } => {
                tx.put_managed_job(ManagedJob { obstacle: Some(obstacle.clone()), ..record(tx.state, job)? });
            }
            SourceStep::Complete { job } => {
                let mut managed = record(tx.state, job)?;
                managed.applied.as_mut().ok_or_else(outdated)?.is_completed = true;
                tx.put_managed_job(managed);
            }
            SourceStep::Release { job } => {
                let managed = record(tx.state, job)?;
                tx.remove_managed_job(&self.key, job);
                withdraw_intentions(tx, managed.applied.as_ref());
            }
            SourceStep::Settle if source.requested == self.requested => settle(tx, source),
            SourceStep::Settle => return Err(outdated()),
        }
        Ok(())
    }

    /// The first `count` staged renderings, which must be all, and then `more`.
    fn staged(&self, state: &State, count: usize, more: &[Arc<Rendering>]) -> Result<Vec<Arc<Rendering>>, Reply> {
        let earlier = state.staged_renderings.get(&self.key).filter(|_| count > 0).map_or(&[][..], Vec::as_slice);
        if earlier.len() == count { Ok([earlier, more].concat()) } else { Err(outdated()) }
    }

    fn accept(&self, tx: &mut Tx<'_>, source: &mut GitSource, acceptance: &Acceptance) -> Result<(), Reply> {
        let renderings = self.staged(tx.state, acceptance.staged, &acceptance.renderings)?;
        let has_news = !renderings.is_empty() || !acceptance.removed.is_empty() || source.accepted < source.configured;
        ask_siblings(tx, source, |sibling| has_news || !sibling.has_rendered(&acceptance.commit));
        for rendering in renderings {
            let stored = tx.state.managed_job(&self.key, &rendering.job.key()).map(|stored| ManagedJob::clone(stored));
            let mut managed =
                stored.unwrap_or_else(|| ManagedJob::new(self.key.clone(), Arc::clone(&rendering), tx.index));
            managed.follow(rendering, tx.index);
            tx.put_managed_job(managed);
        }
        let siblings = tx.state.sources_in(&source.key.namespace).filter(|other| other.is_sibling_of(source));
        let earlier =
            siblings.filter(|sibling| sibling.has_rendered(&acceptance.commit)).map(|sibling| sibling.accepted);
        let departure = Some(Departure { index: earlier.min().unwrap_or(tx.index), time: tx.now, is_confirmed: false });
        for job in &acceptance.removed {
            match tx.state.managed_job(&self.key, job).filter(|managed| managed.applied.is_some()) {
                Some(owned) => tx.put_managed_job(ManagedJob { departure, obstacle: None, ..ManagedJob::clone(owned) }),
                None => tx.remove_managed_job(&self.key, job),
            }
        }
        tx.state.staged_renderings.remove(&self.key);
        source.commit.clone_from(&acceptance.commit);
        source.applied_commit.clone_from(&acceptance.commit);
        source.error.clear();
        source.warnings.clone_from(&acceptance.warnings);
        source.accepted = tx.index;
        source.fetched = source.fetched.max(self.requested);
        Ok(())
    }
}

fn outdated() -> Reply {
    Reply::conflict("the source has changed since the leader read it")
}

/// Makes the sources of the same branch look at it now. A prune, or a job that depends on one of theirs, waits for that.
fn ask_siblings(tx: &mut Tx<'_>, source: &GitSource, is_concerned: impl Fn(&GitSource) -> bool) {
    let others = tx.state.sources_in(&source.key.namespace);
    let siblings: Vec<_> = others.filter(|other| other.is_sibling_of(source) && is_concerned(other)).cloned().collect();
    for sibling in siblings {
        tx.put_source(GitSource { requested: tx.index, ..GitSource::clone(&sibling) });
    }
}

fn settle(tx: &mut Tx<'_>, source: &mut GitSource) {
    source.settled = source.requested;
    if source.sync.take().is_some_and(|request| request.is_confirmed) && source.error.is_empty() {
        for orphan in
            tx.state.managed_jobs(&source.key).filter(|managed| !managed.is_wanted()).cloned().collect::<Vec<_>>()
        {
            let departure = orphan.departure.map(|departure| Departure { is_confirmed: true, ..departure });
            tx.put_managed_job(ManagedJob { departure, ..ManagedJob::clone(&orphan) });
        }
    }
}

/// Writes a job together with its intentions and its ownership, so that it never runs without them.
fn write_job(
    tx: &mut Tx<'_>,
    source: &GitSource,
    mut managed: ManagedJob,
    cause: WriteCause,
    write: &JobWrite,
) -> Result<(), Reply> {
    let key = managed.key();
    let former = tx.state.ownership(&key).cloned();
    if let Some(owner) = former.as_ref().filter(|former| former.source != source.key) {
        return Err(Reply::conflict(format!("the job belongs to the source {}", owner.source)));
    }
    let wanted = if cause == WriteCause::Prune { Vec::new() } else { managed.rendering.intentions.clone() };
    let added = wanted.iter().filter(|intention| tx.state.intention(&intention.key()).is_none()).count();
    if added > 0 && tx.state.intentions_in(key.namespace.as_str()).count() + added > MAX_INTENTIONS {
        return Err(Reply::invalid(format!("a namespace has at most {MAX_INTENTIONS} intentions")));
    }
    let job = change_job(tx, &managed, write)?;

    managed.obstacle = None;
    if cause == WriteCause::Prune {
        managed.applied.iter_mut().for_each(|applied| applied.index = StateIndex(0));
        tx.put_managed_job(managed);
        return Ok(());
    }
    if cause == WriteCause::Heal {
        managed.heals.push(tx.now);
        managed.heals.drain(..managed.heals.len().saturating_sub(ManagedJob::MAX_HEALS));
    } else {
        managed.heals.clear();
    }
    wanted.iter().for_each(|intention| tx.put_intention(intention.clone()));
    let commit = source.applied_commit.clone();
    let is_completed = *write == JobWrite::Keep;
    managed.applied =
        Some(AppliedJob { job, intentions: wanted, commit, index: tx.index, is_reverted: false, is_completed });
    tx.put_managed_job(managed);
    withdraw_intentions(tx, former.as_ref().and_then(|former| former.applied.as_ref()));
    Ok(())
}

/// Returns the job as it is stored afterwards.
fn change_job(tx: &mut Tx<'_>, managed: &ManagedJob, write: &JobWrite) -> Result<Arc<Job>, Reply> {
    let key = managed.key();
    let reply = match write {
        JobWrite::Register(command) => {
            // Again, because the autoscaler changes a count without a new modify index.
            let mut command = RegisterJob::clone(command);
            managed.keep_own_decisions(&mut command.job, tx.state.job(&key).map(Arc::as_ref));
            command.apply(tx)
        }
        JobWrite::Retry(command) => command.apply(tx),
        JobWrite::Keep => return managed.applied.as_ref().map(|applied| Arc::clone(&applied.job)).ok_or_else(outdated),
        JobWrite::Stop(command) => command.apply(tx),
        JobWrite::RollOut(rollout) => ChangeRollout::Begin { rollout: rollout.clone(), enforce_index: None }.apply(tx),
    };
    if let Reply::Rejected(_) = reply {
        return Err(reply);
    }
    if matches!(write, JobWrite::Register(_) | JobWrite::Stop(_)) {
        ChangeRollout::Withdraw { job: key.clone() }.apply(tx);
    }
    tx.state.job(&key).cloned().ok_or_else(|| Reply::conflict("the rollout over regions has not begun in this one"))
}

/// Deletes the intentions of a former write, unless a job of any source wants them now.
fn withdraw_intentions(tx: &mut Tx<'_>, former: Option<&AppliedJob>) {
    let mut unwanted: BTreeSet<IntentionKey> =
        former.iter().flat_map(|former| &former.intentions).map(Intention::key).collect();
    if unwanted.is_empty() {
        return;
    }
    for managed in tx.state.managed_jobs.values().filter(|managed| managed.is_wanted()) {
        for intention in &managed.rendering.intentions {
            unwanted.remove(&intention.key());
        }
    }
    unwanted.iter().for_each(|key| tx.remove_intention(key));
}
