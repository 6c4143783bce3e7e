//! Servers whose addresses change.

use std::net::SocketAddr;

use orch_http::Consistency;

use crate::cluster::{Member, key, leader_of, own_address, register, servers, stale, wait_for, wait_for_certificates};

fn set_address(member: &mut Member, addr: SocketAddr) {
    member.config.rpc_bind = addr;
    member.config.rpc_advertise = addr.to_string();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_lost_when_restarted_servers_swap_addresses() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    let behind = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    members[behind].stop().await;
    for number in 0..20 {
        register(&members[leader].plane(), &format!("job-{number}"), 0).await.unwrap();
    }
    members[other].stop().await;
    members[leader].stop().await;
    let one = members[behind].config.rpc_bind;
    let two = members[other].config.rpc_bind;
    set_address(&mut members[behind], two);
    set_address(&mut members[other], one);
    // The server with the shortest log starts first, at the address of another one.
    for number in [behind, leader, other] {
        members[number].restart().await;
    }
    leader_of(&members).await;
    for member in &members {
        let view = member.plane().view(Consistency::Linearizable).await.unwrap();
        assert_eq!(view.jobs().count(), 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_with_a_new_address_counts_towards_the_quorum() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    let moved = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    members[moved].stop().await;
    set_address(&mut members[moved], own_address());
    members[moved].restart().await;
    let new_address = members[moved].config.rpc_advertise.clone();
    wait_for("the new address is in the membership", || {
        let plane = members[leader].plane();
        let new_address = new_address.clone();
        async move { plane.peers().await.unwrap().contains(&new_address) }
    })
    .await;
    members[other].stop().await;
    register(&members[leader].plane(), "after", 0).await.unwrap();
    wait_for("the moved server has the job", || {
        let plane = members[moved].plane();
        async move { stale(&plane).await.job(&key("after")).is_some() }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_servers_can_restart_with_new_configured_addresses() {
    let mut members = servers(3).await;
    leader_of(&members).await;
    wait_for_certificates(&members).await;
    register(&members[0].plane(), "before", 0).await.unwrap();
    for member in &mut members {
        member.stop().await;
    }
    let addresses: Vec<_> = members.iter().map(|_| own_address()).collect();
    for (member, addr) in members.iter_mut().zip(&addresses) {
        set_address(member, *addr);
        member.config.retry_join = addresses.iter().map(ToString::to_string).collect();
        member.restart().await;
    }
    leader_of(&members).await;
    let view = members[0].plane().view(Consistency::Linearizable).await.unwrap();
    assert_eq!(view.jobs().count(), 1);
}
