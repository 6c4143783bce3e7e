//! Recovery of a server whose state has diverged.

use std::time::Duration;

use futures::StreamExt;
use orch_http::Consistency;
use orch_model::{EvalId, NodeId, Timestamp};
use orch_state::commands::{EvaluateJob, EvaluateNode};
use orch_state::{CHECKPOINT_EVERY, Command, Entry, RULES, apply};
use uuid::Uuid;

use crate::cluster::{key, leader_of, register, servers_with, wait_for, wait_for_leader};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_server_leaves_and_rejoins_with_the_leaders_state() {
    let mut members = servers_with(3, |config| config.raft.snapshot_threshold = 4096).await;
    let leader = leader_of(&members).await;
    let diverged = (leader + 1) % 3;
    wait_for_leader(&members[diverged].plane()).await;
    let written = register(&members[diverged].plane(), "a", 1).await.unwrap();
    let plane = members[diverged].plane();
    wait_for("the evaluation has ended", || {
        let plane = plane.clone();
        async move {
            let view = crate::cluster::stale(&plane).await;
            view.eval(&written.eval_id).is_some_and(|eval| eval.status.is_terminal())
        }
    })
    .await;

    // Apply an evaluation that is not in the log, as a bug in `apply` or a flipped bit would.
    let only_here = EvalId::from_uuid(Uuid::new_v4());
    let store = members[diverged].server.as_ref().unwrap().store();
    let mut state = (*store.snapshot()).clone();
    let command = Command::EvaluateJob(EvaluateJob { job: key("a"), eval_id: only_here });
    let entry = Entry::new(RULES, Timestamp(0), command);
    let changes = apply(&mut state, store.applied(), &entry).changes;
    store.publish(state, store.applied(), changes);
    assert!(plane.view(Consistency::Stale).await.unwrap().eval(&only_here).is_some());
    let old_id = id_of(&members[leader], &members[diverged].config.rpc_advertise).await.unwrap();

    // Write entries without effect until the next checkpoint.
    let leader_plane = members[leader].plane();
    futures::stream::iter(0..CHECKPOINT_EVERY)
        .for_each_concurrent(256, |_| async {
            let unknown = EvaluateNode { node_id: NodeId::from_uuid(Uuid::new_v4()), seed: 1 };
            assert!(leader_plane.propose(Command::EvaluateNode(unknown)).await.is_err());
        })
        .await;

    let failed = members[diverged].server.as_ref().unwrap().failed();
    tokio::time::timeout(Duration::from_secs(60), failed).await.expect("the divergence is detected");
    drop(plane);
    members[diverged].stop().await;
    assert_eq!(
        id_of(&members[leader], &members[diverged].config.rpc_advertise).await,
        None,
        "the old member was removed"
    );
    members[diverged].restart().await;
    wait_for("the server is a voter again", || async {
        let raft = members[leader].plane().raft_configuration(Consistency::Stale).await.unwrap();
        raft.servers.len() == 3 && raft.servers.iter().all(|server| server.voter)
    })
    .await;
    let new_id = id_of(&members[leader], &members[diverged].config.rpc_advertise).await.unwrap();
    assert_ne!(new_id, old_id);
    let view = members[diverged].plane().view(Consistency::Linearizable).await.unwrap();
    assert!(view.eval(&only_here).is_none() && view.job(&key("a")).is_some());
    let aside = std::fs::read_dir(&members[diverged].config.data_dir).unwrap();
    let aside =
        aside.filter(|entry| entry.as_ref().unwrap().file_name().to_string_lossy().starts_with("raft.diverged-"));
    assert_eq!(aside.count(), 1, "the old log is kept");
}

/// The raft id of the server at `addr`.
async fn id_of(member: &crate::cluster::Member, addr: &str) -> Option<String> {
    let raft = member.plane().raft_configuration(Consistency::Stale).await.unwrap();
    raft.servers.into_iter().find(|server| server.address == addr).map(|server| server.id)
}
