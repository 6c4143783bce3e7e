//! What other users and other machines get from an agent with default settings.

use anyhow::{Result, ensure};
use orch_tests::lan::{self, Lan};
use orch_tests::{Cluster, Role, address, wait_for};

use crate::SOON;
use crate::private::{owner_token, start_private};

/// The status of a request with `curl`, which `prefix` runs.
fn status(prefix: &str, arguments: &str) -> Result<String> {
    lan::shell(&format!("{prefix} curl -s -o /dev/null -w '%{{http_code}}' {arguments}"))
}

#[test]
fn a_dev_agent_serves_the_caller_of_sudo_and_no_other_user() -> Result<()> {
    let mut cluster = Cluster::empty();
    let mut dev = cluster.agent("dev", address::claim(), Role::Dev, "");
    dev.use_default_access();
    dev.wrap("env SUDO_UID=12345");
    dev.start();
    let jobs = format!("http://{}:4646/v1/jobs", dev.ip);
    let as_user = |uid: u32| format!("setpriv --reuid={uid} --regid={uid} --clear-groups");
    assert_eq!([status(&as_user(12345), &jobs)?, status(&as_user(12346), &jobs)?], ["200", "403"]);
    cluster.servers.push(dev);
    Ok(())
}

#[test]
fn another_machine_needs_https_and_the_owners_token_and_joins_by_a_token() -> Result<()> {
    let lan = Lan::enter()?;
    let other = lan.machine(2)?;
    let mut cluster = Cluster::empty();
    let server = start_private(&cluster, "s1", Lan::ADDRESS, Role::Both, "");
    let token = owner_token(&server);
    let api = server.api().with_token(token);
    api.wait_nodes(1, SOON);
    let ca = cluster.dir().join("ca.pem");
    std::fs::write(&ca, server.cli().ok(["tls", "ca", "show"]))?;
    let remote = |arguments: String| other.within(|| status("", &arguments));
    let [plain, encrypted] =
        ["http", "https"].map(|scheme| format!("--cacert {} {scheme}://{}:4646", ca.display(), server.ip));
    let with_token = format!("-H 'X-Nomad-Token: {token}'");
    assert_eq!(remote(format!("{plain}/v1/agent/health"))?, "200");
    assert_eq!(remote(format!("{plain}/v1/jobs {with_token}"))?, "403");
    assert_eq!(remote(format!("{encrypted}/v1/jobs"))?, "403");
    assert_eq!(remote(format!("{encrypted}/v1/jobs {with_token}"))?, "200");

    let role = Role::Client { servers: vec![server.ip] };
    let mut client = other.within(|| start_private(&cluster, "c1", other.ip, role, ""));
    wait_for("the client is told how to join", SOON, || {
        ensure!(client.log().contains("`orch node join-token` makes one"), "{}", client.log());
        Ok(())
    });
    assert_eq!(api.nodes()?.len(), 1);
    assert_eq!(
        lan::shell(&format!("curl -s -o /dev/null -w '%{{http_code}}' http://{}:4646/v1/agent/self", other.ip))?,
        "403"
    );
    client.terminate();
    client.configure(&format!("join_token = {:?}\n", server.cli().ok(["node", "join-token"]).trim()));
    other.within(|| client.start());
    api.wait_nodes(2, SOON);
    cluster.servers.push(server);
    cluster.clients.push(client);
    Ok(())
}

#[test]
fn a_web_page_whose_name_resolves_to_an_open_agent_is_refused() -> Result<()> {
    let _lan = Lan::enter()?;
    let mut cluster = Cluster::empty();
    let mut server = cluster.agent("s1", Lan::ADDRESS, Role::Server { expect: 1, join: Vec::new() }, "");
    server.start();
    let jobs = format!("http://{}:4646/v1/jobs", server.ip);
    let page = format!("-H 'Host: pages.example' -H 'X-Nomad-Token: any' {jobs}");
    assert_eq!([status("", &jobs)?, status("", &page)?], ["200", "403"]);
    let problems = server.api().get("/v1/orch/overview")?["Problems"].clone();
    assert_eq!(problems[0]["Title"], "Open to all");
    cluster.servers.push(server);
    Ok(())
}
