//! A cluster with default settings is private: it serves only its owner.

use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, ensure};
use orch_tests::{Agent, Cluster, Role, address, wait_for};
use serde_json::Value;

use super::SOON;

const ENCRYPT: &str = "encrypt = \"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\"";

/// The task writes a variable through its socket, tries the same at the agents' ports, and asks for the cluster's secrets.
const JOB: &str = r#"
job "writer" {
  group "app" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args = ["-c", <<-EOT
          put() { curl -s -o /dev/null -w '%%{http_code} ' -X PUT -d '{"Items":{"a":"b"}}' -H "X-Nomad-Token: $NOMAD_TOKEN" "$@"; }
          put --unix-socket secrets/api.sock http://x/v1/var/shared
          put http://CLIENT:4646/v1/var/shared
          put http://SERVER:4646/v1/var/shared
          for path in orch/owner-token operator/snapshot; do put -X GET --unix-socket secrets/api.sock http://x/v1/$path; done
          for path in orch/join-token acl/identity/client-introduction-token volume/host/register; do
            put --unix-socket secrets/api.sock http://x/v1/$path
          done
          put -X GET --max-time 5 --unix-socket secrets/api.sock 'http://x/v1/jobs?index=999999&wait=1s'
          echo done
          exec sleep 1000000
        EOT
        ]
      }
      identity {
        env = true
      }
    }
  }
}
"#;

pub(crate) fn start_private(cluster: &Cluster, name: &str, ip: std::net::Ipv4Addr, role: Role, extra: &str) -> Agent {
    let mut agent = cluster.agent(name, ip, role, extra);
    agent.use_default_access();
    agent.start();
    agent
}

/// The owner's token, as the command on a server prints it.
pub(crate) fn owner_token(server: &Agent) -> &'static str {
    let token = wait_for("the owner's token is stored", SOON, || {
        let output = server.cli().run(["operator", "owner-token"]);
        ensure!(output.status == Some(0), "{output:?}");
        Ok(output.stdout.trim().to_owned())
    });
    token.leak()
}

/// One server, and a client on its machine.
fn server_and_client() -> (Cluster, &'static str) {
    let mut cluster = Cluster::empty();
    let server = start_private(&cluster, "s1", address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
    let client = start_private(&cluster, "c1", address::claim(), Role::Client { servers: vec![server.ip] }, "");
    let token = owner_token(&server);
    server.api().with_token(token).wait_nodes(1, SOON);
    cluster.servers.push(server);
    cluster.clients.push(client);
    (cluster, token)
}

fn status(agent: &Agent, token: &'static str, path: &str) -> u16 {
    agent.api().with_token(token).send("GET", path, &Value::Null).unwrap().status
}

#[test]
fn only_the_owner_is_served_until_the_cluster_is_secured() {
    let (cluster, token) = server_and_client();
    let [server, client] = [&cluster.servers[0], &cluster.clients[0]];
    let file = server.data_dir().join("owner-token");
    assert_eq!(std::fs::read_to_string(&file).unwrap().trim(), token);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o007, 0);
    for agent in [server, client] {
        for path in ["/v1/jobs", "/v1/agent/self"] {
            assert_eq!([status(agent, "", path), status(agent, token, path)], [403, 200], "{} {path}", agent.name);
        }
        assert_eq!(status(agent, "", "/v1/agent/health"), 200);
    }
    server.cli().assert_refused(&["job", "status", "-token="], "sudo orch operator owner-token");
    server.cli().wait_shown(&["agent-info"], &["access = private"]);

    // The browser is signed in by a secret that works once.
    let url = server.cli().ok(["ui", "-show-url"]);
    let once = url.trim().rsplit_once("ott=").unwrap().1;
    let body = serde_json::json!({ "OneTimeSecretID": once });
    assert_eq!(server.api().put("/v1/acl/token/onetime/exchange", &body).unwrap()["Token"]["SecretID"], token);

    let secured = server.cli().ok(["operator", "secure"]);
    assert!(secured.contains("orch-recovery-"), "{secured}");
    assert_eq!(status(server, token, "/v1/jobs"), 403);
    wait_for("the file is removed", SOON, || (!file.exists()).then_some(()).context("it exists"));
}

#[test]
fn a_task_has_rights_on_its_socket_only_and_root_on_a_client_those_of_its_node() {
    let (cluster, token) = server_and_client();
    let [server, client] = [&cluster.servers[0], &cluster.clients[0]];
    cluster.run_job(&JOB.replace("CLIENT", &client.ip.to_string()).replace("SERVER", &server.ip.to_string()));
    let api = server.api().with_token(token);
    let (alloc, output) = wait_for("the task has used the API", SOON, || {
        let alloc = api.allocs("writer")?.first().context("no allocation")?.id.clone();
        let output = api.stdout(&alloc, "app")?;
        ensure!(output.contains("done"), "{output}");
        Ok((alloc, output))
    });
    assert_eq!(output, "200 403 403 403 403 403 403 403 200 done\n");

    let on_client = client.cli();
    assert_eq!(on_client.ok(["alloc", "logs", &alloc[..8]]), output);
    on_client.ok(["node", "status", "-self"]);
    on_client.ok(["node", "eligibility", "-self", "-disable"]);
    for command in [&["var", "get", "shared"][..], &["job", "stop", "-yes", "writer"], &["operator", "owner-token"]] {
        on_client.assert_refused(command, "this cluster is private");
    }
}

#[test]
fn servers_that_form_a_cluster_need_a_secret_and_then_share_one_token() {
    let mut cluster = Cluster::empty();
    let ips = [(); 3].map(|()| address::claim());
    for (number, ip) in ips.iter().enumerate() {
        let role = Role::Server { expect: 3, join: ips.to_vec() };
        let server = start_private(&cluster, &format!("s{number}"), *ip, role, "");
        cluster.servers.push(server);
    }
    cluster.servers[0].cli().wait_shown(&["agent-info"], &["give all the same `encrypt`"]);
    for server in &mut cluster.servers {
        server.terminate();
        server.configure(&format!("server {{\n  {ENCRYPT}\n}}\n"));
        server.start();
    }
    let token = owner_token(&cluster.servers[0]);
    for server in &cluster.servers {
        assert_eq!(owner_token(server), token);
        assert_eq!([status(server, "", "/v1/jobs"), status(server, token, "/v1/jobs")], [403, 200]);
    }
}

#[test]
fn a_dev_agent_serves_its_own_user_without_a_token() {
    let mut cluster = Cluster::empty();
    let dev = start_private(&cluster, "dev", address::claim(), Role::Dev, "");
    dev.api().wait_nodes(1, SOON);
    dev.cli().wait_shown(&["agent-info"], &["access = private"]);
    cluster.servers.push(dev);
}

#[test]
fn private_regions_accept_each_others_owner_and_no_caller_of_an_open_region() {
    let mut cluster = Cluster::empty();
    for region in ["west", "east", "open"] {
        let mut server = cluster.agent(region, address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
        server.configure(&format!("region = \"{region}\"\n"));
        if region != "open" {
            server.use_default_access();
        }
        server.start();
        cluster.servers.push(server);
    }
    let [west, east, open] = &cluster.servers[..] else { unreachable!() };
    crate::regions::join(east, "east", "", west, "");
    crate::regions::join(open, "open", "", west, "");
    let to_west = "/v1/jobs?region=west";
    assert_eq!([status(east, owner_token(east), to_west), status(east, "", to_west)], [200, 403]);
    assert_eq!(status(open, "", to_west), 403);
}
