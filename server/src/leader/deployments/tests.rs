use super::*;
use orch_model::StateIndex;
use orch_model::deployment::GroupRollout;
use uuid::Uuid;

const START: Timestamp = Timestamp(1_000_000_000_000);

/// A watcher and its two clocks, which advance together.
struct World {
    watcher: DeploymentWatcher,
    now: Now,
}

impl World {
    fn new() -> Self {
        Self { watcher: DeploymentWatcher::default(), now: Now { at: Instant::now(), time: START } }
    }

    fn pass(&mut self, millis: i64) -> Vec<DeploymentAction> {
        self.now.at += Nanos::from_millis(millis).to_std();
        self.now.time = self.now.time.plus(Nanos::from_millis(millis));
        self.watcher.step(self.now, DeploymentEvent::Tick)
    }

    fn update(&mut self, summary: DeploymentSummary) -> Vec<DeploymentAction> {
        self.watcher.step(self.now, DeploymentEvent::Changed(summary))
    }

    fn end_proposal(&mut self, done: bool) -> Vec<DeploymentAction> {
        self.watcher.step(self.now, DeploymentEvent::ProposalEnded { id: id(), is_committed: done })
    }
}

fn id() -> DeploymentId {
    DeploymentId::from_uuid(Uuid::from_u128(1))
}

fn secs(secs: i64) -> Timestamp {
    START.plus(Nanos::from_secs(secs))
}

/// A running deployment with a progress deadline of one minute.
fn running() -> DeploymentSummary {
    DeploymentSummary {
        id: id(),
        job: JobKey::new(&"default".into(), &"web".into()),
        status: DeploymentStatus::Running,
        healthy: 0,
        progress_by: Some(secs(60)),
        completion_timeout: Some(Nanos::from_secs(60)),
        is_promotable: false,
        unhealthy: Vec::new(),
    }
}

fn unhealthy(remedy: Remedy) -> UnhealthyAlloc {
    UnhealthyAlloc { id: AllocId::from_uuid(Uuid::from_u128(7)), remedy }
}

fn evaluate() -> Vec<DeploymentAction> {
    vec![DeploymentAction::Evaluate { id: id(), job: running().job }]
}

fn fail(failure: DeploymentFailure) -> Vec<DeploymentAction> {
    vec![DeploymentAction::Fail { id: id(), failure }]
}

#[test]
fn a_deployment_without_progress_fails_at_its_deadline() {
    let mut world = World::new();
    assert_eq!(world.update(running()), []);
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + Duration::from_secs(60)));
    assert_eq!(world.pass(59_999), []);
    assert_eq!(world.pass(1), fail(DeploymentFailure::ProgressDeadline));
    assert_eq!(world.pass(59_999), [], "the action is returned once while the proposal is in flight");
    assert_eq!(world.pass(1), fail(DeploymentFailure::ProgressDeadline), "a lost proposal is repeated");
}

#[test]
fn a_deadline_passes_even_if_the_replicated_clock_stands_still() {
    let mut world = World::new();
    world.update(running());
    let replicated = world.now.time;
    world.pass(59_000);
    world.now.time = replicated;
    assert_eq!(world.update(DeploymentSummary { unhealthy: vec![unhealthy(Remedy::Wait)], ..running() }), []);
    assert_eq!(world.pass(1_000), fail(DeploymentFailure::ProgressDeadline));
}

#[test]
fn a_healthy_allocation_extends_the_deadline_and_triggers_an_evaluation() {
    let mut world = World::new();
    world.update(running());
    world.pass(50_000);
    let moved = DeploymentSummary { healthy: 1, progress_by: Some(secs(110)), ..running() };
    assert_eq!(world.update(moved), evaluate(), "immediately");
    world.end_proposal(true);
    assert_eq!(world.pass(59_999), []);
    assert_eq!(world.pass(1), fail(DeploymentFailure::ProgressDeadline));
}

#[test]
fn allocations_that_become_healthy_together_share_an_evaluation() {
    let mut world = World::new();
    assert_eq!(world.update(DeploymentSummary { healthy: 1, ..running() }), evaluate());
    world.end_proposal(true);
    for healthy in 2..20 {
        assert_eq!(world.update(DeploymentSummary { healthy, ..running() }), []);
    }
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + EVAL_INTERVAL));
    assert_eq!(world.pass(250), evaluate());
    world.end_proposal(true);
    assert_eq!(world.pass(10_000), [], "all healthy allocations were evaluated");
}

#[test]
fn a_failed_evaluation_proposal_is_repeated() {
    let mut world = World::new();
    assert_eq!(world.update(DeploymentSummary { healthy: 1, ..running() }), evaluate());
    assert_eq!(world.end_proposal(false), []);
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + RETRY_DELAY));
    assert_eq!(world.pass(1_000), evaluate());
}

#[test]
fn a_new_leader_evaluates_deployments_with_healthy_allocations() {
    let mut world = World::new();
    assert_eq!(world.update(DeploymentSummary { healthy: 3, ..running() }), evaluate());
}

#[test]
fn an_unhealthy_allocation_that_cannot_be_replaced_fails_the_deployment() {
    let mut world = World::new();
    let summary = DeploymentSummary { healthy: 1, unhealthy: vec![unhealthy(Remedy::None)], ..running() };
    assert_eq!(world.update(summary), fail(DeploymentFailure::UnhealthyAllocs));
}

#[test]
fn a_failed_proposal_to_fail_a_deployment_is_repeated() {
    let mut world = World::new();
    let summary = DeploymentSummary { unhealthy: vec![unhealthy(Remedy::None)], ..running() };
    assert_eq!(world.update(summary), fail(DeploymentFailure::UnhealthyAllocs));
    assert_eq!(world.end_proposal(false), []);
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + RETRY_DELAY));
    assert_eq!(world.pass(1_000), fail(DeploymentFailure::UnhealthyAllocs));
}

#[test]
fn an_unhealthy_allocation_is_replaced_after_the_delay_of_its_policy() {
    let mut world = World::new();
    let summary = DeploymentSummary { unhealthy: vec![unhealthy(Remedy::Replace(secs(5)))], ..running() };
    assert_eq!(world.update(summary), []);
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + Duration::from_secs(5)));
    assert_eq!(
        world.pass(5_000),
        [DeploymentAction::Reschedule { id: id(), allocs: vec![unhealthy(Remedy::Wait).id] }]
    );
    world.update(DeploymentSummary { unhealthy: vec![unhealthy(Remedy::Wait)], ..running() });
    world.end_proposal(true);
    assert_eq!(world.pass(5_000), []);
}

#[test]
fn an_action_without_effect_is_repeated_after_a_pause() {
    let mut world = World::new();
    let summary = DeploymentSummary { unhealthy: vec![unhealthy(Remedy::Replace(START))], ..running() };
    assert_eq!(world.update(summary.clone()).len(), 1);
    assert_eq!(world.update(summary.clone()), []);
    assert_eq!(world.end_proposal(true), []);
    assert_eq!(world.update(summary), []);
    assert_eq!(world.pass(250).len(), 1);
}

#[test]
fn a_paused_deployment_has_no_deadline_until_it_is_resumed() {
    let mut world = World::new();
    world.update(running());
    let paused = DeploymentSummary { status: DeploymentStatus::Paused, healthy: 1, ..running() };
    assert_eq!(world.update(DeploymentSummary { unhealthy: vec![unhealthy(Remedy::None)], ..paused }), []);
    assert_eq!(world.watcher.wakes_at(), None);
    assert_eq!(world.pass(3_600_000), []);
    let by = world.now.time.plus(Nanos::from_secs(60));
    assert_eq!(world.update(DeploymentSummary { progress_by: Some(by), ..running() }), []);
    assert_eq!(world.pass(59_999), []);
    assert_eq!(world.pass(1), fail(DeploymentFailure::ProgressDeadline));
}

#[test]
fn a_healthy_deployment_that_does_not_complete_is_evaluated_again_and_then_fails() {
    let mut world = World::new();
    let full = DeploymentSummary { healthy: 3, progress_by: None, ..running() };
    assert_eq!(world.update(full), evaluate());
    world.end_proposal(true);
    assert_eq!(world.pass(29_999), []);
    assert_eq!(world.pass(1), evaluate());
    world.end_proposal(true);
    assert_eq!(world.pass(30_000), fail(DeploymentFailure::ProgressDeadline));
}

#[test]
fn a_deployment_waits_for_the_promotion_of_its_canaries() {
    let mut world = World::new();
    let full = DeploymentSummary { healthy: 1, progress_by: None, completion_timeout: None, ..running() };
    assert_eq!(world.update(full), evaluate());
    world.end_proposal(true);
    assert_eq!(world.pass(24 * 3_600_000), []);
}

#[test]
fn healthy_canaries_are_promoted_if_every_group_allows_it() {
    let group = |healthy, auto_promote| GroupRollout {
        desired_canaries: 1,
        desired_total: 3,
        healthy,
        auto_promote,
        ..GroupRollout::default()
    };
    let plain = GroupRollout { desired_total: 3, ..GroupRollout::default() };
    for (second, is_promotable) in
        [(group(1, true), true), (group(0, true), false), (group(1, false), false), (plain, true)]
    {
        let groups = [("a", group(1, true)), ("b", second)];
        let summary = DeploymentSummary::new(&deployment(&groups), Vec::new(), &BTreeSet::new());
        assert_eq!(summary.is_promotable, is_promotable, "{groups:?}");
    }
    let mut world = World::new();
    let canaries = DeploymentSummary { is_promotable: true, progress_by: None, completion_timeout: None, ..running() };
    assert_eq!(world.update(canaries), [DeploymentAction::Promote { id: id() }]);
}

#[test]
fn each_of_several_deployments_fails_at_its_own_deadline() {
    let mut world = World::new();
    let nth = |n| DeploymentId::from_uuid(Uuid::from_u128(n));
    let fails = |n| [DeploymentAction::Fail { id: nth(n), failure: DeploymentFailure::ProgressDeadline }];
    // The last update moves the deadline of the first.
    for (n, deadline) in [(1, 10), (2, 30), (3, 20), (1, 40)] {
        world.update(DeploymentSummary { id: nth(n), progress_by: Some(secs(deadline)), ..running() });
    }
    assert_eq!(world.watcher.wakes_at(), Some(world.now.at + Duration::from_secs(20)));
    assert_eq!(world.pass(20_000), fails(3));
    assert_eq!(world.pass(10_000), fails(2));
    assert_eq!(world.watcher.counts(), (3, 2));
    world.watcher.step(world.now, DeploymentEvent::Deleted(nth(3)));
    assert_eq!(world.watcher.counts(), (2, 1));
    assert_eq!(world.pass(10_000), fails(1));
}

#[test]
fn ended_and_deleted_deployments_are_no_longer_watched() {
    let mut world = World::new();
    for end in [
        DeploymentEvent::Deleted(id()),
        DeploymentEvent::Changed(DeploymentSummary { status: DeploymentStatus::Successful, ..running() }),
    ] {
        world.update(running());
        assert_eq!(world.watcher.counts(), (1, 0));
        assert_eq!(world.watcher.step(world.now, end), []);
        assert_eq!(world.watcher.counts(), (0, 0));
    }
    assert_eq!(world.pass(600_000), []);
}

fn deployment(groups: &[(&str, GroupRollout)]) -> Deployment {
    let groups = groups.iter().map(|(name, group)| ((*name).to_owned(), group.clone())).collect();
    let job = orch_model::JobVersionKey::default();
    let mut deployment = Deployment::new(id(), job, StateIndex(1), 50, groups);
    deployment.create_time = START;
    deployment.modify_time = secs(2);
    deployment
}

#[test]
fn every_running_deployment_has_a_deadline() {
    let group = GroupRollout { desired_total: 2, progress_deadline: Nanos::from_secs(60), ..GroupRollout::default() };
    let placed = GroupRollout { require_progress_by: secs(70), ..group.clone() };
    let whole = GroupRollout { healthy: 2, require_progress_by: secs(1), ..group.clone() };
    let without = GroupRollout { progress_deadline: Nanos::ZERO, require_progress_by: secs(3), ..group.clone() };
    let by = |groups: &[(&str, GroupRollout)]| {
        DeploymentSummary::new(&deployment(groups), Vec::new(), &BTreeSet::new()).progress_by
    };
    assert_eq!(by(&[("a", placed.clone())]), Some(secs(70)));
    assert_eq!(by(&[("a", group.clone())]), Some(secs(62)), "the group has no allocation yet");
    assert_eq!(by(&[("a", group), ("b", placed.clone())]), Some(secs(62)), "the earliest deadline counts");
    assert_eq!(by(&[("a", without.clone())]), Some(secs(3).plus(DEFAULT_PROGRESS_DEADLINE)));
    assert_eq!(
        by(&[("a", whole.clone()), ("b", without)]),
        Some(secs(3).plus(DEFAULT_PROGRESS_DEADLINE)),
        "completed groups do not count"
    );
    assert_eq!(by(&[("a", whole.clone())]), None);
    assert_eq!(
        DeploymentSummary::new(&deployment(&[("a", whole.clone())]), Vec::new(), &BTreeSet::new()).completion_timeout,
        Some(Nanos::from_secs(60))
    );
    let waits = BTreeSet::from(["b".to_owned()]);
    let summary = |groups: &[(&str, GroupRollout)]| DeploymentSummary::new(&deployment(groups), Vec::new(), &waits);
    let waiting = summary(&[("a", whole), ("b", placed.clone())]);
    assert_eq!((waiting.progress_by, waiting.completion_timeout), (None, None), "it waits for room or a user");
    assert_eq!(
        summary(&[("a", placed.clone()), ("b", placed)]).progress_by,
        Some(secs(70)),
        "the other group does not"
    );
}

#[test]
fn a_deployment_has_no_deadline_until_an_allocation_has_found_room() {
    let state = orch_state::State::default();
    let group = GroupRollout::new(&orch_model::job::UpdateStrategy::default(), 2, 0);
    let progress_by =
        |lacks_room| observe(&state, &Deployment { lacks_room, ..deployment(&[("a", group.clone())]) }).progress_by;
    assert_eq!([true, false].map(|lacks_room| progress_by(lacks_room).is_some()), [false, true]);
}
