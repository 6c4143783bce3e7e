//! What is expected of jobs, nodes and volumes is a problem when it does not happen, although nothing has failed.

use std::sync::Arc;

use orch_api::why::JobReasons;
use orch_explain::{Audience, Explainer};
use orch_model::allocation::{AllocUpdate, ClientStatus, Diagnosis, EventCode, TaskRunState, TaskState};
use orch_model::evaluation::EvalStatus;
use orch_model::job::{PeriodicConfig, RestartPolicy};
use orch_model::node::DriverInfo;
use orch_model::notify::FaultKind;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Job, Nanos, RaftId, testing};
use orch_state::commands::{LaunchJob, RegisterNode, ReportFaults, RetryJob, UpdateAllocs};
use orch_state::{Command, Garbage, GracePeriods};

use super::job_statuses::put_eval;
use super::servers::{Servers, alloc_id, eval_id};
use super::{get, job, put, router, small_cluster, uuid};

/// The verdict on a job so many seconds after the last write.
fn why(servers: &Servers, id: &str, seconds: i64) -> JobReasons {
    let state = servers.state();
    let now = state.now().plus(Nanos::from_secs(seconds));
    Explainer::new(&state, Audience::Reader, now).job(state.job_row(&job(id).key()).unwrap(), &[])
}

fn verdict(servers: &Servers, id: &str, seconds: i64) -> String {
    let JobReasons { health, title, .. } = why(servers, id, seconds);
    format!("{} {title}", health.unwrap()).trim_end().to_owned()
}

fn report(servers: &Servers, number: u32, client_status: ClientStatus, task: TaskState) {
    let update =
        AllocUpdate { id: alloc_id(number), client_status, tasks: [task].into(), health: None, services: None };
    servers
        .write(Command::UpdateAllocs(UpdateAllocs { updates: vec![(testing::node(1).build().id, update)], seed: 1 }));
}

/// Registers node 1 again, without volumes.
fn register_node(servers: &Servers, broken_drivers: &[&str]) {
    let node_id = testing::node(1).build().id;
    let mut description = testing::node(1).description();
    description.secret_id = servers.state().node(&node_id).unwrap().described.secret_id.clone();
    description.drivers.extend(broken_drivers.iter().map(|name| ((*name).to_owned(), DriverInfo::default())));
    let description = Arc::new(description);
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 2 }));
}

async fn titles(servers: &Arc<Servers>) -> Vec<String> {
    let overview = get(&router(Some(servers.clone()), None), "/v1/orch/overview").await.json();
    overview["Problems"].as_array().unwrap().iter().map(|it| it["Title"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn instances_that_nobody_places_are_missing() {
    let servers = Servers::new();
    servers.register(job("web"), 1000);
    assert_eq!([44, 45].map(|after| verdict(&servers, "web", after)), ["starting", "waiting Allocations are missing"]);
    put_eval(&servers, "web", 1000, EvalStatus::Blocked);
    assert_eq!(verdict(&servers, "web", 0), "waiting No node can run it");
}

#[test]
fn a_start_does_not_last_for_ever() {
    let servers = small_cluster();
    assert_eq!(
        [44, 45].map(|after| verdict(&servers, "web", after)),
        ["starting", "waiting Its node does not start it"]
    );
    servers.report(1, ClientStatus::Running, None);
    report(&servers, 2, ClientStatus::Pending, TaskState::default());
    assert_eq!([290, 300].map(|after| verdict(&servers, "web", after)), ["starting", "degraded Not ready in time"]);
    servers.report(2, ClientStatus::Running, None);
    assert_eq!(verdict(&servers, "web", 100_000), "healthy");
}

#[test]
fn a_service_that_has_ended_after_serving_fails_outlasts_collection_and_is_retried() {
    let servers = Servers::new();
    let mut db = testing::job("db", 1);
    db.task_groups[0].tasks[0].restart_policy = Some(RestartPolicy { on: "failure".into(), ..Default::default() });
    servers.register(db, 1000);
    servers.place("db", 1000, &[1]);
    let finished_at = servers.state().now();
    let started_at = finished_at.plus(Nanos::from_secs(-3600));
    report(
        &servers,
        1,
        ClientStatus::Complete,
        TaskState { state: TaskRunState::Dead, started_at, finished_at, ..Default::default() },
    );
    assert_eq!(verdict(&servers, "db", 0), "failing Service has ended");
    assert_eq!(why(&servers, "db", 0).summary.command, "orch job retry db");
    assert!(why(&servers, "db", 0).groups[0].has_quit);
    let state = servers.state();
    let forced = GracePeriods { now: state.now(), is_forced: true, ..GracePeriods::default() };
    assert!(!state.may_collect(Garbage::Alloc(state.alloc(&alloc_id(1)).unwrap()), forced));
    servers.write(Command::RetryJob(RetryJob { key: job("db").key(), eval_id: eval_id(1001), submitter: None }));
    assert_eq!(verdict(&servers, "db", 0), "starting");
}

#[test]
fn a_launch_that_is_skipped_or_overdue_is_a_problem() {
    let servers = Servers::new();
    let periodic =
        PeriodicConfig { spec: "@hourly".into(), enabled: true, prohibit_overlap: true, ..Default::default() };
    let dump =
        servers.register(Job { r#type: "batch".into(), periodic: Some(periodic), ..testing::job("dump", 1) }, 1000);
    assert_eq!([3000, 3700].map(|after| verdict(&servers, "dump", after)), ["healthy", "degraded A launch is overdue"]);
    let launch = |at, number| {
        servers.write(Command::LaunchJob(LaunchJob {
            job: dump.key(),
            at,
            due: None,
            force: false,
            eval_id: eval_id(number),
        }));
    };
    launch(servers.state().now(), 1001);
    assert_eq!(verdict(&servers, "dump", 0), "healthy");
    launch(dump.next_launch(servers.state().now()).unwrap(), 1002);
    assert_eq!(verdict(&servers, "dump", 0), "degraded Launches are skipped");
}

#[tokio::test]
async fn a_driver_is_a_problem_only_while_tasks_use_it() {
    let servers = small_cluster();
    register_node(&servers, &["unused"]);
    assert_eq!(titles(&servers).await, [""; 0]);
    register_node(&servers, &[&job("web").task_groups[0].tasks[0].driver]);
    assert_eq!(titles(&servers).await, ["Driver does not work"]);
    servers.report(1, ClientStatus::Running, None);
    servers.report(2, ClientStatus::Running, None);
    assert_eq!(verdict(&servers, "web", 0), "degraded Its driver does not work");
}

#[tokio::test]
async fn a_volume_without_users_is_named_by_a_drain_and_is_a_problem_once_its_node_lacks_it() {
    let servers = Servers::new();
    let volume = testing::host_volume(1, "dumps");
    servers.make_volume(volume.clone()).unwrap();
    assert_eq!(titles(&servers).await, [""; 0]);
    let path = format!("/v1/orch/node/{}/drain-preview", uuid(2));
    let preview = put(&router(Some(servers.clone()), None), &path, r#"{"DrainSpec":{}}"#).await.json();
    assert!(preview["LeftBehind"][0].as_str().unwrap().starts_with("Volume \"dumps\" stays on the node"), "{preview}");

    register_node(&servers, &[]);
    let stored: HostVolume = HostVolume::clone(servers.state().host_volume(&volume.id).unwrap());
    assert_eq!(
        (stored.state, titles(&servers).await),
        (VolumeState::Unavailable, vec!["Volume is unavailable".into()])
    );
}

#[tokio::test]
async fn errors_have_a_code_beside_their_text() {
    let router = router(Some(small_cluster()), None);
    for (answer, expected) in [
        (get(&router, "/v1/job/absent").await, "not_found"),
        (get(&router, "/v1/absent").await, "unknown_route"),
        (get(&router, "/v1/jobs?region=mars").await, "unknown_region"),
        (put(&router, "/v1/orch/job/web/retry", "{}").await, "nothing_to_retry"),
    ] {
        assert_eq!(answer.headers["x-orch-error"], expected, "{}", answer.body);
    }
}

#[tokio::test]
async fn a_server_without_room_is_a_problem() {
    let servers = small_cluster();
    let errors = [("s2".to_owned(), "The disk of its data directory is full".to_owned())].into();
    servers.write(Command::ReportFaults(Box::new(ReportFaults { kind: FaultKind::ServerDisk, errors })));
    assert_eq!(titles(&servers).await, ["Disk is short of room"]);
}

#[test]
fn a_token_learns_that_a_node_has_data_of_other_namespaces_but_not_which() {
    let servers = Servers::new();
    servers.make_volume(testing::host_volume(1, "dumps")).unwrap();
    let state = servers.state();
    let node = state.host_volumes().next().unwrap().node_id;
    let expected = "Data of namespaces that this token may not read stays on the node";
    assert_eq!(orch_explain::data_on_node(&state, &node, &[], &|_| false), [expected]);
}

#[test]
fn a_task_that_runs_with_a_fault_is_a_problem() {
    let servers = small_cluster();
    servers.report(1, ClientStatus::Running, None);
    let running = TaskState { state: TaskRunState::Running, ..TaskState::default() };
    let faults = vec![Diagnosis::new(EventCode::StaleSecret, "A secret cannot be renewed")];
    report(&servers, 2, ClientStatus::Running, TaskState { faults, ..running.clone() });
    assert_eq!(verdict(&servers, "web", 0), "degraded Secret is not renewed");
    report(&servers, 2, ClientStatus::Running, running);
    assert_eq!(verdict(&servers, "web", 0), "healthy");
}
