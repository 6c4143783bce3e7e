//! Tests of the runner with the mock driver and paused time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::Driver;
use orch_driver_mock::MockDriver;
use orch_model::allocation::{AllocUpdate, ClientStatus, EventKind};
use orch_model::job::{Task, TaskLifecycleConfig, UpdateStrategy};
use orch_model::{Allocation, DeploymentId, Job, Nanos, NodeId, Timestamp};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::alloc::hooks::allocation::AllocHook;
use crate::alloc::runner::{AllocRunner, InitialTasks, KillReason, RunnerHandle};
use crate::clock::Clock;
use crate::config::Config;
use crate::context::{ClientNode, Context, Measurements, SecretSources, Storage};
use crate::networks::Networks;
use crate::node::consul::ConsulWorkloads;
use crate::node::cores::Cores;
use crate::node::foreign_ports::ForeignPorts;
use crate::node::identity::Identity;
use crate::node::volumes::HostVolumes;
use crate::services::NodeServices;
use crate::session::ServerLink;
use crate::state::LocalState;

mod alloc_hooks;
mod options;

/// Timeout of waiting for an update, in paused time.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The parts of a node that outlive its agent.
struct Machine {
    dir: tempfile::TempDir,
    driver: MockDriver,
    clock: Clock,
}

/// A running runner.
struct TestRunner {
    handle: RunnerHandle,
    updates: mpsc::Receiver<AllocUpdate>,
    task: JoinHandle<()>,
    last: Option<AllocUpdate>,
    context: Arc<Context>,
}

impl Machine {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), driver: MockDriver::new(), clock: Clock::start() }
    }

    fn config(&self) -> Config {
        Config { dev: true, ..Config::new(self.dir.path().join("state"), self.dir.path().join("alloc")) }
    }

    /// Runs `alloc`, recovering its tasks from the local state.
    fn run(&self, alloc: &Allocation) -> TestRunner {
        self.run_with(self.config(), alloc)
    }

    fn run_with(&self, config: Config, alloc: &Allocation) -> TestRunner {
        self.run_with_hooks(config, alloc, Vec::new())
    }

    /// `hooks` follow the allocation's usual hooks.
    fn run_with_hooks(&self, config: Config, alloc: &Allocation, hooks: Vec<Box<dyn AllocHook>>) -> TestRunner {
        let (mut runner, handle, updates) = self.runner(config, alloc);
        hooks.into_iter().for_each(|hook| Arc::get_mut(&mut runner.hooks).unwrap().push(hook));
        let context = Arc::clone(&runner.context);
        let task = tokio::spawn(runner.run(CancellationToken::new()));
        TestRunner { handle, updates, task, last: None, context }
    }

    /// A runner that has not started, with the other ends of its channels.
    fn runner(&self, config: Config, alloc: &Allocation) -> (AllocRunner, RunnerHandle, mpsc::Receiver<AllocUpdate>) {
        std::fs::create_dir_all(&config.state_dir).unwrap();
        std::fs::create_dir_all(&config.alloc_dir).unwrap();
        let (state, mut stored) = LocalState::open(&config).unwrap();
        let driver: Arc<dyn Driver> = Arc::new(self.driver.clone());
        let drivers = BTreeMap::from(["mock_driver", "exec"].map(|name| (name.to_owned(), Arc::clone(&driver))));
        let identity = Identity { node_id: NodeId::default(), secret: Default::default() };
        let servers =
            Arc::new(ServerLink::new(&config, &identity, &stored.meta, watch::channel(None).1, mpsc::channel(1).0));
        let (_, description) = watch::channel(Arc::default());
        let networks = Arc::new(Networks::open(&config, drivers.clone(), state.clone(), &stored, description, false));
        let consul = ConsulWorkloads::new(state.clone(), std::mem::take(&mut stored.consul_tokens));
        let context = Arc::new(Context {
            clock: self.clock.clone(),
            node: ClientNode {
                id: identity.node_id,
                instance: crate::node::copies::Instance::default(),
                description: watch::Sender::default(),
                metadata: crate::node::metadata::Metadata::new(BTreeMap::new(), state.clone(), BTreeMap::new()),
                drivers,
                cores: Cores::new(vec![0, 1]),
                devices: orch_devices::Devices::new(config.devices.clone()),
                foreign_ports: ForeignPorts::default(),
            },
            services: Arc::new(NodeServices::new(&config, consul, Arc::clone(&servers), Arc::clone(&networks))),
            servers,
            networks,
            storage: Storage {
                volumes: HostVolumes::new(&config, identity.node_id, state.clone(), BTreeMap::new()).into(),
                csi: Arc::new(orch_csi::Csi::open(&config.state_dir.join("csi"))),
            },
            secrets: SecretSources::open(&config).unwrap(),
            measurements: Measurements::open(&config),
            log_archive: Arc::new(crate::log_archive::LogArchive::new(&config.state_dir, config.log_retention)),
            fetcher: orch_fetch::Fetcher::new(config.artifacts.clone()),
            task_router: std::sync::OnceLock::new(),
            state,
            config,
        });
        let names = alloc.task_group().unwrap().tasks.iter().map(|task| task.name.clone());
        let tasks = names.map(|name| stored.tasks.remove(&(alloc.id, name))).collect();
        let (sender, updates) = mpsc::channel(64);
        let initial = InitialTasks { tasks, rebooted: false, previous: None, is_staged: false };
        let (runner, handle) = AllocRunner::new(context, Arc::new(alloc.clone()), initial, sender);
        (runner, handle, updates)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        orch_host::mounts::unmount_below(self.dir.path()).unwrap();
    }
}

impl TestRunner {
    /// Waits for an update with `reached`.
    async fn until(&mut self, what: &str, reached: impl Fn(&AllocUpdate) -> bool) -> AllocUpdate {
        loop {
            if let Some(last) = self.last.as_ref().filter(|last| reached(last)) {
                return last.clone();
            }
            match tokio::time::timeout(UPDATE_TIMEOUT, self.updates.recv()).await {
                Ok(Some(update)) => self.last = Some(update),
                Ok(None) | Err(_) => panic!("{what} was not reached: {:#?}", self.last),
            }
        }
    }

    async fn until_status(&mut self, status: ClientStatus) -> AllocUpdate {
        self.until(status.as_str(), |update| update.client_status == status).await
    }

    /// Waits for the result of the health check. Returns it with its update.
    async fn until_checked(&mut self) -> (AllocUpdate, bool) {
        self.last = self.last.take().filter(|last| last.health.is_none());
        let update = self.until("a health check", |update| update.health.is_some()).await;
        let healthy = update.health.unwrap();
        (update, healthy)
    }

    fn now(&self) -> Timestamp {
        self.context.clock.now()
    }

    fn stop(&self) {
        self.handle.stop(KillReason::Requested);
    }

    /// Ends like a killed agent.
    async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}

fn job(configs: &[Value]) -> Job {
    let mut job = orch_model::testing::job("web", 1);
    let group = &mut job.task_groups[0];
    let template = group.tasks[0].clone();
    let named = configs.iter().enumerate().map(|(number, config)| Task {
        name: format!("task{number}"),
        config: serde_json::from_value(config.clone()).unwrap(),
        ..template.clone()
    });
    group.tasks = named.collect();
    job
}

fn alloc(job: Job) -> Allocation {
    crate::testing::alloc(1, &Arc::new(job))
}

/// Time of an event of the first task.
fn time_of(update: &AllocUpdate, is_wanted: impl Fn(&EventKind) -> bool) -> Timestamp {
    update.tasks[0].events.iter().find(|event| is_wanted(&event.kind)).unwrap().time
}

/// The difference in seconds, rounded.
fn secs(later: Timestamp, earlier: Timestamp) -> i64 {
    (later.since(earlier).0 + 500_000_000) / 1_000_000_000
}

#[tokio::test(start_paused = true)]
async fn stopping_waits_for_both_shutdown_delays_and_the_kill_timeout() {
    let machine = Machine::new();
    let mut job = job(&[json!({"kill_after": "7s"})]);
    job.task_groups[0].shutdown_delay = Some(Nanos::from_secs(30));
    job.task_groups[0].tasks[0].shutdown_delay = Nanos::from_secs(10);
    job.task_groups[0].tasks[0].kill_timeout = Nanos::from_secs(20);
    let mut running = machine.run(&alloc(job));
    running.until_status(ClientStatus::Running).await;
    let asked = running.now();
    running.stop();
    let end = running.until_status(ClientStatus::Complete).await;
    let killing = time_of(&end, |kind| *kind == EventKind::Killing { timeout: Nanos::from_secs(20) });
    assert_eq!(secs(killing, asked), 30);
    time_of(&end, |kind| *kind == EventKind::WaitingForShutdownDelay { delay: Nanos::from_secs(10) });
    assert_eq!(secs(end.tasks[0].finished_at, killing), 17);
}

#[tokio::test(start_paused = true)]
async fn servers_can_cancel_a_shutdown_delay_in_progress() {
    let machine = Machine::new();
    let mut job = job(&[json!({})]);
    job.task_groups[0].shutdown_delay = Some(Nanos::from_secs(3000));
    job.task_groups[0].tasks[0].shutdown_delay = Nanos::from_secs(50);
    let mut alloc = alloc(job);
    let mut running = machine.run(&alloc);
    running.until_status(ClientStatus::Running).await;
    let asked = running.now();
    running.stop();
    tokio::time::advance(Duration::from_secs(60)).await;
    alloc.transition.no_shutdown_delay = true;
    running.handle.update(Arc::new(alloc.clone()), None);
    let end = running.until_status(ClientStatus::Complete).await;
    assert_eq!(secs(end.tasks[0].finished_at, asked), 60);
    time_of(&end, |kind| *kind == EventKind::SkippingShutdownDelay { delay: Nanos::from_secs(50) });
}

#[tokio::test(start_paused = true)]
async fn kill_timeouts_are_limited_by_the_node() {
    let machine = Machine::new();
    let mut job = job(&[json!({"kill_after": "1h"})]);
    job.task_groups[0].tasks[0].kill_timeout = Nanos::from_secs(600);
    let mut running = machine.run(&alloc(job));
    running.until_status(ClientStatus::Running).await;
    let asked = running.now();
    running.stop();
    let end = running.until_status(ClientStatus::Complete).await;
    assert_eq!(secs(end.tasks[0].finished_at, asked), 30);
    time_of(&end, |kind| matches!(kind, EventKind::Terminated(end) if end.signal == Some(9)));
}

/// An allocation of a deployment with a `min_healthy_time` of 10 s and a `healthy_deadline` of 60 s.
fn deployed(mut job: Job) -> Allocation {
    job.task_groups[0].update = Some(UpdateStrategy {
        health_check: "task_states".into(),
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_secs(60)),
        ..UpdateStrategy::default()
    });
    let mut alloc = alloc(job);
    alloc.deployment_id = Some(deployment(1));
    alloc
}

fn deployment(number: u128) -> DeploymentId {
    DeploymentId::from_uuid(Uuid::from_u128(number))
}

#[tokio::test(start_paused = true)]
async fn an_allocation_is_healthy_once_all_of_its_tasks_have_run_long_enough() {
    let machine = Machine::new();
    let mut job = job(&[json!({"run_for": "5s"}), json!({}), json!({"start_block_for": "3s"})]);
    let group = &mut job.task_groups[0];
    group.tasks[0].lifecycle = Some(TaskLifecycleConfig { hook: "prestart".into(), sidecar: false });
    let mut running = machine.run(&deployed(job));
    let began = running.now();
    let (update, healthy) = running.until_checked().await;
    assert!(healthy);
    assert_eq!(secs(running.now(), began), 5 + 3 + 10);
    assert_eq!(update.client_status, ClientStatus::Running);
}

#[tokio::test(start_paused = true)]
async fn an_allocation_that_fails_or_misses_the_deadline_is_unhealthy() {
    for (config, after) in [(json!({"start_block_for": "10m"}), 60), (json!({"run_for": "5s", "exit_code": 1}), 5)] {
        let machine = Machine::new();
        let mut running = machine.run(&deployed(job(std::slice::from_ref(&config))));
        let began = running.now();
        let (update, healthy) = running.until_checked().await;
        assert!(!healthy, "{config}");
        assert_eq!(secs(running.now(), began), after, "{config}");
        time_of(&update, |kind| matches!(kind, EventKind::AllocUnhealthy(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_continues_the_health_check() {
    let machine = Machine::new();
    let alloc = deployed(job(&[json!({})]));
    let mut first = machine.run(&alloc);
    first.until_status(ClientStatus::Running).await;
    let began = first.now();
    tokio::time::advance(Duration::from_secs(4)).await;
    first.kill().await;
    let mut second = machine.run(&alloc);
    assert!(second.until_checked().await.1);
    assert_eq!(secs(second.now(), began), 10);
    second.kill().await;

    let mut third = machine.run(&alloc);
    let first = third.until("running", |update| update.client_status == ClientStatus::Running).await;
    assert_eq!(first.health, Some(true), "the result is reported again, as the report may have been lost");
    assert_eq!(secs(third.now(), began), 10);
}

#[tokio::test(start_paused = true)]
async fn another_deployment_starts_a_new_health_check() {
    let machine = Machine::new();
    let mut alloc = deployed(job(&[json!({})]));
    let mut running = machine.run(&alloc);
    assert!(running.until_checked().await.1);
    tokio::time::advance(Duration::from_secs(100)).await;
    let joined = running.now();
    alloc.deployment_id = Some(deployment(2));
    running.handle.update(Arc::new(alloc.clone()), None);
    assert!(running.until_checked().await.1);
    assert_eq!(secs(running.now(), joined), 10);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_allocation_has_no_health() {
    let machine = Machine::new();
    let mut running = machine.run(&deployed(job(&[json!({})])));
    running.until_status(ClientStatus::Running).await;
    running.stop();
    assert_eq!(running.until_status(ClientStatus::Complete).await.health, None);
}

#[tokio::test(start_paused = true)]
async fn denied_users_are_rejected_for_checked_drivers_only() {
    for (driver, ends_as) in [("exec", ClientStatus::Failed), ("mock_driver", ClientStatus::Running)] {
        let machine = Machine::new();
        let mut job = job(&[json!({})]);
        let task = &mut job.task_groups[0].tasks[0];
        task.driver = driver.into();
        task.env = BTreeMap::from([("WHO".to_owned(), "root".to_owned())]);
        task.user = "${WHO}".into();
        let mut running = machine.run(&alloc(job));
        let update = running.until_status(ends_as).await;
        let rejections = update.tasks[0].events.iter().filter(|event| event.kind.type_name() == "Failed Validation");
        assert_eq!(rejections.count(), usize::from(ends_as == ClientStatus::Failed), "{driver}");
    }
}

/// The events of the only task, which must fail, as text.
async fn failure_of(job: Job) -> String {
    let machine = Machine::new();
    let update = machine.run(&alloc(job)).until_status(ClientStatus::Failed).await;
    format!("{:?}", update.tasks[0].events)
}

#[tokio::test(start_paused = true)]
async fn a_task_that_an_older_server_has_admitted_gets_no_directory_but_its_own() {
    for name in ["..", "."] {
        let mut job = job(&[json!({})]);
        job.task_groups[0].tasks[0].name = name.into();
        let events = failure_of(job).await;
        assert!(events.contains("cannot be `.` or `..`"), "{events}");
    }
}

#[tokio::test(start_paused = true)]
async fn variables_add_no_lines_to_the_hosts_and_resolver_files() {
    for (network, problem) in [
        (json!({"Mode": "none", "Hostname": "${NOMAD_META_value}"}), "is not a valid host name"),
        (json!({"DNS": {"Servers": ["${NOMAD_META_value}"]}}), "is not an IP address"),
    ] {
        let mut job = job(&[json!({})]);
        job.meta.insert("value".into(), "10.0.0.1\n10.0.0.7 added".into());
        job.task_groups[0].networks = vec![serde_json::from_value(network).unwrap()];
        let events = failure_of(job).await;
        assert!(events.contains(problem), "{events}");
    }
}
