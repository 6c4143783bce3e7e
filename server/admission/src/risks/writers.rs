//! An index of the groups that write to host volumes, and which two of them can meet in one directory.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::job::{Constraint, JobStatus, Operator, TaskGroup, VolumeRequest};
use orch_model::node_pool::NodePool;
use orch_model::volume::AccessMode;
use orch_model::{Job, JobKey, Namespace};
use orch_state::{JobRow, State};

/// The most writers with which one is compared. Those that may share its node come first, and one rival is enough.
const MAX_CANDIDATES: usize = 256;

/// An attribute of nodes, and the value that a constraint demands.
type Pin<'a> = (&'a str, &'a str);

/// A group's request for a host volume that it may write to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Writer<'a> {
    pub(super) job: &'a Job,
    pub(super) group: &'a TaskGroup,
    /// The label of its `volume` block.
    pub(super) label: &'a str,
    pub(super) request: &'a VolumeRequest,
}

impl<'a> Writer<'a> {
    pub(super) fn all_of(job: &'a Job) -> impl Iterator<Item = Self> {
        let of_group = move |group: &'a TaskGroup| {
            group.volumes.iter().map(move |(label, request)| Self { job, group, label, request })
        };
        job.task_groups.iter().flat_map(of_group).filter(|writer| writer.group.writes_to_host_volume(writer.label))
    }

    /// Whether its allocations and other writers wait for each other.
    pub(super) fn is_exclusive(&self) -> bool {
        self.request.access_mode == AccessMode::SingleNodeSingleWriter.as_str()
    }

    pub(super) fn instances(&self) -> i64 {
        instances(self.group)
    }

    /// Whether the two ask for a volume of the same name. Their sources have the same [`family`].
    fn has_volume_of(&self, other: &Writer<'_>) -> bool {
        let is_among = |source: &str, numbered: &Writer<'_>| {
            let number = source.strip_prefix(&numbered.request.source).and_then(|rest| rest.strip_prefix('['));
            let number = number.and_then(|rest| rest.strip_suffix(']')?.parse::<i64>().ok());
            number.is_some_and(|number| number < numbered.instances())
        };
        match (self.request.per_alloc, other.request.per_alloc) {
            (true, false) => is_among(&other.request.source, self),
            (false, true) => is_among(&self.request.source, other),
            (true, true) | (false, false) => self.request.source == other.request.source,
        }
    }

    /// What the constraints with `=` demand of its nodes.
    fn pins(&self) -> impl Iterator<Item = Pin<'a>> + use<'a> {
        let (job, group) = (self.job, self.group);
        let of_tasks = group.tasks.iter().flat_map(|task| &task.constraints);
        let is_pin = |rule: &&Constraint| {
            rule.operator() == Some(Operator::Equal) && rule.l_target.starts_with("${") && !rule.r_target.contains("${")
        };
        let rules = job.constraints.iter().chain(&group.constraints).chain(of_tasks);
        rules.filter(is_pin).map(|rule| (rule.l_target.as_str(), rule.r_target.as_str()))
    }

    /// The pin that leaves the fewest nodes, as far as its name tells; empty if it has none.
    fn narrowest_pin(&self) -> Pin<'a> {
        let is_unique = |(attribute, _): &Pin<'_>| attribute.contains("unique.");
        self.pins().find(is_unique).or_else(|| self.pins().next()).unwrap_or_default()
    }

    /// Whether one node, of today or one that joins, can suit both. Each node has its own volume of a name.
    fn may_share_node_with(&self, other: &Writer<'_>) -> bool {
        let pools = [self.job.node_pool.as_str(), other.job.node_pool.as_str()];
        if pools[0] != pools[1] && !pools.contains(&NodePool::ALL) {
            return false;
        }
        let may_match = |own: &String| {
            other.job.datacenters.iter().any(|theirs| own == theirs || own.contains('*') || theirs.contains('*'))
        };
        let is_contradicted = |own: Pin<'_>| other.pins().any(|theirs| own.0 == theirs.0 && own.1 != theirs.1);
        self.job.datacenters.iter().any(may_match) && !self.pins().any(is_contradicted)
    }
}

/// A volume's name without the number of an instance: `data` for `data[2]`.
fn family(source: &str) -> &str {
    source.split_once('[').map_or(source, |(family, _)| family)
}

/// The most instances that a group has without a request that admission sees.
pub(super) fn instances(group: &TaskGroup) -> i64 {
    match &group.scaling {
        Some(scaling) if scaling.has_checks() => group.count.max(scaling.max.unwrap_or_default()),
        Some(_) | None => group.count,
    }
}

/// Whether it is a batch job whose work is done.
pub(super) fn has_ended(row: &JobRow) -> bool {
    row.job.is_batch() && !row.job.is_template() && row.status == JobStatus::Dead
}

/// Whether a stored job has allocations, or gets them without a request. Until it is stopped, a parent stands for its children.
fn is_active(state: &State, row: &JobRow) -> bool {
    let job = &row.job;
    let has_parent = || {
        let parent = JobKey::new(&job.namespace, &job.parent_id.as_str().into());
        state.job(&parent).is_some_and(|parent| !parent.stop)
    };
    !job.stop && !has_ended(row) && (job.parent_id.is_empty() || !has_parent())
}

/// Writers by their volume, and then by their narrowest pin, so that a fleet with a job for each node needs no
/// comparison of all pairs.
#[derive(Debug, Default)]
pub(super) struct Writers<'a> {
    /// The families of the volumes in agents' configurations, which all namespaces share.
    configured: BTreeSet<&'a str>,
    /// By family, and by namespace unless the volume is configured.
    by_volume: BTreeMap<&'a str, BTreeMap<&'a str, BTreeMap<Pin<'a>, Vec<Writer<'a>>>>>,
}

impl<'a> Writers<'a> {
    /// The writers of all active jobs; with a `submitted` job, only of the volumes that it writes to.
    pub(super) fn of_cluster(state: &'a State, submitted: Option<&Job>) -> Self {
        let volumes = state.nodes().flat_map(|node| &node.described.host_volumes);
        let configured = volumes.filter(|(_, volume)| volume.id.is_none()).map(|(name, _)| family(name)).collect();
        let mut index = Self { configured, ..Self::default() };
        let wanted: Option<BTreeSet<_>> =
            submitted.map(|job| Writer::all_of(job).map(|writer| family(&writer.request.source)).collect());
        for writer in state.jobs().filter(|row| is_active(state, row)).flat_map(|row| Writer::all_of(&row.job)) {
            if wanted.as_ref().is_none_or(|wanted| wanted.contains(family(&writer.request.source))) {
                index.insert(writer);
            }
        }
        index
    }

    pub(super) fn of_job(job: &'a Job) -> Self {
        let mut index = Self::default();
        Writer::all_of(job).for_each(|writer| index.insert(writer));
        index
    }

    fn insert(&mut self, writer: Writer<'a>) {
        if writer.instances() == 0 {
            return;
        }
        let scope = self.scope(writer.request, &writer.job.namespace);
        let by_pin = self.by_volume.entry(family(&writer.request.source)).or_default().entry(scope).or_default();
        by_pin.entry(writer.narrowest_pin()).or_default().push(writer);
    }

    pub(super) fn is_configured(&self, request: &VolumeRequest) -> bool {
        self.configured.contains(family(&request.source))
    }

    fn scope<'n>(&self, request: &VolumeRequest, namespace: &'n Namespace) -> &'n str {
        if self.is_configured(request) { "" } else { namespace.as_str() }
    }

    /// The writers that can get the same directory as `writer`. It may be among them itself.
    pub(super) fn beside<'w>(&'w self, writer: Writer<'w>) -> impl Iterator<Item = Writer<'w>> {
        let scope = self.scope(writer.request, &writer.job.namespace);
        let by_pin: Option<&BTreeMap<Pin<'w>, Vec<Writer<'w>>>> =
            self.by_volume.get(family(&writer.request.source)).and_then(|scopes| scopes.get(scope));
        let pin = writer.narrowest_pin();
        let candidates = by_pin.into_iter().flat_map(move |by_pin| {
            // Other values of the same attribute are on other nodes.
            let is_on_other_attribute = move |(other, _): &(&Pin<'w>, &Vec<Writer<'w>>)| other.0 != pin.0;
            let before = by_pin.iter().take_while(is_on_other_attribute);
            let has_attribute = by_pin.range((pin.0, "")..).next().is_some_and(|(other, _)| other.0 == pin.0);
            let after = has_attribute.then(|| by_pin.iter().rev().take_while(is_on_other_attribute));
            by_pin.get_key_value(&pin).into_iter().chain(before).chain(after.into_iter().flatten())
        });
        let candidates = candidates.flat_map(|(_, writers)| writers).copied().take(MAX_CANDIDATES);
        candidates.filter(move |other| writer.has_volume_of(other) && writer.may_share_node_with(other))
    }
}
