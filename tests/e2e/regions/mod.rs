//! Regions of real agents: joining them, requests between them, replication, and jobs that run in several.

mod forwarding;
mod replication;
mod rollouts;

use std::net::Ipv4Addr;

use anyhow::ensure;
use orch_tests::{Agent, Api, Cli, Cluster, Role, address, wait_for};
use serde_json::Value;

use crate::SOON;

/// A region is away after three times this.
const GRACE: &str = "heartbeat_grace = \"3s\"\n";

/// A server that is not started yet. `in_server` stands in its `server` block, `beside` after it.
fn server(cluster: &Cluster, name: &str, region: &str, ip: Ipv4Addr, in_server: &str, beside: &str) -> Agent {
    let server = cluster.agent(name, ip, Role::Server { expect: 1, join: Vec::new() }, &format!("{GRACE}{in_server}"));
    server.configure(&format!("region = \"{region}\"\n{beside}\n"));
    server
}

/// Starts the only server of a region, and returns its position in `cluster.servers`.
fn start_server(cluster: &mut Cluster, region: &str, in_server: &str, beside: &str) -> usize {
    let mut server = server(cluster, &format!("s-{region}"), region, address::claim(), in_server, beside);
    server.start();
    wait_for("a leader", SOON, || server.api().leader());
    cluster.servers.push(server);
    cluster.servers.len() - 1
}

/// Starts a client of the server at this position.
fn start_client(cluster: &mut Cluster, server: usize, region: &str) {
    let servers = vec![cluster.servers[server].ip];
    let mut client = cluster.agent(&format!("c-{region}"), address::claim(), Role::Client { servers }, "");
    client.configure(&format!("region = \"{region}\"\n"));
    client.start();
    cluster.clients.push(client);
    cluster.servers[server].api().wait_nodes(1, SOON);
}

/// The joined regions `west` and `east`, in this order, each with a server and a client.
fn two_regions(beside_west: &str) -> Cluster {
    let mut cluster = Cluster::empty();
    for (region, beside) in [("west", beside_west), ("east", "")] {
        let server = start_server(&mut cluster, region, "", beside);
        start_client(&mut cluster, server, region);
    }
    join(&cluster.servers[1], "east", "", &cluster.servers[0], "");
    cluster
}

/// The standard output of a command whose arguments are separated by spaces.
#[track_caller]
fn ok(cli: &Cli, line: &str) -> String {
    cli.ok(line.split_whitespace())
}

/// The standard error of a command that fails.
#[track_caller]
fn refused(cli: &Cli, line: &str) -> String {
    let output = cli.run(line.split_whitespace());
    assert_eq!(output.status, Some(1), "{output:?}");
    output.stderr
}

/// A token of `server` for `region`, once the server has its certificate.
fn token_for(server: &Agent, region: &str, flags: &str) -> String {
    wait_for("a token for a region", SOON, || {
        let output = server.cli().run(format!("region join-token {flags} {region}").split_whitespace());
        ensure!(output.status == Some(0), "{output:?}");
        Ok(output.stdout.trim().to_owned())
    })
}

/// Joins the region of `joining`, which is `region`, to that of `other`. Each has the flags for its commands.
pub(crate) fn join(joining: &Agent, region: &str, own_flags: &str, other: &Agent, other_flags: &str) {
    token_for(joining, "unused", own_flags);
    let token = token_for(other, region, other_flags);
    ok(&joining.cli(), &format!("server join {own_flags} -region-token={token} {}", other.ip));
}

/// Waits until the values of `field` in the list at `path` are `expected`.
#[track_caller]
fn wait_for_list(api: &Api, path: &str, field: &str, expected: &[&str]) -> Value {
    wait_for(&format!("{path} has {field} {expected:?}"), SOON, || {
        let list = api.get(path)?;
        let found: Vec<_> = list.as_array().into_iter().flatten().map(|item| &item[field]).collect();
        ensure!(found == expected, "{list}");
        Ok(list)
    })
}
