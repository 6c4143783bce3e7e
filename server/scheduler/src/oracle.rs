//! Checks the scheduler's choices by brute force: for each placement, all nodes are scored from scratch, without usage
//! view, heaps, cache or running totals.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{AllocDevice, AllocPort, ClientStatus};
use orch_model::csi::CsiAsk;
use orch_model::job::{PortAsk, TaskGroup};
use orch_model::node::{DeviceModel, NodeAddress};
use orch_model::plan::{Placement, Plan};
use orch_model::quota::QuotaUsage;
use orch_model::seed::Seed;
use orch_model::units::Usage;
use orch_model::volume::VolumeAsk;
use orch_model::{AllocId, Allocation, Job, Node, NodeId, Timestamp};
use orch_state::State;

use crate::feasible::{DeviceChoice, DistinctScope, GroupRules, SpreadRule, Target, affinity_of};
use crate::overlay::Overlay;
use crate::place::NewInstance;
use crate::points::{Points, Total};
use crate::rank::{Scores, fit};

/// A current or planned allocation that holds resources of a node.
#[derive(Debug, Clone)]
struct ResourceHolder {
    id: AllocId,
    usage: Usage,
    ports: Vec<AllocPort>,
    cores: Vec<u16>,
    devices: Arc<[AllocDevice]>,
    volumes: Vec<VolumeAsk>,
}

/// A placement to check.
#[derive(Debug, Clone, Copy)]
struct PlacementQuery<'q> {
    rules: &'q GroupRules,
    group: &'q str,
    plan: &'q Plan,
    previous: Option<&'q Arc<Allocation>>,
    volumes: &'q [VolumeAsk],
    csi: &'q [CsiAsk],
    /// The only node allowed, for jobs that run on every node.
    pinned_to: Option<NodeId>,
    /// The node that is chosen whenever it has room.
    home: Option<NodeId>,
}

/// The cluster while the placements of a plan are applied one after the other.
#[derive(Debug)]
struct Cluster<'a> {
    state: &'a State,
    seed: Seed,
    holders: BTreeMap<NodeId, Vec<ResourceHolder>>,
    /// Allocations of the job that will run, with their group and node.
    live: BTreeMap<AllocId, (String, NodeId)>,
    /// The nodes on which only this job fails.
    avoided: Vec<NodeId>,
    suspects: Vec<NodeId>,
    /// The nodes that the scheduler may pass over, although they have room.
    spared: Vec<NodeId>,
}

/// The name that a group of the version `old` has in `job`.
fn present_name<'a>(job: &'a Job, old: &Job, name: &'a str) -> &'a str {
    crate::renaming::group_after(job, old, name).map_or(name, |(_, group)| &group.name)
}

/// Checks that each placement of `plan` went to the best node, given the `seed` of the scheduler's request. The error
/// names the first that did not.
pub fn check(state: &State, overlay: &Overlay, seed: Seed, now: Timestamp, plan: &Plan) -> Result<(), String> {
    let Some(job) = state.job(&plan.job.job) else { return Ok(()) };
    let mut cluster = Cluster::new(state, overlay, seed, job, plan);
    let has_failed = state.job_row(&job.key()).is_some_and(|row| row.summary.values().any(|sum| sum.failed > 0));
    for avoidance in state.avoidances(job) {
        if now < avoidance.until || (has_failed && now < avoidance.retries_until) {
            cluster.avoided.push(avoidance.node);
        }
    }
    let claimed = claimed_nodes(state, job, now);
    for placement in &plan.placements {
        cluster.spared = claimed.iter().copied().filter(|node| *node != placement.node_id).collect();
        let current = job;
        let job = state.placed_version(job, placement).ok_or("there is no such version")?;
        let group = job.task_groups.get(usize::from(placement.group)).ok_or("there is no such group")?;
        let group_name = present_name(current, job, &group.name);
        let rules = GroupRules::compile(job, group).map_err(|error| error.to_string())?;
        let previous = placement.previous.and_then(|id| state.alloc(&id));
        let volumes = state.volume_asks(&job.key(), group, placement.index);
        let pinned_to = job.runs_on_every_node().then_some(placement.node_id);
        let csi: Vec<_> = group.csi_volumes(&job.namespace, placement.index).collect();
        let stop = plan.stops.iter().find(|stop| Some(stop.alloc_id) == placement.previous);
        let instance = NewInstance {
            job: current,
            group: current.group(group_name).unwrap_or(group),
            index: placement.index,
            previous: previous.map(|previous| &**previous),
            stop_previous: stop.map(|stop| stop.reason),
            is_sticky: rules.is_sticky,
        };
        let query = PlacementQuery {
            rules: &rules,
            group: group_name,
            plan,
            previous,
            volumes: &volumes,
            csi: &csi,
            pinned_to,
            home: instance.home(state),
        };
        let name = format!("{}[{}]", group.name, placement.index);
        if claimed.contains(&placement.node_id) {
            cluster.holders.values_mut().for_each(|all| all.retain(|holder| !placement.preempts.contains(&holder.id)));
        } else if !placement.preempts.is_empty() {
            cluster.check_victims(&query, &placement.preempts).map_err(|error| format!("{name}: {error}"))?;
        }
        let query =
            PlacementQuery { pinned_to: pinned_to.or(placement.preempts.first().map(|_| placement.node_id)), ..query };
        let best = cluster.best(&query);
        if best.map(|(_, node)| node) != Some(placement.node_id) {
            return Err(format!("{name} went to {}, the best node is {best:?}", placement.node_id));
        }
        let cores = state.node(&placement.node_id).map(|node| cluster.free_cores(&query, node)).unwrap_or_default();
        if !cores.starts_with(&placement.cores) || placement.cores.len() != rules.ask.cores as usize {
            return Err(format!("{name} got the cores {:?} of {cores:?}", placement.cores));
        }
        let devices = state.node(&placement.node_id).and_then(|node| cluster.devices(&query, node));
        if devices.as_ref().is_none_or(|(devices, _)| *devices != placement.devices) {
            return Err(format!("{name} got the devices {:?}, not {devices:?}", placement.devices));
        }
        cluster.commit(group_name, plan, placement, volumes);
    }
    if !claimed.is_empty() && state.quota_of(&job.namespace).is_some() {
        return Ok(());
    }
    cluster.spared = claimed;
    cluster.check_rest(job, plan)
}

/// The nodes on which another job may have a claim to free room. The tests of the queue check those claims.
fn claimed_nodes(state: &State, job: &Job, now: Timestamp) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for alloc in state.allocs().filter(|alloc| alloc.job_key() != job.key()) {
        let may_return = job.is_batch() && state.shrunk_jobs().any(|row| row.job.key() == alloc.job_key());
        if may_return || alloc.keeps_room_until().is_some_and(|until| until > now) {
            nodes.push(alloc.node_id);
        }
    }
    nodes
}

impl<'a> Cluster<'a> {
    fn new(state: &'a State, overlay: &Overlay, seed: Seed, job: &Job, plan: &Plan) -> Self {
        let mut cluster = Self {
            state,
            seed,
            holders: BTreeMap::new(),
            live: BTreeMap::new(),
            avoided: Vec::new(),
            suspects: state.suspect_nodes(job),
            spared: Vec::new(),
        };
        for alloc in state.allocs().filter(|alloc| alloc.holds_resources()) {
            let holder = ResourceHolder {
                id: alloc.id,
                usage: alloc.usage,
                ports: alloc.ports.to_vec(),
                cores: alloc.cores.to_vec(),
                devices: Arc::clone(&alloc.devices),
                volumes: alloc.host_volumes().collect(),
            };
            cluster.holders.entry(alloc.node_id).or_default().push(holder);
        }
        for item in overlay.pending(state) {
            let port = |(address, value): &(std::net::IpAddr, u16)| AllocPort {
                ask: 0,
                value: *value,
                address: *address,
                ignore_collision: false,
            };
            let ports = item.ports.iter().map(port).collect();
            let holder = ResourceHolder {
                id: AllocId::default(),
                usage: item.added_usage(state),
                ports,
                cores: item.cores.to_vec(),
                devices: Arc::clone(&item.devices),
                volumes: Vec::new(),
            };
            cluster.holders.entry(item.node).or_default().push(holder);
        }
        let replaced = |id: &AllocId| plan.placements.iter().any(|placement| placement.previous == Some(*id));
        let stopped = |alloc: &Allocation| plan.stops.iter().any(|stop| stop.alloc_id == alloc.id);
        for alloc in state.allocs_of_job(&job.key()) {
            let stays = !alloc.is_terminal() && (!stopped(alloc) || replaced(&alloc.id));
            let is_lost = plan.stops.iter().any(|stop| stop.alloc_id == alloc.id && stop.client_status.is_some());
            if stays && !is_lost && alloc.job.create_index == job.create_index {
                cluster
                    .live
                    .insert(alloc.id, (present_name(job, &alloc.job, alloc.group_name()).to_owned(), alloc.node_id));
            }
        }
        cluster
    }

    /// Checks that all of `victims` had to be evicted, and removes them.
    fn check_victims(&mut self, query: &PlacementQuery<'_>, victims: &[AllocId]) -> Result<(), String> {
        let is_evicted = |holder: &ResourceHolder| victims.contains(&holder.id);
        let evicted: Vec<_> =
            self.holders.values_mut().flat_map(|holders| holders.extract_if(.., |holder| is_evicted(holder))).collect();
        for victim in evicted {
            let node = self.state.alloc(&victim.id).map(|alloc| alloc.node_id).ok_or("a victim does not exist")?;
            let id = victim.id;
            self.holders.entry(node).or_default().push(victim);
            let only = PlacementQuery { pinned_to: Some(node), ..*query };
            if self.best(&only).is_some() {
                return Err(format!("{id} was evicted, but there was room beside it"));
            }
            self.holders.entry(node).or_default().retain(|holder| holder.id != id);
        }
        Ok(())
    }

    /// The best node, with its score.
    fn best(&self, query: &PlacementQuery<'_>) -> Option<(f64, NodeId)> {
        let scored: Vec<(Total, u64, NodeId)> = self
            .state
            .nodes()
            .filter(|node| query.pinned_to.is_none_or(|bound| bound == node.id))
            .filter(|node| node.is_ready() && query.rules.accepts(node))
            .filter_map(|node| Some((self.score(query, node)?, self.seed.rank(node.id.as_uuid()), node.id)))
            .collect();
        let sticks = |id: &NodeId| query.home == Some(*id);
        let stuck = scored.iter().find(|(.., node)| sticks(node));
        let (total, _, node) = stuck.or_else(|| scored.iter().max())?;
        Some((total.to_f64(), *node))
    }

    /// The predecessor, if the plan stops it.
    fn leaving(&self, query: &PlacementQuery<'_>) -> Option<AllocId> {
        let old = query.previous?;
        query.plan.stops.iter().any(|stop| stop.alloc_id == old.id).then_some(old.id)
    }

    /// The allocation on `node` whose resources the placement takes over.
    fn handing_over(&self, query: &PlacementQuery<'_>, node: &Node) -> Option<AllocId> {
        let previous = query.previous?;
        // An older allocation that runs in place of an ended one has the resources.
        let old = self.state.stand_in_for(previous).map_or(previous, |stand_in| stand_in);
        if old.node_id != node.id || !old.holds_resources() {
            return None;
        }
        (old.desired.is_stop() || self.leaving(query).is_some()).then_some(old.id)
    }

    /// The number of live allocations on each value of `target`, in the groups that `counts` accepts.
    fn usage_by_value(
        &self,
        query: &PlacementQuery<'_>,
        target: &Target,
        counts: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, u32> {
        let leaving = self.leaving(query);
        let mut used = BTreeMap::new();
        for node in self.state.nodes() {
            let Some(value) = target.of(node) else { continue };
            let here =
                self.live.iter().filter(|(id, (group, at))| *at == node.id && Some(**id) != leaving && counts(group));
            *used.entry(value.into_owned()).or_default() += u32::try_from(here.count()).unwrap_or(u32::MAX);
        }
        used
    }

    /// Whether a distinct property excludes a node.
    fn is_at_limit(&self, query: &PlacementQuery<'_>, node: &Node) -> bool {
        query.rules.properties.iter().any(|rule| {
            let Some(value) = rule.target.of(node) else { return true };
            let used = self.usage_by_value(query, &rule.target, |group| match rule.among {
                DistinctScope::Job => true,
                DistinctScope::Group => group == query.group,
            });
            used.get(&*value).is_some_and(|used| *used >= rule.allowed)
        })
    }

    /// The sum of a node's spread boosts.
    fn spread(&self, query: &PlacementQuery<'_>, node: &Node) -> Option<Points> {
        let rules = &query.rules.spreads;
        let of_rule = |rule: &SpreadRule| {
            let used = self.usage_by_value(query, &rule.target, |group| group == query.group);
            let Some(value) = rule.target.of(node) else { return Points::MINUS_ONE };
            let (values, used): (Vec<String>, Vec<u32>) = used.into_iter().unzip();
            let at = values.iter().position(|known| *known == *value);
            at.and_then(|at| rule.boosts(&values, &used).get(at).copied()).unwrap_or(Points::MINUS_ONE)
        };
        let sum = rules.iter().map(of_rule).fold(Points::ZERO, Points::plus);
        (!rules.is_empty()).then_some(sum)
    }

    /// The cores of a node that the placement could get, ascending.
    fn free_cores(&self, query: &PlacementQuery<'_>, node: &Node) -> Vec<u16> {
        let handing_over = self.handing_over(query, node);
        let holders = self.holders.get(&node.id).map_or(&[][..], Vec::as_slice);
        let others = || holders.iter().filter(|holder| Some(holder.id) != handing_over);
        let mut free = node.described.resources.reservable_cores.clone();
        free.retain(|core| !others().any(|holder| holder.cores.contains(core)));
        free.sort_unstable();
        free
    }

    /// The devices of a node that the placement should get, with their affinity score; `None` if there are not enough.
    fn devices(&self, query: &PlacementQuery<'_>, node: &Node) -> Option<(Arc<[AllocDevice]>, Option<Points>)> {
        let handing_over = self.handing_over(query, node);
        let holders = self.holders.get(&node.id).map_or(&[][..], Vec::as_slice);
        let others = || holders.iter().filter(|holder| Some(holder.id) != handing_over);
        let held = || others().flat_map(|holder| &*holder.devices);
        let is_free = |model: &DeviceModel, id: &str| !held().any(|device| device.model == *model && device.id == id);
        let rules = &query.rules.devices;
        let groups = &node.described.resources.devices;
        let choice = DeviceChoice::find(rules, groups, is_free)?;
        Some((choice.devices(rules, groups, is_free), choice.affinity))
    }

    /// The final score of a node; `None` if it has no room.
    fn score(&self, query: &PlacementQuery<'_>, node: &Node) -> Option<Total> {
        let PlacementQuery { rules, group, plan: _, previous, volumes, csi, pinned_to: _, home: _ } = *query;
        let leaving = self.leaving(query);
        let others = || self.live.iter().filter(|(id, (_, at))| *at == node.id && Some(**id) != leaving);
        let collisions = others().filter(|(_, (other, _))| other == group).count();
        match rules.distinct {
            Some(DistinctScope::Job) if others().count() > 0 => return None,
            Some(DistinctScope::Group) if collisions > 0 => return None,
            Some(DistinctScope::Job | DistinctScope::Group) | None => {}
        }
        if node.described.has_full_disk() || self.avoided.contains(&node.id) || self.spared.contains(&node.id) {
            return None;
        }
        if self.is_at_limit(query, node) || self.free_cores(query, node).len() < rules.ask.cores as usize {
            return None;
        }
        let (_, devices) = self.devices(query, node)?;
        let handing_over = self.handing_over(query, node);
        let holders = self.holders.get(&node.id).map_or(&[][..], Vec::as_slice);
        let (theirs, taken_over): (Vec<_>, Vec<_>) = holders.iter().partition(|holder| Some(holder.id) != handing_over);
        let has_csi = self.state.fits_csi_volumes(node, csi, previous.map(|previous| previous.id));
        if !has_csi || !volumes.iter().all(|ask| self.has_volume(node, ask, &theirs)) {
            return None;
        }
        let resources = &node.described.resources;
        let mut asked = rules.ask.usage;
        asked.cpu.0 += rules.ask.cores * (resources.cpu.0 / resources.total_cores.max(1));
        let used = theirs.iter().fold(asked, |sum, holder| sum.saturating_add(holder.usage));
        let allocs = holders.len() + usize::from(taken_over.is_empty());
        let max = node.described.max_allocs as usize;
        if !used.fits_in(node.capacity()) || (max > 0 && allocs > max) || !ports_fit(rules, node, &theirs, &taken_over)
        {
            return None;
        }
        let is_penalised = previous.is_some_and(|previous| failed_on(previous, node.id))
            || node.described.conditions.iter().any(|condition| condition.kind.affects_placement())
            || self.suspects.contains(&node.id);
        let pool = self.state.job(&query.plan.job.job).map_or("", |job| &job.node_pool);
        let fit = fit(self.state.algorithm_of(pool), used, node.capacity());
        let collisions = u32::try_from(collisions).unwrap_or(u32::MAX);
        let affinity = (!rules.affinities.is_empty()).then(|| affinity_of(rules.affinities.iter(), node));
        let spread = self.spread(query, node);
        Some(Scores { affinity, devices, spread, ..Scores::new(fit, collisions, rules.count, is_penalised) }.total())
    }

    /// Whether a node has a host volume that allows the requested access, also beside the allocations in `theirs`.
    fn has_volume(&self, node: &Node, ask: &VolumeAsk, theirs: &[&ResourceHolder]) -> bool {
        let configured = node.described.configured_volume(&ask.source);
        if let Some(configured) = configured {
            return ask.read_only >= configured.read_only && ask.accepts_configured(node.id);
        }
        let mut dynamic = self.state.host_volumes_of_node(&node.id);
        let is_there = dynamic.any(|volume| volume.name == ask.source && volume.allows(ask));
        let mut writers = theirs.iter().flat_map(|holder| &holder.volumes).filter(|other| other.source == ask.source);
        let in_the_way = |other: &VolumeAsk| !other.read_only && (ask.is_single_writer() || other.is_single_writer());
        is_there && (ask.read_only || !writers.any(in_the_way))
    }

    fn commit(&mut self, group: &str, plan: &Plan, placement: &Placement, volumes: Vec<VolumeAsk>) {
        let holders = self.holders.entry(placement.node_id).or_default();
        if let Some(previous) = placement.previous {
            let stand_in = self.state.alloc(&previous).and_then(|ended| self.state.stand_in_for(ended));
            holders.retain(|holder| stand_in.is_none_or(|stand_in| holder.id != stand_in.id));
            let ends = plan.stops.iter().any(|stop| stop.alloc_id == previous)
                || self.state.alloc(&previous).is_some_and(|old| old.desired.is_stop());
            if ends {
                self.live.remove(&previous);
                holders.retain(|holder| holder.id != previous);
            }
        }
        holders.push(ResourceHolder {
            id: placement.alloc_id,
            usage: placement.usage,
            ports: placement.ports.to_vec(),
            cores: placement.cores.to_vec(),
            devices: Arc::clone(&placement.devices),
            volumes,
        });
        self.live.insert(placement.alloc_id, (group.to_owned(), placement.node_id));
    }

    /// Whether the quota of the job's namespace permits no further allocation of `group`.
    fn exceeds_quota(&self, job: &Job, group: &TaskGroup, plan: &Plan) -> bool {
        let Some(quota) = self.state.quota_of(&job.namespace) else { return false };
        let mut used = self.state.quota_usage(&quota.name);
        let stopped = plan.stops.iter().filter_map(|stop| self.state.alloc(&stop.alloc_id));
        for old in stopped.filter(|old| !old.is_terminal()) {
            used.subtract(&QuotaUsage::of(&old.job.task_groups[usize::from(old.group)]));
        }
        for placed in plan.placements.iter().filter(|placed| placed.has_current_version()) {
            used.add(&QuotaUsage::of(&job.task_groups[usize::from(placed.group)]));
        }
        !quota.exceeded_by(&used, &QuotaUsage::of(group)).is_empty()
    }

    /// Checks that there is no room for the queued allocations.
    fn check_rest(&self, job: &Job, plan: &Plan) -> Result<(), String> {
        let outcome = plan.when_whole.first().and_then(|eval| eval.outcome.as_ref());
        for (name, queued) in outcome.iter().flat_map(|outcome| &outcome.queued) {
            let Some(group) = job.group(name).filter(|_| *queued > 0 && !job.all_at_once) else { continue };
            let rules = GroupRules::compile(job, group).map_err(|error| error.to_string())?;
            // The queued instances are unknown here: each has volumes of its own, or may run an older version.
            if self.exceeds_quota(job, group, plan) {
                continue;
            }
            if rules.has_own_volumes || group.update.as_ref().is_some_and(|update| update.canary() > 0) {
                continue;
            }
            // The state does not have the CSI volumes that this plan takes.
            if group.has_csi_volumes() && !plan.placements.is_empty() {
                continue;
            }
            let volumes = self.state.volume_asks(&job.key(), group, 0);
            let csi: Vec<_> = group.csi_volumes(&job.namespace, 0).collect();
            let has_instance = |node: &Node| self.live.values().any(|(group, at)| group == name && *at == node.id);
            let room = self.state.nodes().find(|node| {
                let query = PlacementQuery {
                    rules: &rules,
                    group: name,
                    plan,
                    previous: None,
                    volumes: &volumes,
                    csi: &csi,
                    pinned_to: None,
                    home: None,
                };
                let may_take = node.is_ready() && !(job.runs_on_every_node() && has_instance(node));
                may_take && rules.accepts(node) && self.score(&query, node).is_some()
            });
            if let Some(node) = room.filter(|_| rules.distinct.is_none() && rules.properties.is_empty()) {
                return Err(format!("{queued} of {name} are queued, but node {} has room", node.id));
            }
        }
        Ok(())
    }
}

/// Whether an allocation failed on a node, now or in its recent reschedule history.
fn failed_on(previous: &Allocation, node: NodeId) -> bool {
    let remembered = previous.reschedules.iter().rev().take(5).any(|event| event.node == node);
    previous.client_status == ClientStatus::Failed && (previous.node_id == node || remembered)
}

fn ports_fit(rules: &GroupRules, node: &Node, theirs: &[&ResourceHolder], taken_over: &[&ResourceHolder]) -> bool {
    let addresses = || node.described.resources.networks.iter().flat_map(|network| &network.addresses);
    let is_free = |address: &NodeAddress, value: u16| {
        let held_by = |holders: &[&ResourceHolder]| {
            let mut ports = holders.iter().flat_map(|holder| &holder.ports);
            ports.any(|port| port.value == value && port.address.to_string() == address.address)
        };
        let reserved = node.described.reserved.ports.contains(value) || address.reserved_ports.contains(value);
        !held_by(theirs) && (!reserved || held_by(taken_over))
    };
    let range = node.described.resources.dynamic_ports;
    rules.ask.ports.iter().all(|ask| {
        let mut there = addresses().filter(|address| address.alias == ask.host_network);
        let Some(value) = ask.value else {
            let alike = |other: &&PortAsk| other.value.is_none() && other.host_network == ask.host_network;
            let needed = rules.ask.ports.iter().filter(alike).count();
            let free = |address| (range.first..=range.last).filter(|value| is_free(address, *value)).count();
            return there.next().is_some_and(|address| free(address) >= needed);
        };
        ask.ignore_collision || there.any(|address| is_free(address, value))
    })
}
