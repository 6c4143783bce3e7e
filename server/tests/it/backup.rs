//! Backups of running clusters.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use orch_http::{Body, Consistency, ControlPlane, Kind, Scope, Table};
use orch_model::node::NodeStatus;
use orch_model::{EvalId, StateIndex};
use orch_proto::v1::server_frame::Frame;
use orch_state::{Command, commands};
use tokio::time::Instant;
use uuid::Uuid;

use crate::cluster::{Member, allocs_of, has_job, key, leader_of, register, servers, stale, wait_for, wait_for_leader};
use crate::node::{ReportedStatus, TestNode, send_hello};

pub(crate) async fn save(plane: &Arc<dyn ControlPlane>) -> Vec<u8> {
    let mut backup = plane.save_snapshot(Consistency::Linearizable).await.unwrap();
    let mut bytes = Vec::new();
    backup.file.read_to_end(&mut bytes).unwrap();
    bytes
}

/// Restores a backup as soon as all servers support it.
pub(crate) async fn restore(plane: &Arc<dyn ControlPlane>, backup: &[u8]) {
    wait_for("the backup is restored", || async {
        match plane.restore_snapshot(Body::from(backup.to_vec())).await {
            Ok(()) => true,
            Err(error) if error.kind() == Kind::Unavailable => false,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
}

fn state(member: &Member) -> Arc<orch_state::State> {
    member.server.as_ref().unwrap().store().snapshot()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_can_restore_its_backup() {
    let members = servers(3).await;
    let plane = members[0].plane();
    wait_for_leader(&plane).await;
    let _node = TestNode::start(1, &members[0].config.rpc_advertise, |_| ReportedStatus::Running).await;
    for job in ["kept", "steady"] {
        register(&plane, job, 1).await.unwrap();
    }
    // Numbers of all allocations of a job, and of the running ones.
    let counts = async |job| {
        let allocs = allocs_of(&plane, job).await;
        (allocs.len(), allocs.iter().filter(|alloc| alloc.client_status.as_str() == "running").count())
    };
    wait_for("the jobs run", || async { counts("kept").await == (1, 1) && counts("steady").await == (1, 1) }).await;
    let backup = save(&plane).await;
    register(&plane, "later", 1).await.unwrap();
    let command = commands::DeregisterJob {
        job: key("kept"),
        purge: true,
        eval_id: EvalId::from_uuid(Uuid::new_v4()),
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: None,
    };
    plane.propose(Command::DeregisterJob(command)).await.unwrap();
    let jobs = Scope::Table(Table::Jobs);
    let seen = stale(&plane).await.scope_index(&jobs);
    let waiter = {
        let plane = Arc::clone(&plane);
        let jobs = jobs.clone();
        tokio::spawn(async move { plane.wait(&[jobs], seen, Instant::now() + Duration::from_secs(60)).await })
    };
    restore(&plane, &backup).await;
    tokio::time::timeout(Duration::from_secs(10), waiter).await.expect("blocking queries are woken").unwrap();
    assert!(stale(&plane).await.scope_index(&jobs) > seen);
    wait_for("all servers have the backup's state", || async {
        let is_stopped = |member| state(member).job(&key("later")).is_some_and(|job| job.stop);
        members.iter().all(|member| has_job(member, "kept") && is_stopped(member))
    })
    .await;
    wait_for("the restored jobs run", || async { counts("steady").await == (1, 1) && counts("kept").await.1 == 1 })
        .await;
    let leader = leader_of(&members).await;
    register(&members[leader].plane(), "new", 1).await.unwrap();
    wait_for("the scheduler uses the restored state", || async {
        !allocs_of(&members[leader].plane(), "new").await.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_with_a_restored_backup_accepts_the_old_clients() {
    let mut old = servers(1).await.remove(0);
    wait_for_leader(&old.plane()).await;
    let _node = TestNode::start(1, &old.config.rpc_advertise, |_| ReportedStatus::Running).await;
    register(&old.plane(), "web", 1).await.unwrap();
    wait_for("the cluster has its id and its node", || async {
        state(&old).meta().cluster_id.is_some() && state(&old).node_count() == 1
    })
    .await;
    let cluster = state(&old).meta().cluster_id.unwrap().to_string();
    let backup = save(&old.plane()).await;
    old.stop().await;
    let new = servers(1).await.remove(0);
    wait_for_leader(&new.plane()).await;
    let addr = new.config.rpc_advertise.clone();
    let Frame::Close(close) = send_hello(1, &addr, &cluster).await else {
        panic!("the client of another cluster was accepted")
    };
    assert!(!close.refused, "the client must retry: {}", close.reason);
    restore(&new.plane(), &backup).await;
    let waiting = state(&new).nodes().next().unwrap().status;
    assert_eq!(waiting, NodeStatus::Initializing);
    let Frame::Welcome(welcome) = send_hello(1, &addr, &cluster).await else { panic!("the client was not accepted") };
    assert_eq!(welcome.cluster_id, cluster, "clients only accept the cluster id that they know");
    let new_id = state(&new).meta().cluster_id.unwrap().to_string();
    assert!(new_id != cluster && has_job(&new, "web"));
    assert!(state(&new).last_index() > StateIndex(1_000_000_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_backup_is_refused_without_any_change() {
    let member = servers(1).await.remove(0);
    let plane = member.plane();
    wait_for_leader(&plane).await;
    register(&plane, "web", 1).await.unwrap();
    let backup = save(&plane).await;
    wait_for("restoring is possible", || async { state(&member).rules() >= orch_state::RULES }).await;
    for bad in [&b""[..], b"garbage", &backup[..backup.len() / 2]] {
        let error = plane.restore_snapshot(Body::from(bad.to_vec())).await.unwrap_err();
        assert_eq!(error.kind(), Kind::Invalid, "{error}");
    }
    assert!(has_job(&member, "web"));
}
