//! Key-encryption keys that servers have lost.

use std::fs;
use std::sync::Arc;

use orch_http::ControlPlane;
use orch_model::ids::Secret;
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::variable::Variable;
use orch_state::Command;
use orch_state::commands::{ChangeVariable, VariableChange};

use crate::backup::{restore, save};
use crate::cluster::{Member, leader_of, register, servers, stale, wait_for, wait_for_certificates};

/// Writes a variable, whose encrypted items are returned.
async fn put_variable(plane: &Arc<dyn ControlPlane>) -> Sealed {
    wait_for("there is a keyring", || async { plane.seal(b"", b"").is_ok() }).await;
    let items = plane.seal(&context(), b"secret").unwrap();
    let change =
        VariableChange::Put { items: items.clone(), check_index: None, lock: None, same_since: None, readers: None };
    let command = ChangeVariable { namespace: "default".into(), path: "a".into(), change };
    plane.propose(Command::ChangeVariable(Box::new(command))).await.unwrap();
    items
}

fn context() -> Vec<u8> {
    SealedRecord::Variable { namespace: "default".into(), path: "a".into() }.seal_context()
}

async fn restart_without_keys(member: &mut Member) {
    member.stop().await;
    fs::remove_dir_all(member.config.data_dir.join("keystore")).unwrap();
    member.restart().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_has_lost_its_key_gets_it_from_another() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    let items = put_variable(&members[leader].plane()).await;
    wait_for_certificates(&members).await;
    let follower = (leader + 1) % 3;
    let has_key = |member: &Member| member.plane().open(&context(), &items).is_ok();
    wait_for("the follower has the key", || async { has_key(&members[follower]) }).await;
    restart_without_keys(&mut members[follower]).await;
    wait_for("it has the key again", || async { has_key(&members[follower]) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_have_all_lost_the_key_serve_everything_else_until_they_get_the_recovery_key() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    let plane = members[leader].plane();
    let items = put_variable(&plane).await;
    wait_for_certificates(&members).await;
    assert!(stale(&plane).await.unrecoverable_key().is_some(), "backups warn");
    let recovery_key = plane.new_recovery_key(false).await.unwrap();
    assert!(stale(&plane).await.unrecoverable_key().is_none());
    let second = plane.new_recovery_key(false).await.unwrap_err().to_string();
    assert!(second.contains("cannot be shown again"), "{second}");
    drop(plane);
    for member in &mut members {
        wait_for("the member has the key", || async { member.plane().open(&context(), &items).is_ok() }).await;
        member.stop().await;
        fs::remove_dir_all(member.config.data_dir.join("keystore")).unwrap();
    }
    for member in &mut members {
        member.restart().await;
    }
    let leader = leader_of(&members).await;
    let plane = members[leader].plane();
    register(&plane, "web", 1).await.unwrap();
    let error = plane.open(&context(), &items).unwrap_err().to_string();
    assert!(error.contains("`orch operator keyring recover` takes the recovery key"), "{error}");
    assert!(plane.seal(b"", b"").is_err());
    assert_eq!(stale(&plane).await.root_keys().count(), 1, "nothing is replaced or deleted");

    let mistyped = recovery_key.reveal().replace("orch-recovery-", "orch-recovery-0");
    let error = plane.recover_keys(Secret::new(mistyped)).await.unwrap_err().to_string();
    assert!(error.contains("mistyped"), "{error}");
    plane.recover_keys(recovery_key).await.unwrap();
    assert_eq!(plane.open(&context(), &items).unwrap(), b"secret");
    for member in &members {
        wait_for("all servers have the key", || async { member.plane().open(&context(), &items).is_ok() }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recovery_key_opens_a_backup_in_a_new_cluster() {
    let old = servers(1).await;
    let plane = old[0].plane();
    let items = put_variable(&plane).await;
    let recovery_key = plane.new_recovery_key(false).await.unwrap();
    let backup = save(&plane).await;
    let new = servers(1).await;
    let plane = new[0].plane();
    put_variable(&plane).await;
    let of_new_cluster = plane.new_recovery_key(false).await.unwrap();
    restore(&plane, &backup).await;
    let view = stale(&plane).await;
    let restored: &Variable = view.variable(&"default".into(), "a").unwrap();
    assert_eq!(restored.items, items);
    assert!(plane.open(&context(), &items).is_err());
    let error = plane.recover_keys(of_new_cluster).await.unwrap_err().to_string();
    assert!(error.contains("but the present secrets need"), "it opens the key of the new cluster only: {error}");
    plane.recover_keys(recovery_key).await.unwrap();
    assert_eq!(plane.open(&context(), &items).unwrap(), b"secret");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recovery_key_also_opens_the_own_secrets_of_a_cluster_that_was_restored() {
    let first = servers(1).await;
    put_variable(&first[0].plane()).await;
    let recovery_key = first[0].plane().new_recovery_key(false).await.unwrap();
    let second = servers(1).await;
    let plane = second[0].plane();
    // Like the key of its CA, by which its clients return.
    let of_second = put_variable(&plane).await;
    restore(&plane, &save(&first[0].plane()).await).await;
    let recovered = plane.recover_keys(recovery_key.clone()).await.unwrap();
    wait_for("all root keys have the recovered key", || async {
        stale(&plane).await.root_keys().all(|key| key.wrapped[0].wrapped_by == recovered[0])
    })
    .await;

    let third = servers(1).await;
    restore(&third[0].plane(), &save(&plane).await).await;
    third[0].plane().recover_keys(recovery_key).await.unwrap();
    assert_eq!(third[0].plane().open(&context(), &of_second).unwrap(), b"secret");
}
