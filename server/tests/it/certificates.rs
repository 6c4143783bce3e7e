//! Certificates of servers.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::time::Duration;

use orch_model::enrolment::AgentId;
use orch_model::keyring::RootKey;
use orch_proto::heartbeat;
use orch_proto::v1::raft_client::RaftClient;
use orch_proto::v1::server_frame::Frame;
use orch_proto::v1::{ClientFrame, Envelope, Hello, SnapshotId, client_frame};
use orch_server::Config;
use orch_state::commands::{ChangeRootKeys, FormerKey};
use orch_state::{Command, RULES};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::cluster::{
    Member, has_job, leader_of, register, servers, servers_with, stale, wait_for, wait_for_certificates,
};
use crate::node::{channel, connect};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_was_away_while_the_authority_was_replaced_returns() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    wait_for_certificates(&members).await;
    let away = (leader + 1) % 3;
    members[away].stop().await;
    let plane = members[leader].plane();
    let index = plane.rotate_authority().await.unwrap();
    let view = stale(&plane).await;
    let first = register(&plane, "during", 1);
    assert_eq!(view.certificate_authorities().count(), 2);
    first.await.unwrap();
    wait_for("the former authority is retired", || async {
        let view = stale(&plane).await;
        let valid: Vec<_> = view.certificate_authorities().map(|authority| authority.create_index).collect();
        valid == [index]
    })
    .await;
    members[away].restart().await;
    let returned = members[away].plane();
    wait_for("the server has a new certificate", || async {
        stale(&returned).await.certificate_authority().is_some_and(|authority| authority.create_index == index)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_server_loses_its_certificate_and_gets_another_when_it_joins_again() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    wait_for_certificates(&members).await;
    let plane = members[leader].plane();
    let removed = (leader + 1) % 3;
    let address = members[removed].config.rpc_advertise.clone();
    let peers = plane.raft_configuration(orch_http::Consistency::Linearizable).await.unwrap().servers;
    let id = peers.into_iter().find(|peer| peer.address == address).unwrap().id;
    let certificates = async || {
        let view = stale(&plane).await;
        let servers = view.enrolled_agents().filter(|agent| matches!(agent.id, AgentId::Server(_)));
        servers.map(|agent| (agent.id.to_string(), agent.is_revoked)).collect::<Vec<_>>()
    };
    let own = format!("server {id}");
    wait_for("the server counts as a member", || async {
        stale(&plane).await.enrolled_agents().filter(|agent| agent.has_joined).count() == 3
    })
    .await;
    plane.remove_peer(&id).await.unwrap();
    wait_for("its certificate is revoked", || async { certificates().await.contains(&(own.clone(), true)) }).await;
    members[removed].stop().await;
    members[removed].restart().await;
    wait_for("it has joined again", || async {
        let peers = plane.raft_configuration(orch_http::Consistency::Stale).await.unwrap().servers;
        peers.iter().any(|peer| peer.address == address && peer.id != id && peer.voter)
    })
    .await;
    assert_eq!(certificates().await.iter().filter(|(_, is_revoked)| !is_revoked).count(), 3);
}

/// TCP proxy from `listen` to `target`. Connections wait until `is_open` is true, except those of servers without a certificate.
async fn relay(listen: SocketAddr, target: SocketAddr, is_open: watch::Receiver<bool>) {
    let listener = TcpListener::bind(listen).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let mut is_open = is_open.clone();
            tokio::spawn(async move {
                let mut hello = [0; 4096];
                from.peek(&mut hello).await?;
                let is_formation = hello.windows(14).any(|protocol| protocol == b"orch-formation");
                if is_formation || is_open.wait_for(|is_open| *is_open).await.is_ok() {
                    tokio::io::copy_bidirectional(&mut from, &mut TcpStream::connect(target).await?).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_elected_before_it_has_a_certificate_gets_one() {
    // With four others to ask in vain, a server that does not give up its request outlasts `wait_for`.
    let mut members = servers_with(5, |config| config.rpc_bind.set_port(4648)).await;
    let is_open = watch::Sender::new(false);
    for Member { config, .. } in &members {
        relay(config.rpc_advertise.parse().unwrap(), config.rpc_bind, is_open.subscribe()).await;
    }
    let first = leader_of(&members).await;
    let certificate = members[first].config.data_dir.join("tls/certificate.pem");
    wait_for("the first leader has a certificate", || async { certificate.exists() }).await;
    members[first].stop().await;
    let second = leader_of(&members).await;
    let plane = members[second].plane();
    wait_for("the second leader has recorded itself", || async { stale(&plane).await.enrolled_agents().count() == 2 })
        .await;
    register(&plane, "meanwhile", 1).await.unwrap();
    members[first].restart().await;
    wait_for("the first leader follows the second", || async { has_job(&members[first], "meanwhile") }).await;

    is_open.send_replace(true);
    wait_for_certificates(&members).await;
    register(&members[first].plane(), "afterwards", 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_follower_that_alone_can_use_the_first_root_key_creates_the_authority() {
    let keystore = |config: &Config| config.data_dir.join("keystore");
    let other_cluster = servers(1).await;
    wait_for_certificates(&other_cluster).await;
    let key = RootKey::clone(stale(&other_cluster[0].plane()).await.active_root_key().unwrap());
    // No server can store a key-encryption key, so none creates a root key.
    let mut members = servers_with(3, |config| symlink("nowhere", keystore(config)).unwrap()).await;
    let leader = leader_of(&members).await;
    let plane = members[leader].plane();
    wait_for("the rules know root keys", || async { stale(&plane).await.rules() >= RULES }).await;
    let former = FormerKey { id: None, rekey: false };
    plane.propose(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former })).await.unwrap();

    members.iter().for_each(|member| fs::remove_file(keystore(&member.config)).unwrap());
    let holder = &mut members[(leader + 1) % 3];
    holder.stop().await;
    fs::rename(keystore(&other_cluster[0].config), keystore(&holder.config)).unwrap();
    holder.restart().await;
    wait_for_certificates(&members).await;
}

/// CVE-2026-73500: etcd set no deadline for TLS handshakes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_does_not_finish_its_handshake_is_closed() {
    let members = servers_with(1, |config| config.rpc_limits.handshake_timeout = Duration::from_millis(200)).await;
    for beginning in [&b""[..], b"\x16", b"\x16\x03\x01", &[heartbeat::FIRST_BYTE]] {
        let mut stream = TcpStream::connect(&members[0].config.rpc_advertise).await.unwrap();
        stream.write_all(beginning).await.unwrap();
        let read = tokio::time::timeout(Duration::from_secs(10), stream.read(&mut [0; 1])).await;
        assert!(matches!(read, Ok(Ok(0) | Err(_))), "after {beginning:?}: {read:?}");
    }
}

/// CVE-2021-37218: any certificate of Nomad's CA could speak Raft.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_a_certificate_cannot_speak_raft() {
    let members = servers(1).await;
    wait_for_certificates(&members).await;
    let mut raft = RaftClient::new(channel(1, &members[0].config.rpc_advertise).await);
    let empty = Envelope::default;
    let refused = [
        raft.vote(empty()).await.err(),
        raft.pre_vote(empty()).await.err(),
        raft.append(empty()).await.err(),
        raft.transfer_leader(empty()).await.err(),
        raft.stream_append(tokio_stream::iter([empty()])).await.err(),
        raft.snapshot_progress(SnapshotId::default()).await.err(),
    ];
    for status in refused {
        let status = status.expect("the call is refused");
        assert!(status.message().contains("that of a client"), "{status:?}");
    }
}

/// CVE-2025-5187: a node of Kubernetes could change the records of others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reports_only_about_itself() {
    let members = servers(1).await;
    wait_for_certificates(&members).await;
    let mut client = connect(1, &members[0].config.rpc_advertise).await;
    let other = orch_model::testing::node(2);
    let hello = Hello {
        node_id: other.clone().build().id.as_uuid().as_bytes().to_vec(),
        description: orch_model::document::encode(&other.description()).unwrap(),
        ..Hello::default()
    };
    let frame = ClientFrame { frame: Some(client_frame::Frame::Hello(hello)) };
    let mut frames = client.session(tokio_stream::iter([frame])).await.unwrap().into_inner();
    let answer = frames.message().await.unwrap().unwrap().frame;
    assert!(matches!(&answer, Some(Frame::Close(close)) if close.reason.contains("another node")), "{answer:?}");
    assert!(stale(&members[0].plane()).await.nodes().next().is_none());
}
