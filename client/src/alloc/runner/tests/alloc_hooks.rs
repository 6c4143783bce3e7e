//! When the hooks of an allocation run, and what their failures do to its tasks.

use std::net::TcpListener;

use async_trait::async_trait;
use futures::FutureExt as _;
use orch_model::AllocId;
use orch_model::allocation::{AllocPort, TaskRunState};
use parking_lot::Mutex;

use super::options::{alloc_with, machine};
use super::*;
use crate::alloc::hooks::allocation::PreparedAlloc;
use crate::alloc::hooks::{PrepareError, TaskSetup};
use crate::config::HostVolume;

/// Calls of hooks, such as `prerun a 0` for the first task, with their times.
type Calls = Arc<Mutex<Vec<(String, Timestamp)>>>;

#[derive(Debug, Clone)]
enum Prerun {
    Succeeds,
    Fails(PrepareError),
    Hangs,
}

#[derive(Debug)]
struct RecordingHook {
    name: &'static str,
    prerun: Prerun,
    calls: Calls,
}

#[async_trait]
impl AllocHook for RecordingHook {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn prerun(&self, setup: &TaskSetup, _prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        self.calls.lock().push((format!("prerun {} {}", self.name, setup.index), setup.context.clock.now()));
        match &self.prerun {
            Prerun::Succeeds => Ok(()),
            Prerun::Fails(error) => Err(error.clone()),
            Prerun::Hangs => std::future::pending().await,
        }
    }

    async fn postrun(&self, context: &Context, _alloc: AllocId) {
        self.calls.lock().push((format!("postrun {}", self.name), context.clock.now()));
    }
}

/// Runs `alloc` with the hooks `a`, whose `prerun` is given, and `b`, which succeeds.
fn run_recorded(machine: &Machine, alloc: &Allocation, prerun: Prerun) -> (TestRunner, Calls) {
    let calls = Calls::default();
    let hook = |name, prerun| Box::new(RecordingHook { name, prerun, calls: Arc::clone(&calls) }) as Box<dyn AllocHook>;
    let hooks = vec![hook("a", prerun), hook("b", Prerun::Succeeds)];
    (machine.run_with_hooks(machine.config(), alloc, hooks), calls)
}

fn shown(calls: &Calls) -> String {
    calls.lock().iter().map(|(call, _)| call.as_str()).collect::<Vec<_>>().join(", ")
}

impl TestRunner {
    /// Waits for the end of the runner, and returns its last update.
    async fn until_ended(&mut self) -> AllocUpdate {
        let last = self.until("the end", |update| update.client_status.is_terminal()).await;
        (&mut self.task).await.unwrap();
        last
    }
}

fn with_restarts(attempts: u32, mut group: Value, task: Value) -> Allocation {
    group["RestartPolicy"] = json!({"Attempts": attempts, "Interval": "1h", "Delay": "1s", "Mode": "fail"});
    alloc_with([json!({}), group, task])
}

#[tokio::test(start_paused = true)]
async fn hooks_are_ready_before_prestart_tasks_and_undone_in_reverse_after_poststop_tasks() {
    let machine = Machine::new();
    let mut job = job(&[json!({"run_for": "5s"}), json!({}), json!({"run_for": "5s"})]);
    for (index, hook) in [(0, "prestart"), (2, "poststop")] {
        job.task_groups[0].tasks[index].lifecycle = Some(TaskLifecycleConfig { hook: hook.into(), sidecar: false });
    }
    let (mut running, calls) = run_recorded(&machine, &alloc(job), Prerun::Succeeds);
    running.until("the main task", |update| update.tasks[1].state == TaskRunState::Running).await;
    running.stop();
    let end = running.until_ended().await;
    let preruns = "prerun a 0, prerun b 0, prerun a 1, prerun b 1, prerun a 2, prerun b 2";
    assert_eq!(shown(&calls), format!("{preruns}, postrun b, postrun a"));
    let calls = calls.lock();
    assert!(calls[1].1 <= end.tasks[0].started_at);
    assert!(calls[6].1 >= end.tasks[2].finished_at && end.tasks[2].succeeded());
}

#[tokio::test(start_paused = true)]
async fn a_failed_prerun_follows_the_restart_policy_and_all_hooks_are_undone() {
    for (error, expected) in [
        (PrepareError::Setup("broken".into()), "prerun a 0, prerun a 0, prerun a 0, postrun b, postrun a"),
        (PrepareError::Unplaceable("broken".into()), "prerun a 0, postrun b, postrun a"),
    ] {
        let machine = Machine::new();
        let alloc = with_restarts(2, json!({}), json!({}));
        let (mut running, calls) = run_recorded(&machine, &alloc, Prerun::Fails(error));
        let end = running.until_ended().await;
        assert_eq!(end.client_status, ClientStatus::Failed);
        time_of(&end, |kind| *kind == EventKind::SetupFailure("broken".into()));
        assert_eq!(shown(&calls), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_restart_of_a_task_repeats_prerun_without_a_postrun_between() {
    let machine = Machine::new();
    let alloc = with_restarts(1, json!({}), json!({"Config": {"run_for": "1s", "exit_code": 1}}));
    let (mut running, calls) = run_recorded(&machine, &alloc, Prerun::Succeeds);
    running.until_ended().await;
    assert_eq!(shown(&calls), "prerun a 0, prerun b 0, prerun a 0, prerun b 0, postrun b, postrun a");
}

#[tokio::test(start_paused = true)]
async fn an_allocation_stops_while_a_prerun_hangs() {
    let machine = Machine::new();
    let (mut running, calls) = run_recorded(&machine, &alloc(job(&[json!({})])), Prerun::Hangs);
    // Paused time advances only when everything waits.
    tokio::time::sleep(Duration::from_secs(60)).await;
    running.stop();
    assert_eq!(running.until_ended().await.client_status, ClientStatus::Complete);
    assert_eq!(shown(&calls), "prerun a 0, postrun b, postrun a");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_adopts_a_task_without_prerun_and_runs_postrun_after_it() {
    let machine = Machine::new();
    let alloc = alloc(job(&[json!({})]));
    let mut first = machine.run(&alloc);
    first.until_status(ClientStatus::Running).await;
    first.kill().await;
    let (mut second, calls) = run_recorded(&machine, &alloc, Prerun::Succeeds);
    second.until_status(ClientStatus::Running).await;
    second.stop();
    second.until_ended().await;
    assert_eq!(shown(&calls), "postrun b, postrun a");
    drop(second);

    // The agent may have crashed between the end of the task and `postrun`.
    let (mut third, calls) = run_recorded(&machine, &alloc, Prerun::Succeeds);
    third.until_ended().await;
    assert_eq!(shown(&calls), "postrun b, postrun a");
}

#[tokio::test(start_paused = true)]
async fn only_the_task_that_mounts_a_csi_volume_waits_for_it_and_uses_up_no_restart() {
    let machine = machine();
    let mut job = job(&[json!({}), json!({})]);
    let volume = json!({
        "Type": "csi", "Source": "data", "AccessMode": "single-node-writer", "AttachmentMode": "file-system",
    });
    job.task_groups[0].volumes.insert("v".into(), serde_json::from_value(volume).unwrap());
    let mounts = json!([{"Volume": "v", "Destination": "/v"}]);
    job.task_groups[0].tasks[0].volume_mounts = serde_json::from_value(mounts).unwrap();
    let mut running = machine.run(&alloc(job));
    let waits = |update: &AllocUpdate| format!("{:?}", update.tasks[0].events).contains("Waiting for volume data");
    running.until("the wait", |update| waits(update) && update.tasks[1].state == TaskRunState::Running).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    running.stop();
    let end = running.until_ended().await;
    assert_eq!((end.client_status, end.tasks[0].restarts), (ClientStatus::Complete, 0));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_restores_the_claim_on_a_volume_until_the_allocation_ends() {
    let machine = machine();
    let mut config = machine.config();
    config.host_volumes.insert("data".into(), HostVolume { path: machine.dir.path().into(), read_only: false });
    let writer = alloc_with([
        json!({}),
        json!({"Volumes": {"v": {"Type": "host", "Source": "data", "AccessMode": "single-node-single-writer"}}}),
        json!({"VolumeMounts": [{"Volume": "v", "Destination": "/v"}]}),
    ]);
    let mut first = machine.run_with(config.clone(), &writer);
    first.until_status(ClientStatus::Running).await;
    first.kill().await;

    let mut second = machine.run_with(config, &writer);
    let rival = Arc::new(crate::testing::alloc(2, &writer.job));
    let context = Arc::clone(&second.context);
    let may_write = || context.storage.volumes.hold(&rival, &|_| {}).now_or_never().is_some();
    assert!(!may_write(), "the claim is restored before the runner runs");
    second.stop();
    second.until_ended().await;
    assert!(may_write());
}

#[tokio::test(start_paused = true)]
async fn a_taken_port_fails_a_new_allocation_but_not_the_restart_of_a_task() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let network = json!({"Networks": [{"DynamicPorts": [{"Label": "http"}]}]});
    let mut alloc = with_restarts(5, network, json!({"Config": {"run_for": "10s", "exit_code": 1}}));
    alloc.ports = [AllocPort { ask: 0, address: free.ip(), value: free.port(), ignore_collision: false }].into();
    let has_restarted = |times| {
        move |update: &AllocUpdate| update.tasks[0].restarts == times && update.client_status == ClientStatus::Running
    };
    let machine = Machine::new();
    let mut first = machine.run(&alloc);
    first.until_status(ClientStatus::Running).await;
    let _listener = TcpListener::bind(free).unwrap();
    first.until("a restart", has_restarted(1)).await;
    first.kill().await;
    machine.run(&alloc).until("a restart under the next agent", has_restarted(2)).await;

    let other = Machine::new();
    let end = other.run(&alloc).until_ended().await;
    assert_eq!(end.tasks[0].restarts, 0);
    time_of(&end, |kind| matches!(kind, EventKind::SetupFailure(text) if text.contains("is in use by")));
}
