//! Compares the scheduler's choices with those of the brute-force oracle, for random requirements.

use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, TaskState};
use orch_model::evaluation::Evaluation;
use orch_model::ids::RaftId;
use orch_model::job::{
    Affinity, Constraint, EphemeralDisk, NetworkResource, Operator, Port, RequestedDevice, ReschedulePolicy, Spread,
    SpreadTarget,
};
use orch_model::plan::PlanResult;
use orch_model::seed::Seed;
use orch_model::testing::{job, node};
use orch_model::time::Nanos;
use orch_model::{EvalId, Job, JobKey, NodeId, Timestamp};
use orch_state::commands::{ApplyPlans, PutNodePool, RegisterJob, RegisterNode, UpdateAllocs};
use orch_state::{Command, Entry, RULES, Reply, State, apply, invariants};
use proptest::prelude::*;
use uuid::Uuid;

use crate::{Decision, Memo, Overlay, Request, oracle, schedule};

/// A cluster in memory.
struct World {
    state: State,
    ids: Seed,
    log: u64,
    now: Timestamp,
}

impl World {
    fn new(nodes: &[Machine]) -> Self {
        let mut world = Self { state: State::default(), ids: Seed::new(1), log: 0, now: Timestamp(1_000_000_000) };
        for (number, machine) in (0_u32..).zip(nodes) {
            let seed = world.ids.next_u64();
            let node_id = NodeId::from_uuid(Uuid::from_u128(u128::from(number) + 1));
            let description = Arc::new(machine.description(number));
            world.apply(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed }));
        }
        world
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.log += 1;
        let entry = Entry::new(RULES, self.now, command);
        let reply = apply(&mut self.state, self.log, &entry).reply;
        assert_eq!(invariants::check(&self.state), Vec::<String>::new());
        reply
    }

    fn register(&mut self, job: Job) -> Arc<Evaluation> {
        let eval_id = EvalId::from_uuid(self.ids.uuid());
        self.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
        Arc::clone(self.state.eval(&eval_id).unwrap())
    }

    /// Schedules an evaluation, checks each choice and commits the plan.
    fn process(&mut self, eval: &Evaluation) -> Decision {
        let overlay = Overlay::default();
        let seed = Seed::of(eval.id.as_uuid(), 0);
        let request =
            Request { state: &self.state, overlay: &overlay, eval, now: self.now, seed, memo: &mut Memo::new() };
        let decision = schedule(request);
        oracle::check(&self.state, &overlay, seed, self.now, &decision.plan).unwrap();
        let reply = self.apply(Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan.clone()] }));
        let Reply::Plans(results) = reply else { panic!("{reply:?}") };
        match &results[..] {
            [PlanResult::Committed { refused, .. }] => assert_eq!(refused, &[], "the plan fits what it was made from"),
            other => panic!("{other:?}"),
        }
        decision
    }

    /// Completes the stopping allocations, fails every `nth` of the others and reports the rest as running.
    fn report(&mut self, key: &JobKey, nth: usize) {
        let mut updates = Vec::new();
        for (number, alloc) in self.state.allocs_of_job(key).enumerate() {
            let client_status = match (alloc.desired.is_stop(), nth > 0 && number % nth.max(1) == 0) {
                (true, _) => ClientStatus::Complete,
                (false, true) => ClientStatus::Failed,
                (false, false) => ClientStatus::Running,
            };
            let task = TaskState { started_at: self.now, finished_at: self.now, ..TaskState::default() };
            if !alloc.is_client_terminal() {
                let update =
                    AllocUpdate { id: alloc.id, client_status, tasks: Arc::from([task]), health: None, services: None };
                updates.push((alloc.node_id, update));
            }
        }
        let seed = self.ids.next_u64();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates, seed }));
    }

    /// The racks of a job's live allocations, sorted.
    fn racks(&self, key: &JobKey) -> Vec<String> {
        let live = self.state.allocs_of_job(key).filter(|alloc| !alloc.is_terminal());
        let rack = |id: &NodeId| self.state.node(id).unwrap().described.meta.get("rack").cloned().unwrap_or_default();
        let mut racks: Vec<_> = live.map(|alloc| rack(&alloc.node_id)).collect();
        racks.sort();
        racks
    }
}

/// A random node.
#[derive(Debug, Clone)]
struct Machine {
    size: u32,
    rack: u8,
    datacenter: u8,
    reserves: bool,
}

impl Machine {
    fn description(&self, number: u32) -> orch_model::node::NodeDescription {
        let mut node = node(number).size(self.size * 2000, u64::from(self.size) * 2048);
        node = node.datacenter(&format!("dc{}", self.datacenter));
        if self.rack > 0 {
            node = node.meta("rack", &format!("r{}", self.rack));
        }
        let racks = usize::from(self.rack);
        node = node.devices("nvidia/gpu/T4", racks, &[("memory", "15 GiB")]);
        node = node.devices("nvidia/gpu/A2", racks % 2, &[("memory", "16 GiB")]);
        let mut described = node.description();
        described.resources.reservable_cores = if self.reserves { vec![3, 1] } else { vec![0, 1, 2, 3] };
        described.resources.dynamic_ports.last = described.resources.dynamic_ports.first + 4;
        described.reserved.cpu.0 = if self.reserves { 300 } else { 0 };
        described
    }
}

fn machine() -> impl Strategy<Value = Machine> {
    (1..4_u32, 0..4_u8, 1..4_u8, prop::bool::weighted(0.3)).prop_map(|(size, rack, datacenter, reserves)| Machine {
        size,
        rack,
        datacenter,
        reserves,
    })
}

/// Random requirements of a group.
#[derive(Debug, Clone)]
struct Requirements {
    count: i64,
    cpu: i64,
    cores: i64,
    spreads: Vec<(bool, bool, i64, Vec<i64>)>,
    affinities: Vec<(u8, i64)>,
    property: Option<(u8, u8, bool)>,
    dynamic_ports: u8,
    sticky: bool,
    second_group: bool,
    /// Number of GPUs, and whether some are preferred.
    gpus: (i64, bool),
}

impl Requirements {
    fn job(&self) -> Job {
        let mut job = job("requirements", self.count);
        for (of_job, by_rack, weight, percents) in &self.spreads {
            let (attribute, value) = if *by_rack { ("${meta.rack}", "r") } else { ("${node.datacenter}", "dc") };
            let targets = percents.iter().enumerate();
            let spread = Spread {
                attribute: attribute.into(),
                weight: *weight,
                spread_target: targets
                    .map(|(at, percent)| SpreadTarget { value: format!("{value}{}", at + 1), percent: *percent })
                    .collect(),
            };
            if *of_job { job.spreads.push(spread) } else { job.task_groups[0].spreads.push(spread) }
        }
        for (kind, weight) in &self.affinities {
            let (left, operand, right) = match kind {
                0 => ("${meta.rack}", "=", "r1"),
                1 => ("${node.unique.name}", "regexp", "[02468]$"),
                2 => ("${attr.kernel.name}", "!=", "windows"),
                _ => ("${node.datacenter}", "set_contains_any", "dc1,dc2"),
            };
            let affinity =
                Affinity { l_target: left.into(), r_target: right.into(), operand: operand.into(), weight: *weight };
            match kind {
                0 => job.affinities.push(affinity),
                1 => job.task_groups[0].tasks[0].affinities.push(affinity),
                _ => job.task_groups[0].affinities.push(affinity),
            }
        }
        if let Some((kind, allowed, of_job)) = self.property {
            let target = ["${meta.rack}", "${node.datacenter}", "${node.unique.id}"][usize::from(kind)];
            let constraint = Constraint::new(target, Operator::DistinctProperty, &allowed.to_string());
            if of_job { job.constraints.push(constraint) } else { job.task_groups[0].constraints.push(constraint) }
        }
        let group = &mut job.task_groups[0];
        let resources = group.tasks[0].resources.as_mut().unwrap();
        resources.cpu = if self.cores > 0 { 0 } else { self.cpu };
        resources.cores = self.cores;
        if self.gpus.0 > 0 {
            resources.devices = vec![gpus(self.gpus)];
        }
        group.ephemeral_disk = Some(EphemeralDisk { size_mb: 10, sticky: self.sticky, ..EphemeralDisk::default() });
        group.reschedule_policy = Some(ReschedulePolicy {
            delay: Some(Nanos::ZERO),
            delay_function: "constant".into(),
            unlimited: Some(true),
            ..ReschedulePolicy::default()
        });
        if self.dynamic_ports > 0 {
            let port = |number| Port { label: format!("p{number}"), ..Port::default() };
            let dynamic_ports = (0..self.dynamic_ports).map(port).collect();
            group.networks.push(NetworkResource { dynamic_ports, ..NetworkResource::default() });
        }
        if self.second_group {
            let mut second = job.task_groups[0].clone();
            second.name = "other".into();
            second.constraints.clear();
            job.task_groups.push(second);
        }
        job
    }
}

fn gpus((count, is_choosy): (i64, bool)) -> RequestedDevice {
    let prefers = Affinity {
        l_target: "${device.attr.memory}".into(),
        r_target: "15.5 GiB".into(),
        operand: ">".into(),
        weight: 70,
    };
    let affinities = if is_choosy { vec![prefers] } else { Vec::new() };
    RequestedDevice { name: "gpu".into(), count, affinities, ..RequestedDevice::default() }
}

fn requirements() -> impl Strategy<Value = Requirements> {
    let shares = prop_oneof![
        Just(vec![]),
        Just(vec![70, 30]),
        Just(vec![50]),
        Just(vec![100, 0]),
        Just(vec![33, 33, 34]),
        Just(vec![20, 0, 10])
    ];
    let spread = (any::<bool>(), any::<bool>(), 1..100_i64, shares);
    let affinity = (0..4_u8, prop_oneof![-100..0_i64, 1..100_i64]);
    let cores = prop_oneof![3 => Just(0_i64), 1 => 1..4_i64];
    let property = prop::option::weighted(0.4, (0..3_u8, 1..4_u8, any::<bool>()));
    let gpus = (prop_oneof![3 => Just(0_i64), 1 => 1..3_i64], any::<bool>());
    let flags = (prop::bool::weighted(0.2), prop::bool::weighted(0.3), gpus);
    let lists = (prop::collection::vec(spread, 0..3), prop::collection::vec(affinity, 0..3));
    (1..14_i64, 1..8_i64, cores, lists, property, 0..3_u8, flags).prop_map(
        |(count, cpu, cores, (spreads, affinities), property, dynamic_ports, (sticky, second_group, gpus))| {
            Requirements {
                count,
                cpu: cpu * 100,
                cores,
                spreads,
                affinities,
                property,
                dynamic_ports,
                sticky,
                second_group,
                gpus,
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn each_allocation_goes_to_the_best_node(
        machines in prop::collection::vec(machine(), 1..14),
        requirements in prop::collection::vec((requirements(), 0..4_usize), 1..4),
    ) {
        let mut world = World::new(&machines);
        let key = requirements[0].0.job().key();
        for (requirements, nth) in requirements {
            let eval = world.register(requirements.job());
            world.process(&eval);
            world.report(&key, nth);
            let due: Vec<_> = world.state.evals_of_job(&key).filter(|eval| !eval.status.is_terminal()).cloned().collect();
            for eval in due {
                world.process(&eval);
            }
        }
    }
}

fn machines(racks: &[u8]) -> Vec<Machine> {
    racks.iter().map(|rack| Machine { size: 2, rack: *rack, datacenter: 1, reserves: false }).collect()
}

#[test]
fn a_distinct_property_limits_allocations_per_value_and_explains_the_rest() {
    let mut world = World::new(&machines(&[1, 1, 2, 2, 0]));
    let mut job = job("apart", 5);
    job.constraints.push(Constraint::new("${meta.rack}", Operator::DistinctProperty, "2"));
    let eval = world.register(job.clone());
    let decision = world.process(&eval);
    assert_eq!(world.racks(&job.key()), ["r1", "r1", "r2", "r2"]);
    let outcome = decision.eval.outcome.unwrap();
    let reasons: Vec<_> = outcome.failed["web"].constraint_filtered.iter().map(|(why, n)| (why.as_str(), *n)).collect();
    assert_eq!(
        reasons,
        [
            ("distinct_property: ${meta.rack}=r1 used by 2 allocs", 2),
            ("distinct_property: ${meta.rack}=r2 used by 2 allocs", 2),
            ("missing property \"${meta.rack}\"", 1),
        ]
    );
}

#[test]
fn replacements_keep_a_property_distinct() {
    let mut world = World::new(&machines(&[1, 1, 2, 2, 3, 3]));
    let mut job = job("apart", 3);
    job.task_groups[0].constraints.push(Constraint::new("${meta.rack}", Operator::DistinctProperty, ""));
    job.task_groups[0].update = None;
    let eval = world.register(job.clone());
    world.process(&eval);
    world.report(&job.key(), 0);
    job.task_groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    let eval = world.register(job.clone());
    let decision = world.process(&eval);
    assert_eq!(decision.plan.placements.len(), 3, "each takes the place of its predecessor");
    assert_eq!(world.racks(&job.key()), ["r1", "r2", "r3"]);
}

#[test]
fn the_lowest_free_cores_are_assigned_and_count_as_cpu() {
    let mut world = World::new(&machines(&[1]));
    let mut job = job("cores", 3);
    let resources = job.task_groups[0].tasks[0].resources.as_mut().unwrap();
    (resources.cpu, resources.cores) = (0, 2);
    let eval = world.register(job);
    let decision = world.process(&eval);
    let cores: Vec<_> = decision.plan.placements.iter().map(|placement| placement.cores.to_vec()).collect();
    assert_eq!(cores, [vec![0, 1], vec![2, 3]]);
    assert!(decision.plan.placements.iter().all(|placement| placement.usage.cpu.0 == 2000));
    let outcome = decision.eval.outcome.unwrap();
    assert_eq!(outcome.failed["web"].dimension_exhausted.get("cpu"), Some(&1));
}

#[test]
fn a_node_with_a_condition_is_taken_last_and_one_with_a_full_disk_never() {
    use orch_model::node::{ConditionKind, NodeCondition};
    let mut world = World::new(&[]);
    let id = |number: u32| NodeId::from_uuid(Uuid::from_u128(number.into()));
    // Bin-packing alone would prefer the small nodes.
    for (number, size, kind) in
        [(1, 1, Some(ConditionKind::DiskFull)), (2, 1, Some(ConditionKind::WrongClock)), (3, 8, None)]
    {
        let mut description = Machine { size, rack: 0, datacenter: 1, reserves: false }.description(number);
        description.conditions.extend(kind.map(|kind| NodeCondition { kind, text: String::new() }));
        let description = Arc::new(description);
        world.apply(Command::RegisterNode(RegisterNode {
            node_id: id(number),
            description,
            server: RaftId(1),
            seed: 1,
        }));
    }
    let mut job = job("web", 3);
    job.constraints.push(Constraint { operand: "distinct_hosts".into(), ..Constraint::default() });
    let eval = world.register(job);
    let decision = world.process(&eval);
    assert!(decision.plan.placements.iter().map(|placement| placement.node_id).eq([id(3), id(2)]));
    assert_eq!(
        decision.eval.outcome.unwrap().failed["web"].dimension_exhausted.get("disk: a disk of the node is full"),
        Some(&1)
    );
}

#[test]
fn a_node_without_enough_cores_is_reported_as_exhausted() {
    let mut world = World::new(&[Machine { size: 2, rack: 1, datacenter: 1, reserves: true }]);
    let mut job = job("cores", 1);
    let resources = job.task_groups[0].tasks[0].resources.as_mut().unwrap();
    (resources.cpu, resources.cores) = (0, 3);
    let eval = world.register(job);
    let outcome = world.process(&eval).eval.outcome.unwrap();
    assert_eq!(outcome.failed["web"].dimension_exhausted.get("cores"), Some(&1));
}

#[test]
fn spread_targets_are_met_while_there_is_room() {
    let mut world = World::new(&machines(&[1, 1, 1, 1, 2, 2, 2, 2]));
    let mut job = job("spread", 10);
    let target = |value: &str, percent| SpreadTarget { value: value.into(), percent };
    let spread_target = vec![target("r1", 70), target("r2", 30)];
    job.spreads.push(Spread { attribute: "${meta.rack}".into(), weight: 50, spread_target });
    let eval = world.register(job.clone());
    let decision = world.process(&eval);
    let racks = world.racks(&job.key());
    assert_eq!(racks.iter().filter(|rack| *rack == "r1").count(), 7);
    let kept: Vec<_> = decision.plan.placements[0].scores.iter().map(|entry| entry.scorer.as_str()).collect();
    let expected = ["binpack", "job-anti-affinity", "node-reschedule-penalty", "allocation-spread", "normalized-score"];
    assert_eq!(kept, expected);
}

#[test]
fn affinities_attract_and_repel() {
    for (weight, expected) in [(100, "r2"), (-100, "r1")] {
        let mut world = World::new(&machines(&[1, 2]));
        let mut job = job("affine", 1);
        job.affinities.push(Affinity {
            l_target: "${meta.rack}".into(),
            r_target: "r2".into(),
            operand: "=".into(),
            weight,
        });
        let eval = world.register(job.clone());
        world.process(&eval);
        assert_eq!(world.racks(&job.key()), [expected]);
    }
}

#[test]
fn pruned_nodes_are_considered_if_the_best_ones_have_no_free_ports() {
    let mut all = machines(&[1; 5]);
    all.extend(machines(&[2; 5]));
    all.extend(machines(&[3; 3]));
    for (machine, size) in all.iter_mut().zip([3; 5].into_iter().chain([1; 8])) {
        machine.size = size;
    }
    let mut world = World::new(&all);
    let with_ports = |id: &str, count, ports| {
        let mut job = job(id, count);
        let port = |number: u8| Port { label: format!("p{number}"), ..Port::default() };
        let dynamic_ports = (0..ports).map(port).collect();
        job.task_groups[0].networks.push(NetworkResource { dynamic_ports, ..NetworkResource::default() });
        job
    };
    let mut filler = with_ports("filler", 5, 5);
    filler.constraints.push(Constraint::new("${meta.rack}", Operator::Equal, "r2"));
    filler.constraints.push(Constraint::new("", Operator::DistinctHosts, "true"));
    let eval = world.register(filler);
    world.process(&eval);
    let one = with_ports("one", 1, 1);
    let eval = world.register(one.clone());
    world.process(&eval);
    assert_eq!(world.racks(&one.key()), ["r3"], "the fullest have no ports, the emptiest are worse");
}

#[test]
fn constraints_affinities_and_spreads_apply_wherever_they_are_written() {
    fn constraint(rack: &str) -> Constraint {
        Constraint::new("${meta.rack}", Operator::Equal, rack)
    }
    fn affinity(rack: &str) -> Affinity {
        let r_target = format!("^{rack}$");
        Affinity { l_target: "${meta.rack}".into(), r_target, operand: "regexp".into(), weight: 100 }
    }
    fn spread(rack: &str) -> Spread {
        let spread_target = vec![SpreadTarget { value: rack.into(), percent: 100 }];
        Spread { attribute: "${meta.rack}".into(), weight: 100, spread_target }
    }
    let rules: [fn(&mut Job, &str); 8] = [
        |job, rack| job.constraints.push(constraint(rack)),
        |job, rack| job.task_groups[0].constraints.push(constraint(rack)),
        |job, rack| job.task_groups[0].tasks[0].constraints.push(constraint(rack)),
        |job, rack| job.affinities.push(affinity(rack)),
        |job, rack| job.task_groups[0].affinities.push(affinity(rack)),
        |job, rack| job.task_groups[0].tasks[0].affinities.push(affinity(rack)),
        |job, rack| job.spreads.push(spread(rack)),
        |job, rack| job.task_groups[0].spreads.push(spread(rack)),
    ];
    for (number, add) in rules.into_iter().enumerate() {
        for rack in ["r1", "r2"] {
            let mut world = World::new(&machines(&[1, 2]));
            let mut job = job("web", 1);
            add(&mut job, rack);
            let eval = world.register(job.clone());
            world.process(&eval);
            assert_eq!(world.racks(&job.key()), [rack], "rule {number}");
        }
    }
}

#[test]
fn pool_host_network_and_disk_size_restrict_the_nodes() {
    fn port(job: &mut Job, host_network: &str) {
        let port = Port { label: "http".into(), host_network: host_network.into(), ..Port::default() };
        job.task_groups[0].networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
    }
    fn disk(job: &mut Job, size_mb: i64) {
        job.task_groups[0].ephemeral_disk = Some(EphemeralDisk { size_mb, ..EphemeralDisk::default() });
    }
    let cases: [(fn(&mut Job), _); 6] = [
        (|job| job.node_pool = "gpu".into(), 0),
        (|job| job.node_pool = "all".into(), 1),
        (|job| port(job, "public"), 0),
        (|job| port(job, "default"), 1),
        (|job| disk(job, 100_000_000), 0),
        (|job| disk(job, 100), 1),
    ];
    for (number, (change, placed)) in cases.into_iter().enumerate() {
        let mut world = World::new(&machines(&[1]));
        let mut job = job("web", 1);
        world.apply(Command::PutNodePool(PutNodePool { pool: orch_model::node_pool::NodePool::named("gpu") }));
        change(&mut job);
        let eval = world.register(job);
        assert_eq!(world.process(&eval).plan.placements.len(), placed, "case {number}");
    }
}

#[test]
fn a_deployment_has_the_settings_of_the_update_block() {
    for (auto_revert, auto_promote, progress_deadline) in
        [(true, false, Nanos::from_secs(420)), (false, true, Nanos::ZERO)]
    {
        let mut world = World::new(&machines(&[1]));
        let mut job = job("web", 1);
        job.task_groups[0].update = Some(orch_model::job::UpdateStrategy {
            max_parallel: Some(1),
            canary: Some(1),
            auto_revert: Some(auto_revert),
            auto_promote: Some(auto_promote),
            progress_deadline: Some(progress_deadline),
            ..Default::default()
        });
        let eval = world.register(job);
        let group = &world.process(&eval).plan.deployment.unwrap().groups["web"];
        assert_eq!((group.auto_revert, group.auto_promote), (auto_revert, auto_promote));
        assert_eq!(group.progress_deadline, progress_deadline);
    }
}
