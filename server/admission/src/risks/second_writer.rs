//! Two allocations that can write to one host volume at the same time, although the `volume` block has no `access_mode`.
//!
//! CSI volumes always have an `access_mode`. An update without canaries starts no second writer, because a successor
//! waits for a predecessor that writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::Job;
use orch_model::admission::{FieldPath, Step};
use orch_model::job::{Constraint, Dependency, JobType, Operator, TaskGroup, UpdateStrategy, VolumeRequest};

use super::writers::{Writer, Writers};
use super::{Risk, Survey};

pub(super) const TITLE: &str = "A volume can get a second writer";

/// One way in which a group's volume gets a second writer.
struct Cause {
    /// Its part of the risk's identity.
    code: &'static str,
    /// The writers, as the subject of a sentence.
    writers: String,
    extent: i64,
    /// The advice for a program that allows only one writer.
    alternative: &'static str,
}

const TAKE_TURNS: &str = "write `access_mode = \"single-node-single-writer\"`, with which the second writer waits";
const OWN_VOLUMES: &str = "give each instance its own volume with `per_alloc = true`";

pub(super) fn find(survey: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    let mut unstated = Writer::all_of(job).filter(|writer| writer.request.access_mode.is_empty()).peekable();
    if unstated.peek().is_none() {
        return;
    }
    // A submission that brings a job back comes second, whoever was stored first.
    let is_away = |stored: &&Arc<Job>| survey.submitted.is_some() && super::end_of(survey.state, stored).is_some();
    let stored = survey.state.job(&job.key()).filter(|stored| !is_away(stored));
    let own_writers = Writers::of_job(job);
    let mut order = GroupOrder { job, awaited: BTreeMap::new() };
    for writer in unstated {
        let mut causes = Vec::new();
        if !has_own_nodes(job.constraints.iter().chain(&writer.group.constraints)) {
            causes.extend([instances(writer), scaling(writer), canaries(writer)].into_iter().flatten());
        }
        causes.extend(children(job));
        if writer.instances() > 0 {
            // The writer that comes second has to ask. Once it has, the first needs no change.
            let is_first = stored.is_some_and(|stored| has_writer(stored, writer));
            let is_unasked = |other: &Writer<'_>| !is_first || other.request.access_mode.is_empty();
            causes.extend(other_group(writer, &own_writers, &mut order, &is_unasked));
            causes.extend(other_job(writer, survey.writers(), &|other| is_unasked(other) && has_met(survey, *other)));
        }
        risks.extend(causes.into_iter().map(|cause| risk(writer, &cause)));
    }
}

/// Whether `other` has written to its volume while the surveyed version ran.
fn has_met(survey: &Survey<'_>, other: Writer<'_>) -> bool {
    let Some(end) = survey.as_of.get() else { return true };
    let key = other.job.key();
    match survey.state.job_versions(&key).filter(|version| version.job_modify_index < end).last() {
        Some(then) => !then.stop && has_writer(then, other),
        // The version of that time is no longer kept, unless the job is newer.
        None => other.job.create_index < end,
    }
}

/// A forced launch ignores `prohibit_overlap`, on which the job's admission has relied.
pub(super) fn of_forced_launch(job: &Job) -> Option<Risk> {
    let writer = Writer::all_of(job).find(|writer| writer.request.access_mode.is_empty())?;
    let writers = "this launch and the one that runs".to_owned();
    let cause = Cause { code: "launches", writers, extent: 1, alternative: "wait for its end, or stop it" };
    job.periodic.as_ref()?.prohibit_overlap.then(|| risk(writer, &cause))
}

/// Whether `stored` has the group of `writer`, and that writes to the same volume.
fn has_writer(stored: &Job, writer: Writer<'_>) -> bool {
    stored.group(&writer.group.name).is_some_and(|group| {
        let is_same = |old: &VolumeRequest| old.source == writer.request.source;
        let has_volume = group.volumes.get(writer.label).is_some_and(is_same);
        has_volume && group.writes_to_host_volume(writer.label) && super::writers::instances(group) > 0
    })
}

fn risk(writer: Writer<'_>, &Cause { code, ref writers, extent, alternative }: &Cause) -> Risk {
    let source = &writer.request.source;
    let message = format!(
        "{writers} can write to {source:?} at the same time, which destroys a database: if that is meant, write \
         `access_mode = \"single-node-writer\"` in this block; otherwise {alternative}"
    );
    let path = FieldPath(vec![Step::block("group", &writer.group.name), Step::block("volume", writer.label)]);
    Risk { extent, ..Risk::new(TITLE, path, format!("{code} {source}"), message) }
}

/// Whether these constraints allow at most one allocation on a node.
fn has_own_nodes<'a>(mut constraints: impl Iterator<Item = &'a Constraint>) -> bool {
    constraints.any(|rule| {
        let value = rule.r_target.as_str();
        let is_off = ["false", "0", "f"].iter().any(|off| value.eq_ignore_ascii_case(off));
        (rule.operator() == Some(Operator::DistinctHosts) && !is_off)
            || (rule.operator() == Some(Operator::DistinctProperty) && ["", "1"].contains(&value))
    })
}

/// Whether two instances of the group can be on one node, and ask for the same volume there.
fn instances_share(writer: Writer<'_>) -> bool {
    !writer.request.per_alloc && !matches!(writer.job.kind(), Some(JobType::System | JobType::Sysbatch))
}

fn instances(writer: Writer<'_>) -> Option<Cause> {
    let extent = writer.instances();
    if extent < 2 || !instances_share(writer) {
        return None;
    }
    let origin = if extent > writer.group.count { " (`max` in `scaling`)" } else { "" };
    Some(Cause { code: "instances", writers: format!("{extent} instances{origin}"), extent, alternative: OWN_VOLUMES })
}

/// The bound of a policy without checks, which a user or another program scales up to.
fn scaling(writer: Writer<'_>) -> Option<Cause> {
    let scaling = writer.group.scaling.as_ref()?;
    let extent = scaling.max?;
    if extent < 2 || scaling.has_checks() || !instances_share(writer) {
        return None;
    }
    let writers = format!("{extent} instances (`max` in `scaling`)");
    Some(Cause { code: "scaling", writers, extent, alternative: OWN_VOLUMES })
}

fn canaries(writer: Writer<'_>) -> Option<Cause> {
    let extent = writer.group.update.as_ref().map_or(0, UpdateStrategy::canary);
    if extent == 0 || writer.job.kind() != Some(JobType::Service) {
        return None;
    }
    let writers = "a canary and the instance that it replaces".to_owned();
    Some(Cause { code: "canaries", writers, extent, alternative: "write `canary = 0` in `update`" })
}

/// Each child is a job of its own, so neither `per_alloc` nor `distinct_hosts` keeps two of them apart.
fn children(job: &Job) -> Option<Cause> {
    if job.is_parameterized() {
        let writers = "dispatched jobs".to_owned();
        return Some(Cause { code: "dispatches", writers, extent: 1, alternative: TAKE_TURNS });
    }
    if job.periodic.as_ref()?.prohibit_overlap {
        return None;
    }
    let alternative = "write `prohibit_overlap = true` in `periodic`";
    Some(Cause { code: "launches", writers: "launches that overlap".to_owned(), extent: 1, alternative })
}

fn other_group<'j>(
    writer: Writer<'j>,
    own_writers: &'j Writers<'j>,
    order: &mut GroupOrder<'j>,
    counts: &dyn Fn(&Writer<'_>) -> bool,
) -> Option<Cause> {
    if has_own_nodes(writer.job.constraints.iter()) {
        return None;
    }
    let mut others = own_writers.beside(writer).filter(|other| other.group.name != writer.group.name && counts(other));
    let rival = others.find(|other| !other.is_exclusive() && !order.runs_in_turn(writer.group, other.group))?;
    let writers = format!("this group and group {:?}", rival.group.name);
    Some(Cause { code: "group", writers, extent: 1, alternative: TAKE_TURNS })
}

fn other_job(writer: Writer<'_>, writers: &Writers<'_>, counts: &dyn Fn(&Writer<'_>) -> bool) -> Option<Cause> {
    let job = writer.job;
    // Nothing keeps two jobs apart on a configured volume.
    let is_configured = writers.is_configured(writer.request);
    let is_rival = |other: &Writer<'_>| {
        let is_neighbour = other.job.namespace == job.namespace;
        if is_neighbour && (other.job.submitted_id() == job.submitted_id() || are_steps(job, other.job)) {
            return false;
        }
        (is_configured || !other.is_exclusive()) && counts(other)
    };
    let rival = writers.beside(writer).find(is_rival)?.job;
    let writers = if rival.namespace == job.namespace {
        format!("this job and job {:?}", rival.id.as_str())
    } else {
        "this job and a job of another namespace".to_owned()
    };
    Some(Cause { code: "job", writers, extent: 1, alternative: "stop the other job first, or use another volume" })
}

/// Whether one of two batch jobs waits for the end of the other.
fn are_steps(one: &Job, other: &Job) -> bool {
    let awaits = |later: &Job, earlier: &Job| {
        let is_on_end = |dependency: &Dependency| {
            dependency.job == earlier.id.as_str() && dependency.group.is_empty() && dependency.condition().needs_end()
        };
        later.depends_on.iter().any(is_on_end)
    };
    let runs_once = |job: &Job| job.is_batch() && !job.is_template();
    runs_once(one) && runs_once(other) && (awaits(one, other) || awaits(other, one))
}

/// The order that dependencies give to the groups of a job.
struct GroupOrder<'j> {
    job: &'j Job,
    /// For each group that was asked about, the groups that have ended when it starts.
    awaited: BTreeMap<&'j str, BTreeSet<&'j str>>,
}

impl<'j> GroupOrder<'j> {
    /// Whether one starts only after the other has ended. Not so in a service, whose old version runs beside a migration.
    fn runs_in_turn(&mut self, one: &'j TaskGroup, other: &'j TaskGroup) -> bool {
        self.job.is_batch() && (self.awaits(one, other) || self.awaits(other, one))
    }

    fn awaits(&mut self, later: &'j TaskGroup, earlier: &TaskGroup) -> bool {
        let job = self.job;
        self.awaited.entry(&later.name).or_insert_with(|| ended_before(job, later)).contains(earlier.name.as_str())
    }
}

fn ended_before<'j>(job: &'j Job, group: &'j TaskGroup) -> BTreeSet<&'j str> {
    let groups: BTreeMap<_, _> = job.task_groups.iter().map(|group| (group.name.as_str(), group)).collect();
    let mut ended = BTreeSet::new();
    let mut open = vec![group];
    while let Some(later) = open.pop() {
        for dependency in job.dependencies_of(later) {
            let name = dependency.group.as_str();
            if dependency.job.is_empty() && dependency.condition().needs_end() && ended.insert(name) {
                open.extend(groups.get(name));
            }
        }
    }
    ended
}
