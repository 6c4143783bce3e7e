//! The three secured servers in `tests/released/9ba75275`. They have no snapshot, and have stored no committed index.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use orch_tests::lan::Lan;
use orch_tests::{Agent, Api, Cluster, Role, wait_for};
use serde_json::{Value, json};

use crate::SOON;
use crate::released::{self, MESHED};

/// The addresses that the servers had. Each test has a network of its own.
const SERVERS: [Ipv4Addr; 3] =
    [Ipv4Addr::new(127, 77, 2, 1), Ipv4Addr::new(127, 77, 2, 2), Ipv4Addr::new(127, 77, 2, 3)];

/// Longer than the certificates of agents last.
const FORTY_DAYS: Duration = Duration::from_secs(40 * 24 * 3600);

/// The servers with their data. They are not started.
fn stopped_servers() -> Cluster {
    let mut cluster = Cluster::empty();
    for (ip, name) in SERVERS.into_iter().zip(["peer1", "peer2", "peer3"]) {
        let server = cluster.agent(name, ip, Role::Server { expect: 3, join: SERVERS.into() }, released::SERVER);
        MESHED.unpack(name, &server.data_dir());
        let snapshots = fs::read_dir(server.data_dir().join("server/snapshots")).unwrap();
        assert_eq!(snapshots.count(), 0, "{name} was recorded with a snapshot");
        cluster.servers.push(server);
    }
    cluster
}

#[test]
fn after_forty_days_a_lone_server_serves_nobody_and_all_three_return() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = stopped_servers();
    for server in &mut cluster.servers {
        MESHED.set_clock(server, FORTY_DAYS);
    }
    cluster.servers[0].start();
    check_every_route_is_refused(&cluster.servers[0]);
    cluster.servers[1..].iter_mut().for_each(Agent::start);
    check_contents(&cluster);
}

/// The recording is older than the ten years of its CA.
#[test]
fn after_their_ca_has_expired_all_three_return() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = stopped_servers();
    cluster.servers.iter_mut().for_each(Agent::start);
    check_contents(&cluster);
}

/// Calls each route of the release without a token.
fn check_every_route_is_refused(server: &Agent) {
    let routes = fs::read_to_string(MESHED.file("routes.txt")).unwrap();
    let routes: Vec<_> = routes.lines().filter(|line| !line.contains(" /v1/agent/health")).collect();
    // Each request waits a few seconds for a leader. One address may have 100 connections.
    for several in routes.chunks(90) {
        std::thread::scope(|scope| {
            for line in several {
                let api = server.api();
                scope.spawn(move || check_route_is_refused(&api, line));
            }
        });
    }
}

fn check_route_is_refused(api: &Api, line: &str) {
    let words: Vec<_> = line.split(' ').collect();
    let (method, pattern) = (words[0], words[1]);
    let parts: Vec<_> = pattern.split('/').map(|part| if part.starts_with('{') { "kept" } else { part }).collect();
    // With `stale`, a read needs no leader.
    let path = format!("{}?stale", parts.join("/"));
    let status = api.send(method, &path, &Value::Null).map(|response| response.status);
    assert!(matches!(status, Ok(503)), "{method} {path}: {status:?}");
}

fn check_contents(cluster: &Cluster) {
    for server in &cluster.servers {
        let api = server.api().with_token(MESHED.known("peers_management"));
        // The read is linearizable, so it needs a leader that this server reaches.
        let variable = wait_for(&format!("{} has the variable", server.name), SOON, || api.get("/v1/var/db/main"));
        assert_eq!(variable["Items"], json!({ "password": "of-the-peers" }));
        wait_for(&format!("{} has the job", server.name), SOON, || api.get("/v1/job/kept"));
        assert_eq!(server.api().send("GET", "/v1/job/kept?stale", &Value::Null).unwrap().status, 403);
    }
}
