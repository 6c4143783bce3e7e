//! Certificates of agents: enrolment, join tokens, revocation, and the end of plain text.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::agent::RPC_PORT;
use orch_tests::api::HTTP_PORT;
use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, Role, address, jobs, wait_for};
use serde_json::Value;

use super::SOON;

/// Where clients answer questions by DNS.
const DNS_PORT: u16 = 8600;

/// 32 bytes in base64.
const SECRET: &str = "  encrypt = \"dGhpcnR5LXR3byBieXRlcywgZm9yIHRlc3RzIG9ubHk=\"\n";

/// Waits until this many agents have certificates, and connections without one are refused.
fn wait_certified(api: &Api, count: usize) -> Value {
    wait_for("all agents have certificates", SOON, || {
        let certificates = api.get("/v1/orch/certificates")?;
        let agents = certificates["Agents"].as_array().context("no list of agents")?.len();
        ensure!(certificates["Required"] == "all" && agents == count, "{certificates}");
        Ok(certificates)
    })
}

/// What a server answers to the beginning of a connection.
fn answer_to(api: &Api, hello: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect((api.address().ip(), RPC_PORT)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    stream.write_all(hello).unwrap();
    let mut answer = Vec::new();
    // A reset is an answer as good as an end.
    let _closed = stream.read_to_end(&mut answer);
    answer
}

#[test]
fn servers_with_a_secret_and_their_clients_speak_plain_text_to_nobody() {
    let mut cluster = Cluster::builder().servers(3).clients(1).server_hcl(SECRET).start();
    let api = cluster.api();
    wait_certified(&api, 4);
    for protocol in [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"[..], b"GET / HTTP/1.1\r\n\r\n"] {
        assert_eq!(answer_to(&api, protocol), b"", "an answer in plain text");
    }
    cluster.run_job(&jobs::shell("steady", 1, "exec sleep 100000", ""));
    let running = api.wait_running("steady", 1, SOON);

    // All of them come back with the certificates that they have stored.
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.kill();
    }
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.spawn();
    }
    cluster.servers.iter_mut().for_each(|server| server.wait_up());
    cluster.wait_leader();
    cluster.api().wait_nodes(1, SOON);
    assert_eq!(cluster.api().wait_running("steady", 1, SOON), running);

    let others = cluster.servers.iter().map(|server| server.ip).collect();
    let mut stranger = cluster.agent("stranger", address::claim(), Role::Server { expect: 0, join: others }, "");
    stranger.start();
    wait_for("a server without the secret is refused", SOON, || {
        ensure!(stranger.log().contains("needs the same `server.encrypt` as the others"), "{}", stranger.log());
        Ok(())
    });
    stranger.kill();
    let token = cluster.cli().ok(["node", "join-token", "-server"]);
    stranger.configure(&format!("join_token = \"{}\"\n", token.trim()));
    stranger.start();
    wait_certified(&cluster.api(), 5);
    assert!(!stranger.log().contains(token.trim().rsplit('.').next().unwrap()), "the log has the token's secret");
    let shown = stranger.api().get_text("/v1/agent/self").unwrap();
    assert!(shown.contains("<redacted>") && !shown.contains(token.trim()), "{shown}");
}

#[test]
fn a_join_token_admits_one_node_and_a_revoked_node_is_cut_off() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    wait_certified(&api, 2);
    let token = cluster.cli().ok(["node", "join-token"]);
    let servers = vec![cluster.servers[0].ip];
    let mut clients = ["early", "late"]
        .map(|name| cluster.agent(name, address::claim(), Role::Client { servers: servers.clone() }, ""));
    for client in &clients {
        client.configure(&format!("join_token = \"{}\"\n", token.trim()));
    }
    clients[0].start();
    api.wait_nodes(2, SOON);
    clients[1].start();
    wait_for("the token is spent", SOON, || {
        ensure!(clients[1].log().contains("the join token has been used already"), "{}", clients[1].log());
        Ok(())
    });

    clients[0].kill();
    std::fs::write(clients[0].data_dir().join("client/tls/certificate.pem"), "").unwrap();
    clients[0].start();
    wait_for("a known node gets a new key despite its spent token", SOON, || {
        ensure!(cluster.servers[0].log().contains("secret of the node"), "{}", clients[0].log());
        Ok(())
    });
    api.wait_nodes(2, SOON);

    let node = clients[0].node_id(&api);
    cluster.cli().ok(["node", "revoke", &clients[0].name]);
    wait_for("the revoked node is refused", SOON, || {
        ensure!(clients[0].log().contains("is revoked"), "{}", clients[0].log());
        Ok(())
    });
    cluster.cli().ok(["node", "revoke", "-undo", &node]);
    api.wait_nodes(2, SOON);
}

#[test]
fn a_revoked_server_gets_no_further_change_of_the_state() {
    let cluster = Cluster::builder().servers(3).start();
    wait_certified(&cluster.api(), 3);
    let leader = &cluster.servers[cluster.wait_leader()];
    let revoked = cluster.servers.iter().find(|server| server.name != leader.name).unwrap();
    let peers = leader.api().get("/v1/operator/raft/configuration").unwrap()["Servers"].clone();
    let is_revoked = |peer: &&Value| text(&peer["Node"]).starts_with(&revoked.name);
    let id = text(&peers.as_array().unwrap().iter().find(is_revoked).unwrap()["ID"]);
    let cli = leader.cli();
    cli.ok(["namespace", "apply", "before"]);
    // The other two servers are a quorum without it.
    wait_for("the server has the first change", SOON, || {
        ensure!(revoked.api().get_text("/v1/namespaces?stale")?.contains("before"));
        Ok(())
    });
    assert!(cli.ok(["node", "revoke", &id]).contains("removed from the cluster"));
    cli.ok(["namespace", "apply", "after"]);
    assert!(!cli.ok(["operator", "raft", "list-peers"]).contains(&id));
    let undone = cli.run(["node", "revoke", "-undo", &id]);
    assert!(undone.stderr.contains("joins again with a token"), "{undone:?}");
    // Its own state, which it still shows.
    let namespaces = revoked.api().get("/v1/namespaces?stale").unwrap().to_string();
    assert!(namespaces.contains("before") && !namespaces.contains("after"), "{namespaces}");
}

/// The fingerprints of the valid authorities.
fn authorities(api: &Api) -> Vec<String> {
    let certificates = api.get("/v1/orch/certificates").unwrap();
    certificates["Authorities"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|authority| text(&authority["Fingerprint"]))
        .collect()
}

#[test]
fn a_new_authority_reaches_all_agents_and_those_that_were_away_return() {
    let mut cluster = Cluster::builder().servers(3).clients(2).start();
    let api = cluster.api();
    wait_certified(&api, 5);
    cluster.run_job(&jobs::shell("steady", 2, "exec sleep 100000", ""));
    let running = api.wait_running("steady", 2, SOON);
    let former = authorities(&api);
    let shown = cluster.cli().ok(["tls", "ca", "show"]);
    let follower = (cluster.wait_leader() + 1) % 3;
    let leader = cluster.wait_leader();
    cluster.servers[follower].kill();
    cluster.clients[0].kill();

    let api = cluster.servers[leader].api();
    let cli = cluster.servers[leader].cli();
    wait_for("the absence of the client is noticed", SOON, || {
        ensure!(api.nodes()?.iter().filter(|node| node.is_ready()).count() == 1);
        Ok(())
    });
    cli.ok(["tls", "ca", "rotate"]);
    wait_for("the former authority is retired", Duration::from_secs(60), || {
        let now = authorities(&api);
        ensure!(now.len() == 1 && now != former, "{now:?}");
        Ok(())
    });
    assert_ne!(cli.ok(["tls", "ca", "show"]), shown);

    cluster.servers[follower].start();
    cluster.clients[0].start();
    api.wait_nodes(2, SOON);
    assert_eq!(api.wait_running("steady", 2, SOON).len(), running.len());
    // The others may still accept its old certificate at first, and refuse it once they have heard of the change.
    wait_for("the server is up to date", SOON, || {
        let known = cluster.servers[follower].api().get("/v1/orch/certificates")?;
        ensure!(known["Authorities"] == api.get("/v1/orch/certificates")?["Authorities"], "{known}");
        Ok(())
    });
}

#[test]
fn clients_of_a_lost_cluster_return_once_its_backup_and_keys_are_restored() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    wait_certified(&cluster.api(), 2);
    cluster.run_job(&jobs::shell("steady", 1, "exec sleep 100000", ""));
    let running = cluster.api().wait_running("steady", 1, SOON);
    let backup = cluster.dir().join("state.snap");
    cluster.cli().ok(["operator", "snapshot", "save", backup.to_str().unwrap()]);
    cluster.servers[0].kill();

    let lost = &cluster.servers[0];
    let mut new = cluster.agent("new", lost.ip, Role::Server { expect: 1, join: Vec::new() }, "");
    new.start();
    wait_for("the new cluster has an authority", SOON, || {
        ensure!(authorities(&new.api()).len() == 1);
        Ok(())
    });
    new.cli().ok(["operator", "snapshot", "restore", backup.to_str().unwrap()]);
    let keystore = |agent: &Agent| agent.data_dir().join("server/keystore");
    for key in fs::read_dir(keystore(lost)).unwrap() {
        let key = key.unwrap();
        fs::copy(key.path(), keystore(&new).join(key.file_name())).unwrap();
    }
    new.api().wait_nodes(1, SOON);
    assert_eq!(new.api().wait_running("steady", 1, SOON), running);
}

#[test]
fn a_closed_cluster_asks_requests_and_new_agents_for_tokens() {
    let mut cluster = Cluster::builder().servers(1).clients(2).start();
    let api = cluster.api();
    wait_certified(&api, 3);
    // This client is away while the certificate authority is replaced.
    cluster.clients[1].terminate();
    wait_for("its absence is noticed", SOON, || {
        ensure!(api.nodes()?.iter().filter(|node| node.is_ready()).count() == 1);
        Ok(())
    });
    cluster.run_job(&jobs::shell("steady", 1, "exec sleep 100000", ""));
    let running = api.wait_running("steady", 1, SOON);
    let former = authorities(&api);
    let node = cluster.clients[0].node_id(&api);

    let closed = cluster.cli().ok(["operator", "secure"]);
    assert!(closed.contains(&node), "{closed}");
    let secret = closed.lines().find_map(|line| line.trim().strip_prefix("Secret ID")).unwrap();
    let secret = secret.trim_start_matches([' ', '=']).trim().to_owned();
    let with_token = |agent: &Agent, args: &[&str]| {
        orch_tests::cli::output(agent.cli().command(args.iter().copied()).env("NOMAD_TOKEN", &secret))
    };
    for agent in [&cluster.servers[0], &cluster.clients[0]] {
        wait_for("requests without a token are refused", SOON, || {
            let refused = agent.cli().run(["job", "status"]);
            ensure!(refused.status == Some(1) && refused.stderr.contains("Permission denied"), "{refused:?}");
            Ok(())
        });
        let allowed = with_token(agent, &["job", "status"]);
        assert!(allowed.stdout.contains("steady"), "{allowed:?}");
    }
    let again = with_token(&cluster.servers[0], &["operator", "secure"]);
    assert!(again.stderr.contains("closed already"), "{again:?}");

    let servers = vec![cluster.servers[0].ip];
    let mut stranger = cluster.agent("stranger", address::claim(), Role::Client { servers }, "");
    stranger.spawn();
    wait_for("a client without a token is refused", SOON, || {
        ensure!(stranger.log().contains("a new client needs a token in ORCH_JOIN_TOKEN"), "{}", stranger.log());
        Ok(())
    });
    stranger.kill();
    let token = with_token(&cluster.servers[0], &["node", "join-token"]).stdout;
    stranger.configure(&format!("join_token = \"{}\"\n", token.trim()));
    stranger.spawn();
    wait_for("the client has joined, and the other one has kept its task", SOON, || {
        let nodes = with_token(&cluster.servers[0], &["node", "status"]).stdout;
        ensure!(nodes.matches("ready").count() == 2, "{nodes}");
        let authority = with_token(&cluster.servers[0], &["operator", "api", "/v1/orch/certificates"]).stdout;
        ensure!(!authority.contains(&former[0]), "the former authority is valid");
        let job = with_token(&cluster.servers[0], &["job", "status", "steady"]).stdout;
        ensure!(job.contains(&running[0].id[..8]) && job.contains("running"), "{job}");
        Ok(())
    });
    cluster.clients[1].spawn();
    wait_for("the client that was away returns without a token", SOON, || {
        let nodes = with_token(&cluster.servers[0], &["node", "status"]).stdout;
        ensure!(nodes.matches("ready").count() == 3, "{nodes}");
        Ok(())
    });
}

/// The ports on which a process listens.
fn listening_ports(pid: i32) -> BTreeSet<u16> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    let open: BTreeSet<_> =
        files.filter_map(|file| Some(fs::read_link(file.path()).ok()?.display().to_string())).collect();
    let sockets = ["tcp", "tcp6"].map(|kind| fs::read_to_string(format!("/proc/{pid}/net/{kind}")).unwrap_or_default());
    let port = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let is_own = fields.get(3) == Some(&"0A") && open.contains(&format!("socket:[{}]", fields.get(9)?));
        is_own.then(|| u16::from_str_radix(fields[1].rsplit_once(':')?.1, 16).ok()).flatten()
    };
    sockets.iter().flat_map(|table| table.lines()).filter_map(port).collect()
}

/// CVE-2025-46599: a changed default of k3s opened a port without authentication. CVE-2020-7218: connections of strangers used
/// up the resources of Nomad's agents.
#[test]
fn agents_listen_on_the_documented_ports_only_and_answer_in_spite_of_silent_strangers() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    wait_certified(&api, 2);
    assert_eq!(listening_ports(cluster.servers[0].pid()), BTreeSet::from([HTTP_PORT, RPC_PORT]));
    assert_eq!(listening_ports(cluster.clients[0].pid()), BTreeSet::from([HTTP_PORT, DNS_PORT]));
    let silent: Vec<_> = (0..900)
        .map(|_| TcpStream::connect((api.address().ip(), RPC_PORT)).expect("the port accepts connections"))
        .collect();
    assert!(api.with_timeout(Duration::from_secs(5)).leader().is_ok());
    drop(silent);
}

#[test]
fn a_join_token_for_both_roles_admits_a_client_too() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let token = cluster.cli().ok(["node", "join-token", "-server", "-client"]);
    let mut client = cluster.next_client("");
    client.configure(&format!("join_token = \"{}\"\n", token.trim()));
    client.start();
    cluster.api().wait_nodes(1, SOON);
    assert!(cluster.servers[0].log().contains("trust=\"join token\""), "{}", cluster.servers[0].log());
}
