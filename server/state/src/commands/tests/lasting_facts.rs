//! What has happened since a backup, and outlasts its restore.

use orch_model::acl::AclPolicy;
use orch_model::ids::ClusterId;
use orch_model::job::{JobStatus, ParameterizedJobConfig, PeriodicConfig, VolumeRequest};
use orch_model::keyring::{RootKeyState, Sealed};
use orch_model::node::{DrainDeadline, Eligibility};
use orch_model::region::RegionDescription;
use orch_model::variable::VariableLock;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Nanos, RootKeyId};

use super::restore::backup;
use super::*;

const SECOND: i64 = 1_000_000_000;

impl Log {
    /// A cluster with node 1 and root key 1.
    pub(super) fn of_cluster(number: u128, version: u16) -> Self {
        let mut log = Self::default();
        let cluster_id = ClusterId::from_uuid(Uuid::from_u128(number));
        log.apply_under(version, Command::FormCluster(FormCluster { cluster_id, version }));
        log.register_node(1);
        log.activate_key(number, None);
        log
    }

    pub(super) fn restore(&mut self, saved: &State) {
        let part = backup(saved, u128::from(self.index), 1).remove(0);
        assert_eq!(self.apply_under(self.state.rules(), part).reply, Reply::Done);
    }

    /// Restores as a cluster does that still has a server of rules 10: it replaces the state.
    pub(super) fn restore_under_rules_10(&mut self, saved: &State) {
        let mut saved = saved.clone();
        for state in [&mut self.state, &mut saved] {
            Arc::make_mut(&mut state.meta).version = 10;
            state.instances = Default::default();
        }
        self.restore(&saved);
    }

    fn activate_key(&mut self, number: u128, former: Option<u128>) {
        let key = testing::root_key(key_id(number), RootKeyState::Active);
        let former = FormerKey { id: former.map(key_id), rekey: false };
        self.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former }));
    }

    fn change_access(&mut self, change: ChangeAcl) -> Option<RejectionKind> {
        rejected(&self.apply(Command::ChangeAcl(Box::new(change))))
    }

    fn token_names(&self) -> Vec<&str> {
        self.state.acl_tokens().map(|token| token.name.as_str()).collect()
    }

    fn change_lock(&mut self, change: VariableChange) -> Option<RejectionKind> {
        let command = ChangeVariable { namespace: "default".into(), path: "leader".into(), change };
        rejected(&self.apply(Command::ChangeVariable(Box::new(command))))
    }

    fn launch_report(&mut self, seconds: i64) {
        let eval_id = eval_id(seconds.unsigned_abs().into());
        let launch =
            LaunchJob { job: key("report"), at: Timestamp(seconds * SECOND), due: None, force: false, eval_id };
        self.apply(Command::LaunchJob(launch));
    }
}

fn key_id(number: u128) -> RootKeyId {
    RootKeyId::from_uuid(Uuid::from_u128(number))
}

fn with_periodic_job() -> Log {
    let periodic = PeriodicConfig { specs: vec!["@hourly".into()], ..PeriodicConfig::default() };
    let mut log = Log::of_cluster(1, RULES);
    log.register(Job { r#type: "batch".into(), periodic: Some(periodic), ..testing::job("report", 1) }, 1);
    log
}

fn acquire(holder: u128) -> VariableChange {
    let ttl = Nanos::from_secs(60);
    let delay = Nanos::ZERO;
    let lock = VariableLock { id: Uuid::from_u128(holder), ttl, delay, renewed: Timestamp::NONE };
    VariableChange::Lock { lock, items: Sealed { key_id: key_id(1), bytes: [0].into() }, replace: false }
}

#[test]
fn a_launch_is_not_due_again_even_if_its_job_was_purged() {
    let mut log = with_periodic_job();
    let saved = log.state.clone();
    log.now = 3600;
    log.launch_report(3600);
    log.restore(&saved);
    assert_eq!(log.row("report").last_launch, Timestamp(3600 * SECOND));
    log.apply(deregister("report", true, 2));
    log.restore(&saved);
    assert_eq!(log.row("report").last_launch, log.state.now());

    log.apply(deregister("report", true, 3));
    log.register(Job::clone(saved.job(&key("report")).unwrap()), 4);
    log.restore_under_rules_10(&saved);
    assert_eq!(log.row("report").last_launch, log.state.now(), "a new job of its name has not launched yet");
}

#[test]
fn a_launch_that_was_waiting_in_the_backup_and_has_run_since_does_not_run_again() {
    for is_collected in [false, true] {
        let mut log = with_periodic_job();
        log.launch_report(100);
        let saved = log.state.clone();
        log.complete(eval_id(100));
        if is_collected {
            log.apply(Command::Reap(Reap { jobs: vec![key("report/periodic-100")], ..Reap::default() }));
        }
        log.restore_under_rules_10(&saved);
        assert!(log.row("report/periodic-100").job.stop);
        // Its evaluation is pending again.
        log.restore_under_rules_10(&saved);
        assert!(log.row("report/periodic-100").job.stop, "nor at a second restore");
        let mut new_cluster = Log::of_cluster(2, RULES);
        new_cluster.restore(&saved);
        assert!(!new_cluster.row("report/periodic-100").job.stop);
    }
}

#[test]
fn the_idempotency_token_of_a_dispatch_that_has_run_is_remembered() {
    let mut log = Log::of_cluster(1, RULES);
    let parameterized_job = Some(ParameterizedJobConfig::default());
    log.register(Job { r#type: "batch".into(), parameterized_job, ..testing::job("bill", 1) }, 1);
    let saved = log.state.clone();
    let dispatch = |number: u128| {
        Command::DispatchJob(Box::new(DispatchJob {
            job: key("bill"),
            child_id: format!("bill/dispatch-{number}").as_str().into(),
            payload: String::new(),
            meta: Default::default(),
            idempotency_token: "march".into(),
            priority: None,
            eval_id: eval_id(number),
        }))
    };
    log.apply(dispatch(2));
    log.complete(eval_id(2));
    log.restore(&saved);
    let Reply::Dispatched { job_id, eval_id, .. } = log.apply(dispatch(3)).reply else { panic!("it was rejected") };
    assert_eq!((job_id.as_str(), eval_id), ("bill/dispatch-2", None));
}

#[test]
fn the_backup_of_a_joined_region_is_refused() {
    let east = Log::of_cluster(2, RULES).state;
    let mut west = Log::of_cluster(1, RULES);
    let cluster_id = east.meta().cluster_id.unwrap().to_string();
    let description = RegionDescription { name: "east".into(), cluster_id, ..RegionDescription::default() };
    west.apply(Command::ChangeRegion(Box::new(ChangeRegion::Join { description, token: None })));
    assert_eq!(rejected(&west.apply(backup(&east, 5, 1).remove(0))), Some(RejectionKind::Invalid));
    assert!(west.state.meta().restored.is_none());
}

#[test]
fn a_batch_allocation_that_has_completed_stays_complete() {
    let mut log = Log::of_cluster(1, RULES);
    log.register(Job { r#type: "batch".into(), ..testing::job("import", 1) }, 1);
    let unplaced = log.state.clone();
    log.place("import", 1, &[(1, 1)]);
    log.complete(eval_id(1));
    let saved = log.state.clone();
    log.report(1, ClientStatus::Complete);
    log.restore(&saved);
    assert_eq!((log.alloc(1).client_status, log.row("import").status), (ClientStatus::Complete, JobStatus::Dead));
    log.restore(&unplaced);
    assert_eq!(log.alloc(1).client_status, ClientStatus::Complete);
}

#[test]
fn a_lock_keeps_its_present_holder() {
    let mut log = Log::of_cluster(1, RULES);
    let without_variable = log.state.clone();
    log.change_lock(acquire(1));
    let with_first_holder = log.state.clone();
    log.change_lock(VariableChange::Unlock { lock: Uuid::from_u128(1) });
    log.restore(&with_first_holder);
    assert_eq!(log.change_lock(acquire(2)), None, "the first holder has given it up");
    for saved in [with_first_holder, without_variable] {
        log.restore(&saved);
        assert_eq!(log.change_lock(acquire(3)), Some(RejectionKind::Conflict));
        assert_eq!(log.change_lock(VariableChange::Renew { lock: Uuid::from_u128(2) }), None);
    }
}

#[test]
fn a_deleted_token_stays_deleted_and_a_deleted_policy_returns() {
    let mut log = Log::of_cluster(1, RULES);
    let policy = |name: &str| ChangeAcl::PutPolicy(AclPolicy { name: name.into(), ..AclPolicy::default() });
    log.change_access(ChangeAcl::Bootstrap { token: testing::acl_token(1), reset: None });
    log.change_access(policy("old"));
    let saved = log.state.clone();
    log.change_access(ChangeAcl::CreateToken(testing::acl_token(2)));
    log.change_access(ChangeAcl::DeleteTokens { accessors: vec![testing::acl_token(1).accessor] });
    log.change_access(ChangeAcl::DeletePolicy { name: "old".into() });
    log.change_access(policy("new"));
    log.restore(&saved);
    assert_eq!(log.token_names(), ["token 2"]);
    assert_eq!(log.state.acl_policies().map(|policy| policy.name.as_str()).collect::<Vec<_>>(), ["new", "old"]);

    let mut new_cluster = Log::of_cluster(2, RULES);
    new_cluster.change_access(ChangeAcl::Bootstrap { token: testing::acl_token(3), reset: None });
    new_cluster.restore(&saved);
    assert_eq!(new_cluster.token_names(), ["token 1"]);
}

#[test]
fn a_backup_without_tokens_does_not_open_the_bootstrap_again() {
    for cluster in [1, 2] {
        let saved = Log::of_cluster(1, RULES).state;
        let mut log = Log::of_cluster(cluster, RULES);
        log.change_access(ChangeAcl::Bootstrap { token: testing::acl_token(1), reset: None });
        log.restore(&saved);
        assert_eq!(log.token_names(), ["token 1"]);
        let second = ChangeAcl::Bootstrap { token: testing::acl_token(2), reset: None };
        assert_eq!(log.change_access(second), Some(RejectionKind::Invalid));
    }
}

#[test]
fn a_replaced_root_key_does_not_become_active_again_unless_older_servers_would_differ() {
    use RootKeyState::{Active, Inactive, Rekeying};
    for (rules, expected) in [(RULES, [Rekeying, Active]), (9, [Active, Inactive])] {
        let mut log = Log::of_cluster(1, rules);
        let saved = log.state.clone();
        log.activate_key(2, Some(1));
        log.restore(&saved);
        assert_eq!(log.state.root_keys().map(|key| key.state).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn host_volumes_stay_as_they_are_with_their_nodes() {
    let mut log = Log::of_cluster(1, RULES);
    let create = |log: &mut Log, number, node| {
        for state in [VolumeState::Pending, VolumeState::Ready] {
            let volume = HostVolume { node_id: node_id(node), state, ..testing::host_volume(number, "data") };
            assert_eq!(log.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume }))).reply, Reply::Done);
        }
    };
    create(&mut log, 1, 1);
    let saved = log.state.clone();
    log.register_node(2);
    create(&mut log, 2, 2);
    log.restore(&saved);
    let nodes: Vec<_> = log.state.host_volumes().map(|volume| volume.node_id).collect();
    assert_eq!(nodes, [node_id(1), node_id(2)]);
    assert!(log.state.node(&node_id(2)).is_some());
}

#[test]
fn the_user_of_a_volume_that_has_left_its_node_does_not_return_there() {
    let mut log = Log::of_cluster(1, RULES);
    let volume = HostVolume { node_id: node_id(1), ..testing::host_volume(1, "data") };
    let mut description = testing::node(1).description();
    description.host_volumes.entry("data".into()).or_default().id = Some(volume.id);
    log.apply(register_node(1, description));
    for state in [VolumeState::Pending, VolumeState::Ready] {
        log.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume: HostVolume { state, ..volume.clone() } })));
    }
    let mut job = testing::job("db", 1);
    let request = VolumeRequest { r#type: "host".into(), source: "data".into(), ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("data".into(), request);
    log.register(job, 1);
    log.place("db", 1, &[(1, 1)]);
    log.complete(eval_id(1));
    let saved = log.state.clone();
    log.report(1, ClientStatus::Complete);
    for step in [DeleteStep::Begin { force: false }, DeleteStep::Finish] {
        log.apply(Command::DeleteHostVolume(DeleteHostVolume { id: volume.id, step }));
    }
    log.restore_under_rules_10(&saved);
    assert!(log.alloc(1).desired.is_stop());
    assert!(log.row("db").live_evals > 0);
}

#[test]
fn a_new_cluster_keeps_the_facts_of_the_newer_backup_in_either_order() {
    let mut lost = Log::of_cluster(1, RULES);
    lost.change_access(ChangeAcl::Bootstrap { token: testing::acl_token(1), reset: None });
    let older = lost.state.clone();
    lost.change_access(ChangeAcl::CreateToken(testing::acl_token(2)));
    lost.change_access(ChangeAcl::DeleteTokens { accessors: vec![testing::acl_token(1).accessor] });
    for backups in [[&older, &lost.state], [&lost.state, &older]] {
        let mut log = Log::of_cluster(2, RULES);
        backups.into_iter().for_each(|saved| log.restore(saved));
        assert_eq!(log.token_names(), ["token 2"]);
    }
}

#[test]
fn a_cancelled_drain_stays_cancelled_and_gets_its_time_again_in_a_new_cluster() {
    let set = |drain| {
        Command::SetDrain(SetDrain { node_id: node_id(1), drain, mark_eligible: true, meta: Default::default() })
    };
    let minute = Nanos::from_secs(60);
    let mut log = Log::of_cluster(1, RULES);
    log.apply(set(Some(DrainRequest { deadline: DrainDeadline::After(minute), ignore_system_jobs: false })));
    let saved = log.state.clone();
    log.apply(set(None));
    log.restore(&saved);
    let node = log.state.node(&node_id(1)).unwrap();
    assert_eq!((node.drain, node.eligibility), (None, Eligibility::Eligible));

    let mut new_cluster = Log::of_cluster(2, RULES);
    new_cluster.now = 3600;
    new_cluster.restore(&saved);
    let drain = new_cluster.state.node(&node_id(1)).unwrap().drain.unwrap();
    assert_eq!(drain.force_at, Some(new_cluster.state.now().plus(minute)));
}

#[test]
fn an_instance_that_has_moved_stays_if_it_has_a_sticky_disk_or_must_run_once() {
    for (sticky, replace, stays) in [(true, true, true), (false, false, true), (false, true, false)] {
        let mut job = testing::job("db", 1);
        job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = sticky;
        job.task_groups[0].disconnect.get_or_insert_default().replace = Some(replace);
        let mut log = Log::of_cluster(1, RULES);
        log.register(job, 1);
        log.place("db", 1, &[(1, 1)]);
        let saved = log.state.clone();
        log.report(1, ClientStatus::Complete);
        log.register_node(2);
        log.place("db", 2, &[(2, 2)]);
        log.report(2, ClientStatus::Running);
        log.restore_under_rules_10(&saved);
        assert_eq!([log.state.alloc(&alloc_id(2)).is_some(), log.state.node(&node_id(2)).is_some()], [stays; 2]);
        assert_eq!(log.alloc(1).desired.is_stop(), stays);
    }
}

#[test]
fn a_launch_that_arrives_again_after_a_restore_does_not_run() {
    let mut log = with_periodic_job();
    let saved = log.state.clone();
    let due = log.state.now().0 / SECOND + 3600;
    log.launch_report(due);
    let child = log.state.children_of(&key("report")).next().unwrap().job.id.to_string();
    log.apply(deregister(&child, true, 2));
    log.restore(&saved);
    log.launch_report(due);
    assert_eq!(log.state.children_of(&key("report")).count(), 0);
}
