//! Requests that arrive before the first leader has formed the cluster, and created its root key and its CA.

use std::time::Duration;

use orch_state::RULES;
use tokio::time::{Instant, sleep};

use super::servers::Servers;
use super::{Answer, get, put, router};

const CERTIFICATES: &str = "/v1/orch/certificates";
const ROOT_KEYS: &str = "/v1/operator/keyring/keys";

/// The answer to `request`, while the leader takes a second of the paused clock for each of its first steps.
async fn during_formation(servers: &Servers, request: impl Future<Output = Answer>) -> Answer {
    let leader = async {
        sleep(Duration::from_secs(1)).await;
        servers.form(RULES);
        sleep(Duration::from_secs(1)).await;
        servers.create_authority();
    };
    tokio::join!(request, leader).0
}

#[tokio::test(start_paused = true)]
async fn reads_wait_for_the_ca_the_root_key_and_the_default_namespace() {
    for (uri, record) in [(CERTIFICATES, "/Authorities/0"), (ROOT_KEYS, "/0"), ("/v1/namespaces", "/0")] {
        let servers = Servers::just_elected();
        let router = router(Some(servers.clone()), None);
        let answer = during_formation(&servers, get(&router, uri)).await;
        assert!(answer.json().pointer(record).is_some(), "{uri}: {}", answer.body);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_the_rules_version_instead_of_taking_the_servers_for_old() {
    let servers = Servers::just_elected();
    let router = router(Some(servers.clone()), None);
    let request = put(&router, "/v1/orch/regions/join-token", r#"{"Name":"east"}"#);
    let answer = during_formation(&servers, request).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_at_its_deadline() {
    let servers = Servers::just_elected();
    servers.form(RULES);
    let began = Instant::now();
    assert_eq!(get(&router(Some(servers), None), ROOT_KEYS).await.status, 200);
    assert_eq!(began.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn stale_reads_and_the_routes_that_get_a_cluster_going_do_not_wait() {
    for knows_leader in [false, true] {
        let servers = Servers::just_elected();
        *servers.knows_leader.lock() = knows_leader;
        let router = router(Some(servers), None);
        let began = Instant::now();
        for uri in ["/v1/orch/certificates?stale", "/v1/status/leader", "/v1/agent/members", "/v1/agent/health"] {
            assert_eq!(get(&router, uri).await.status, 200, "{uri}");
        }
        assert_eq!(put(&router, "/v1/agent/join?address=127.0.0.2", "").await.status, 200);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
