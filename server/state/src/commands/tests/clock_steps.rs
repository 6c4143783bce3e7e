//! Steps of the cluster's time.

use orch_model::acl::AclToken;
use orch_model::job::PeriodicConfig;
use orch_model::node::DrainDeadline;
use orch_model::volume::{HostVolume, VolumeState};
use orch_model::{Nanos, Node};

use super::*;

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

const fn at(seconds: i64) -> Timestamp {
    Timestamp(Nanos::from_secs(seconds).0)
}

impl Log {
    fn step_by(&self, seconds: i64) -> StepClock {
        StepClock { from: at(self.now + 1), to: at(self.now + 1 + seconds) }
    }

    fn step_clock(&mut self, seconds: i64) {
        self.apply(Command::StepClock(self.step_by(seconds)));
        self.now += seconds;
        assert_eq!(self.state.now(), at(self.now));
    }

    fn issue_token(&mut self, number: u8, ttl: i64) {
        let token = AclToken { created: at(self.now), expires: Some(at(self.now + ttl)), ..testing::acl_token(number) };
        assert_eq!(rejected(&self.apply(Command::ChangeAcl(Box::new(ChangeAcl::CreateToken(token))))), None);
    }

    fn is_valid(&self, number: u8) -> bool {
        !self.state.acl_token(&testing::acl_token(number).accessor).unwrap().has_expired(at(self.now))
    }
}

fn log() -> Log {
    Log { now: 50 * YEAR, ..Log::with_nodes(1) }
}

#[test]
fn what_was_done_in_a_wrong_year_is_not_in_the_future_afterwards() {
    let mut log = log();
    log.step_clock(YEAR);
    let periodic = Some(PeriodicConfig { specs: vec!["@hourly".into()], ..PeriodicConfig::default() });
    log.register(Job { r#type: "batch".into(), periodic, ..testing::job("report", 1) }, 1);
    let launch = |log: &mut Log, eval| {
        log.apply(Command::LaunchJob(LaunchJob {
            due: None,
            job: key("report"),
            at: at(log.now),
            force: false,
            eval_id: eval_id(eval),
        }))
    };
    launch(&mut log, 2);
    log.register(testing::job("web", 1), 3);
    log.place("web", 1, &[(1, 1)]);
    log.step_clock(-YEAR);

    let now = log.state.now();
    let times = [
        log.alloc(1).create_time,
        log.alloc(1).modify_time,
        log.eval(eval_id(3)).modify_time,
        log.row("web").job.submit_time,
    ];
    assert_eq!(times, [now; 4]);
    log.now += HOUR;
    launch(&mut log, 4);
    assert_eq!(log.state.children_of(&key("report")).count(), 2);
}

#[test]
fn a_timeout_keeps_its_remaining_time_in_both_directions() {
    let mut log = log();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    let mut node = Node::clone(log.state.node(&node_id(1)).unwrap());
    let deadline = DrainDeadline::After(Nanos::from_secs(HOUR));
    let force_at = Some(at(log.now + HOUR));
    node.drain =
        Some(orch_model::node::Drain { started_at: at(log.now), deadline, force_at, ignore_system_jobs: false });
    node.eligibility = orch_model::node::Eligibility::Ineligible;
    let node = Arc::new(node);
    log.state.usage.put_node(&node);
    log.state.nodes.insert(node.id, node);
    for (entries, step) in (1..).zip([YEAR, -YEAR, -HOUR]) {
        log.step_clock(step);
        let force_at = log.state.node(&node_id(1)).unwrap().drain.unwrap().force_at.unwrap();
        assert_eq!(force_at.since(log.state.now()), Nanos::from_secs(HOUR - entries), "{step}");
    }
}

#[test]
fn a_correction_revives_the_tokens_that_only_seemed_to_expire() {
    let mut log = log();
    log.issue_token(1, HOUR);
    log.issue_token(2, 5 * HOUR);
    log.step_clock(YEAR);
    log.issue_token(3, HOUR);
    log.issue_token(4, 5 * HOUR);
    log.now += 2 * HOUR;
    assert_eq!([1, 2, 3, 4].map(|token| log.is_valid(token)), [false, false, false, true]);
    log.step_clock(-YEAR);
    assert_eq!([1, 2, 3, 4].map(|token| log.is_valid(token)), [false, true, false, true]);
    log.now += 4 * HOUR;
    assert!(!log.is_valid(4));
}

#[test]
fn a_step_back_without_a_known_cause_revives_no_token() {
    for step in [60, YEAR] {
        let mut log = log();
        log.issue_token(1, 100);
        log.issue_token(2, HOUR);
        log.now += 110;
        log.step_clock(-step);
        assert_eq!([1, 2].map(|token| log.is_valid(token)), [false, true], "{step}");
    }
}

#[test]
fn the_leader_goes_far_back_by_itself_only_to_undo_a_recent_jump() {
    let mut log = log();
    log.register(testing::job("web", 1), 1);
    let is_credible = |log: &Log, step| log.step_by(step).is_credible(&log.state);
    assert_eq!([YEAR, -60, -HOUR].map(|step| is_credible(&log, step)), [true, true, false]);
    log.step_clock(YEAR);
    assert_eq!([-YEAR, -2 * YEAR].map(|step| is_credible(&log, step)), [true, false]);
    log.now += 48 * HOUR;
    assert!(!is_credible(&log, -YEAR));
}

#[test]
fn a_backup_from_a_wrong_year_changes_no_present_token() {
    let mut log = log();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    Arc::make_mut(&mut log.state.meta).acl_bootstrapped = Some(StateIndex(1));
    log.issue_token(1, HOUR);
    log.step_clock(YEAR);
    let saved = log.state.clone();
    log.step_clock(-YEAR);
    log.restore(&saved);
    assert!(log.is_valid(1));
}

#[test]
fn a_clock_that_is_behind_goes_on_after_what_may_have_expired_before_a_crash() {
    let log = log();
    let resumed =
        |seconds| log.state.resumed_time(log.state.now().plus(Nanos::from_secs(seconds))).since(log.state.now());
    assert_eq!([HOUR, -1, -HOUR].map(resumed), [Nanos::from_secs(HOUR), Nanos::ZERO, crate::UNSTORED_TIME]);
}

#[test]
fn a_volume_that_was_created_in_a_wrong_year_ages_from_the_correction_on() {
    let mut log = log();
    log.step_clock(YEAR);
    let volume = HostVolume { node_id: node_id(1), state: VolumeState::Pending, ..testing::host_volume(1, "data") };
    assert_eq!(rejected(&log.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume })))), None);
    log.step_clock(-YEAR);
    let stored = log.state.host_volumes().next().unwrap();
    assert_eq!([stored.create_time, stored.modify_time], [at(log.now); 2]);
}
