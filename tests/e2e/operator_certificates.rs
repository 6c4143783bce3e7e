//! Clusters whose agents have certificates that an operator has made with `orch tls`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::cli::{binary, output};
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};

use super::SOON;

/// `orch tls` with space-separated arguments, which writes into `dir`.
#[track_caller]
fn tls(dir: &Path, args: &str) {
    let made = output(Command::new(binary()).arg("tls").args(args.split(' ')).current_dir(dir));
    assert_eq!(made.status, Some(0), "{made:?}");
}

/// The `tls` block of a `server` or `client`, with files in `dir`.
fn tls_block(dir: &Path, role: &str, more: &str) -> String {
    format!(
        "tls {{\n  rpc = true\n  verify_server_hostname = true\n  ca_file = \"{0}/nomad-agent-ca.pem\"\n  cert_file = \
         \"{0}/global-{role}-nomad.pem\"\n  key_file = \"{0}/global-{role}-nomad-key.pem\"\n{more}}}\n",
        dir.display()
    )
}

fn make_certificates(dir: &Path) {
    tls(dir, "ca create");
    tls(dir, "cert create -server");
    tls(dir, "cert create -client");
}

#[test]
fn a_cluster_with_certificates_made_by_hand_is_closed_and_keeps_its_secrets() {
    let mut cluster = Cluster::empty();
    let dir = cluster.dir().to_owned();
    make_certificates(&dir);
    let ips: Vec<_> = (0..3).map(|_| address::claim()).collect();
    for (name, ip) in ["s1", "s2", "s3"].into_iter().zip(&ips) {
        let server = cluster.agent(name, *ip, Role::Server { expect: 3, join: ips.clone() }, "");
        server.configure(&tls_block(&dir, "server", ""));
        cluster.servers.push(server);
    }
    for _ in 0..2 {
        let client = cluster.next_client("");
        client.configure(&tls_block(&dir, "client", ""));
        cluster.clients.push(client);
    }
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.spawn();
    }
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.wait_up();
    }
    let leader = cluster.wait_leader();
    cluster.api().wait_nodes(2, SOON);
    cluster.run_job(&jobs::shell("steady", 2, "exec sleep 100000", ""));
    cluster.api().wait_running("steady", 2, SOON);

    // Its own certificate authority is no way around that of the operator.
    let mut stranger = cluster.agent("stranger", address::claim(), Role::Client { servers: ips.clone() }, "");
    stranger.spawn();
    wait_for("a client without a certificate is refused", SOON, || {
        ensure!(stranger.log().contains("this cluster has certificates of its operator"), "{}", stranger.log());
        Ok(())
    });

    let closed = cluster.cli().ok(["operator", "secure"]);
    let secret = closed.lines().find_map(|line| line.trim().strip_prefix("Secret ID")).unwrap();
    let secret = secret.trim_start_matches([' ', '=']).trim().to_owned();
    let with_token =
        |agent: &Agent, args: &[&str]| output(agent.cli().command(args.iter().copied()).env("NOMAD_TOKEN", &secret));
    let put = with_token(&cluster.servers[leader], &["var", "put", "app/db", "password=s3cr3t"]);
    assert_eq!(put.status, Some(0), "{put:?}");
    cluster.servers[leader].kill();
    for server in cluster.servers.iter().filter(|server| server.is_running()) {
        wait_for("each other server can decrypt the variable", SOON, || {
            let read = with_token(server, &["var", "get", "-item=password", "app/db"]);
            ensure!(read.stdout.trim() == "s3cr3t", "{read:?}");
            Ok(())
        });
        let refused = server.cli().run(["job", "status"]);
        assert!(refused.stderr.contains("Permission denied"), "{refused:?}");
    }
    let nodes = with_token(&cluster.clients[0], &["node", "status"]).stdout;
    assert_eq!((nodes.matches("ready").count(), nodes.contains("stranger")), (2, false), "{nodes}");
}

/// From the cluster's own certificates to those of the operator, one agent at a time, and with a renewed one at the end.
#[test]
fn a_running_cluster_changes_to_certificates_made_by_hand() {
    let mut cluster = Cluster::builder().servers(3).clients(1).start();
    let dir = cluster.dir().to_owned();
    make_certificates(&dir);
    cluster.run_job(&jobs::shell("steady", 1, "exec sleep 100000", ""));
    let running = cluster.api().wait_running("steady", 1, SOON);
    let original = |agent: &Agent| fs::read_to_string(agent.dir.join("agent.hcl")).unwrap();
    let configurations: Vec<_> = cluster.servers.iter().chain(&cluster.clients).map(original).collect();
    for more in ["  rpc_upgrade_mode = true\n", ""] {
        for (at, configuration) in configurations.iter().enumerate() {
            let (agent, role) =
                if at < 3 { (&mut cluster.servers[at], "server") } else { (&mut cluster.clients[0], "client") };
            agent.terminate();
            fs::write(agent.dir.join("agent.hcl"), configuration).unwrap();
            agent.configure(&tls_block(&dir, role, more));
            agent.start();
            cluster.wait_leader();
            cluster.wait_all_up_to_date();
            cluster.api().wait_nodes(1, SOON);
        }
    }
    assert_eq!(cluster.api().wait_running("steady", 1, SOON), running);

    for name in ["global-server-nomad.pem", "global-server-nomad-key.pem"] {
        fs::remove_file(dir.join(name)).unwrap();
    }
    tls(&dir, "cert create -server -days=10");
    let server = &cluster.servers[0];
    server.signal(Signal::SIGHUP);
    wait_for("the new certificate is in use", SOON, || {
        ensure!(server.log().contains("RPC certificate reloaded"), "{}", server.log());
        Ok(())
    });
    cluster.wait_all_up_to_date();
}

#[test]
fn an_agent_with_the_certificate_of_another_role_names_the_file_and_the_way_out() {
    let cluster = Cluster::empty();
    make_certificates(cluster.dir());
    let ip = address::claim();
    let mut server = cluster.agent("s1", ip, Role::Server { expect: 1, join: vec![ip] }, "");
    server.configure(&tls_block(cluster.dir(), "client", ""));
    server.start();
    let log = server.log();
    let line = log.lines().find(|line| line.contains("lacks the DNS name")).unwrap_or_else(|| panic!("{log}"));
    for part in ["global-client-nomad.pem", "server.global.nomad", "orch tls cert create -server"] {
        assert!(line.contains(part), "{line}");
    }
}
