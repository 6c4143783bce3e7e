//! openraft's storage test suite, and tests of proposals and purging.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::alias::VoteOf;
use openraft::testing::blank_ent;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{ServerState, StorageError};
use orch_model::{RaftId, StateIndex, testing};
use orch_state::commands::{RaiseVersion, RegisterNode, RestoreState};
use orch_state::forwarded::ForwardedProposal;
use orch_state::{Command, RULES, Reply};
use orch_wal::{Log, Options, RealDisk};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::log_store::LogStore;
use super::node::RaftNode;
use super::snapshots::Snapshots;
use super::state_machine::StateMachine;
use super::types::{EntryResult, Member, TypeConfig};
use super::{Consensus, ConsensusError};
use crate::config::RaftOptions;
use crate::data_dir::Identity;
use crate::transport::Channels;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let disk = Arc::new(RealDisk::open(dir.path().join("raft")).unwrap());
        let (log, _) = Log::open(disk, Options::small()).unwrap();
        let snapshots = Snapshots::open(dir.path().join("snapshots")).unwrap();
        let (machine, _) = StateMachine::open(snapshots, None).unwrap();
        Ok((dir, LogStore::new(log), machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_and_state_machine_pass_the_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

/// The only server of a cluster, and the term in which it leads.
async fn single_server(dir: &TempDir) -> (Arc<RaftNode>, u64) {
    single_server_with(dir, RaftOptions::default()).await
}

async fn single_server_with(dir: &TempDir, options: RaftOptions) -> (Arc<RaftNode>, u64) {
    let identity = Arc::new(Identity::open(dir.path()).unwrap());
    let disk = Arc::new(RealDisk::open(dir.path().join("raft")).unwrap());
    let id = identity.raft_id().0;
    let tls = Arc::new(orch_tls::AgentTls::open(None, orch_tls::Role::Server, "global", None).unwrap());
    let channels = Arc::new(Channels::new(tls));
    let node = RaftNode::start(disk, dir.path(), &options, identity, channels, CancellationToken::new()).await;
    let node = node.unwrap();
    node.initialise(BTreeMap::from([(id, Member::default())])).await.unwrap();
    let raft = node.raft.wait(Some(Duration::from_secs(20)));
    let term = raft.state(ServerState::Leader, "the only server leads").await.unwrap().current_term;
    // A new leader confirms its leadership before it proposes anything.
    node.read_index().await.unwrap();
    (node, term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_unlocks_its_log_although_a_handle_is_left() {
    let dir = TempDir::new().unwrap();
    let (node, _) = single_server(&dir).await;
    let _handle = node.log().unwrap();
    node.stop().await;
    RealDisk::open(dir.path().join("raft")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_for_another_term_is_refused() {
    let dir = TempDir::new().unwrap();
    let (node, term) = single_server(&dir).await;
    let propose = |term| node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version: 1 }));
    assert!(matches!(propose(term - 1).await, Err(ConsensusError::NoLeader)));
    propose(term).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_is_too_large_for_a_log_entry_is_refused() {
    let dir = TempDir::new().unwrap();
    let (node, term) = single_server(&dir).await;
    node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version: RULES })).await.unwrap();
    let data = Arc::from(vec![0; 9 << 20]);
    let command = Command::RestoreState(RestoreState { id: Uuid::nil(), part: 0, parts: 2, data });
    assert!(matches!(node.propose_in_term(term, command).await, Err(ConsensusError::TooLarge(_))));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_gets_the_result_of_the_first_attempt() {
    let dir = TempDir::new().unwrap();
    let (node, term) = single_server(&dir).await;
    node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version: RULES })).await.unwrap();
    let awaited = node.new_proposal(node.store().snapshot().last_index()).unwrap();
    let description = Arc::new(testing::node(1).description());
    let register = RegisterNode { node_id: testing::node(1).build().id, description, server: RaftId(1), seed: 1 };
    let proposal = || ForwardedProposal { id: Some(awaited.id), command: Command::RegisterNode(register.clone()) };
    let lost = node.propose_forwarded(proposal()).await.unwrap();
    let repeated = node.propose_forwarded(proposal()).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    let committed = node.wait_until_visible(repeated, Some(&awaited), deadline).await.unwrap();
    assert!(matches!(committed.reply, Reply::Session { .. }), "{committed:?}");
    assert_eq!((committed.index, Some(committed.reply)), (lost.index, lost.reply));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_does_not_succeed_before_this_server_has_applied_it() {
    let dir = TempDir::new().unwrap();
    let (node, term) = single_server(&dir).await;
    let applied =
        node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version: RULES })).await.unwrap().index;
    let answered =
        |index| node.wait_until_visible(EntryResult { index, reply: Some(Reply::Done) }, None, Instant::now());
    answered(applied).await.unwrap();
    assert!(matches!(answered(StateIndex(applied.0 + 1)).await, Err(ConsensusError::OutcomeUnknown)));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_refused_until_all_servers_can_read_it() {
    let dir = TempDir::new().unwrap();
    let (node, term) = single_server(&dir).await;
    let command = Command::RestoreState(RestoreState { id: Uuid::nil(), part: 0, parts: 2, data: Arc::default() });
    assert!(matches!(node.propose_in_term(term, command.clone()).await, Err(ConsensusError::TooNew(_))));
    assert!(matches!(node.propose(command.clone()).await, Err(ConsensusError::TooNew(_))));
    let version = command.first_rules();
    node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version })).await.unwrap();
    node.propose_in_term(term, command).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_due_when_the_entries_since_the_last_are_large_or_old() {
    let dir = TempDir::new().unwrap();
    let options = RaftOptions { snapshot_bytes: 1 << 20, ..RaftOptions::default() };
    let day = options.snapshot_age;
    let (node, term) = single_server_with(&dir, options).await;
    node.propose_in_term(term, Command::RaiseVersion(RaiseVersion { version: RULES })).await.unwrap();
    assert!(!node.is_snapshot_due(Duration::ZERO));
    assert!(node.is_snapshot_due(day));

    let data = Arc::from(vec![0; 2 << 20]);
    let large = Command::RestoreState(RestoreState { id: Uuid::nil(), part: 0, parts: 2, data });
    node.propose_in_term(term, large).await.unwrap();
    assert!(node.is_snapshot_due(Duration::ZERO));
    let shutdown = CancellationToken::new();
    let written = async {
        let raft = node.raft.wait(Some(Duration::from_secs(20)));
        raft.metrics(|metrics| metrics.snapshot.is_some(), "a snapshot is written").await.unwrap();
        shutdown.cancel();
    };
    tokio::join!(node.compact_log(shutdown.clone()), written);
    assert!(!node.is_snapshot_due(day), "nothing was written since");
    node.stop().await;
}

#[test]
fn a_purge_interrupted_by_a_crash_is_completed_on_start() {
    let dir = TempDir::new().unwrap();
    let open = || {
        let disk = Arc::new(RealDisk::open(dir.path().join("raft")).unwrap());
        Log::open(disk, Options::small()).unwrap().0
    };
    let log = open();
    let store = LogStore::new(log.clone());
    let [held, installed] = [0, 9].map(|index| blank_ent::<TypeConfig>(3, 1, index));
    store.append_now(VoteOf::<TypeConfig>::new(3, 1), &held).unwrap();
    // Crash after a snapshot up to entry 9 was installed and its id written, but before the log was purged.
    let (sender, written) = std::sync::mpsc::channel();
    let meta = orch_model::document::encode(&installed.log_id).unwrap();
    log.set_meta(meta, Box::new(move |result| sender.send(result).unwrap()));
    written.recv().unwrap().unwrap();
    drop((store, log));

    let store = LogStore::new(open());
    assert_eq!(store.last_log_id().unwrap(), Some(held.log_id));
    store.finish_purge().unwrap();
    assert_eq!(store.last_log_id().unwrap(), Some(installed.log_id));
    drop(store);
    assert_eq!(LogStore::new(open()).last_log_id().unwrap(), Some(installed.log_id));
}
