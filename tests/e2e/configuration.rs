//! Keys of the configuration that only a whole agent shows: addresses, directories, drivers and TLS.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::ensure;
use orch_http_client::TlsSettings;
use orch_tests::api::HTTP_PORT;
use orch_tests::cli::{binary, output};
use orch_tests::{Cluster, Role, address, http, wait_for};
use serde_json::{Value, json};

use super::SOON;

const KEYS: &str = r#"
log_file                  = "DIR/own.log"
http_api_response_headers = { "X-Own" = "yes" }
ports {
  http   = 5646
  rpc    = 5647
  dns    = 5600
  consul = 5500
}
addresses {
  http   = "OTHER"
  rpc    = "OTHER"
  dns    = "OTHER"
  consul = "OTHER"
}
advertise { http = "OTHER:7777" }
telemetry {
  prometheus_metrics   = true
  publish_node_metrics = true
}
audit {
  enabled = true
  sink "file" {
    path = "DIR/own-audit.log"
    mode = "0640"
  }
}
server { data_dir = "DIR/own-server" }
client {
  state_dir = "DIR/own-state"
  alloc_dir = "DIR/own-alloc"
  options   = { "driver.allowlist" = "exec,mock_driver,raw_exec,wasm", "driver.denylist" = "exec" }
}
plugin "wasm" {
  config { enabled = false }
}
"#;

const TLS: &str = r#"
tls {
  http                = true
  verify_https_client = true
  ca_file             = "DIR/nomad-agent-ca.pem"
  cert_file           = "DIR/global-server-nomad.pem"
  key_file            = "DIR/global-server-nomad-key.pem"
}
"#;

#[test]
fn an_agent_listens_and_stores_where_its_configuration_says_and_has_the_drivers_that_it_allows() {
    let cluster = Cluster::empty();
    let other = address::claim();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&KEYS.replace("DIR", agent.dir.to_str().unwrap()).replace("OTHER", &other.to_string()));
    agent.spawn();
    let api = SocketAddr::from((other, 5646));
    wait_for("the node has the allowed drivers, and its metrics", SOON, || {
        let get = |path: &str| anyhow::Ok(serde_json::from_str::<Value>(&http::get(api, path, SOON)?)?);
        let node = get(&format!("/v1/node/{}", get("/v1/nodes")?[0]["ID"].as_str().unwrap_or("none")))?;
        let drivers = node["Drivers"].as_object().into_iter().flatten().map(|(name, _)| name);
        ensure!(drivers.eq(["mock_driver", "raw_exec"]) && node["HTTPAddr"] == format!("{other}:7777"), "{node}");
        ensure!(http::get(api, "/v1/metrics?format=prometheus", SOON)?.contains("nomad_client_host_uptime"));
        for port in [5647, 5600, 5500] {
            TcpStream::connect((other, port))?;
        }
        Ok(())
    });
    let mut connection = TcpStream::connect(api).unwrap();
    let mut response = String::new();
    write!(connection, "GET /v1/jobs HTTP/1.1\r\nhost: {api}\r\nconnection: close\r\n\r\n").unwrap();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.contains("x-own: yes"), "{response}");
    for path in ["own.log", "own-server", "own-state", "own-alloc"] {
        assert!(agent.dir.join(path).exists(), "{path}");
    }
    assert_eq!(agent.dir.join("own-audit.log").metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

/// The connections to Vault, Consul and key management services share this code. An agent stands in for them.
#[test]
fn each_tls_setting_for_other_programs_decides_whether_a_connection_succeeds() {
    let cluster = Cluster::empty();
    let ip = address::claim();
    let mut agent = cluster.agent("server", ip, Role::Server { expect: 1, join: Vec::new() }, "");
    for command in ["ca create", "cert create -server", "cert create -cli"] {
        let made = output(Command::new(binary()).arg("tls").args(command.split(' ')).current_dir(&agent.dir));
        assert_eq!(made.status, Some(0), "{made:?}");
    }
    agent.configure(&TLS.replace("DIR", agent.dir.to_str().unwrap()));
    agent.spawn();
    let file = |name: &str| Some(agent.dir.join(name));
    std::fs::create_dir(agent.dir.join("cas")).unwrap();
    std::fs::copy(agent.dir.join("nomad-agent-ca.pem"), agent.dir.join("cas/ca.pem")).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let connect = |tls: &TlsSettings| {
        let endpoint = orch_http_client::connect(&format!("https://{ip}:{HTTP_PORT}"), tls, SOON)?;
        anyhow::Ok(runtime.block_on(async { endpoint.http.get(endpoint.url).send().await })?)
    };
    let all = TlsSettings {
        ca_file: file("nomad-agent-ca.pem"),
        cert_file: file("global-cli-nomad.pem"),
        key_file: file("global-cli-nomad-key.pem"),
        server_name: Some("server.global.nomad".into()),
        ..TlsSettings::default()
    };
    wait_for("the agent answers", SOON, || connect(&all));
    for (tls, expected) in [
        (TlsSettings { ca_file: None, ..all.clone() }, false),
        (TlsSettings { ca_file: None, ca_path: file("cas"), ..all.clone() }, true),
        (TlsSettings { cert_file: None, key_file: None, ..all.clone() }, false),
        (TlsSettings { server_name: Some("other.test".into()), ..all.clone() }, false),
        (TlsSettings { ca_file: None, server_name: None, skip_verify: true, ..all.clone() }, true),
    ] {
        assert_eq!(connect(&tls).is_ok(), expected, "{tls:?}");
    }
}

#[test]
fn the_default_scheduler_config_counts_only_for_a_new_cluster() {
    let block = "default_scheduler_config {\nscheduler_algorithm = \"spread\"\nmemory_oversubscription_enabled = true\n\
                 reject_job_registration = true\npause_eval_broker = true\npreemption_config {\n\
                 system_scheduler_enabled = false\nsysbatch_scheduler_enabled = true\nbatch_scheduler_enabled = true\n\
                 service_scheduler_enabled = true\n}\n}";
    const PATH: &str = "/v1/operator/scheduler/configuration";
    let mut cluster = Cluster::builder().servers(1).server_hcl(block).start();
    let config = wait_for("the cluster is formed", SOON, || {
        let config = cluster.api().get(PATH)?["SchedulerConfig"].clone();
        ensure!(config["SchedulerAlgorithm"] == "spread", "{config}");
        Ok(config)
    });
    let preempts = ["System", "SysBatch", "Batch", "Service"]
        .map(|kind| &config["PreemptionConfig"][format!("{kind}SchedulerEnabled")]);
    assert_eq!(json!(preempts), json!([false, true, true, true]));
    let switches =
        ["MemoryOversubscriptionEnabled", "RejectJobRegistration", "PauseEvalBroker"].map(|key| &config[key]);
    assert_eq!(json!(switches), json!([true, true, true]));

    wait_for("the cluster is formed", SOON, || cluster.api().get("/v1/namespace/default"));
    cluster.api().put(PATH, &json!({"SchedulerAlgorithm": "binpack"})).unwrap();
    cluster.servers[0].kill();
    cluster.servers[0].start();
    let config = wait_for("an answer", SOON, || cluster.api().get(PATH));
    assert_eq!(config["SchedulerConfig"]["SchedulerAlgorithm"], "binpack");
}

#[test]
fn a_client_is_told_where_its_servers_are_and_remembers_them() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let nowhere = address::claim();
    let server = cluster.servers[0].ip;
    let mut client = cluster.agent("moved", address::claim(), Role::Client { servers: vec![nowhere] }, "");
    client.start();
    for wrong in ["http://a", "a:b", "a:70000", "user@a:1", ":1", "a,b"] {
        let refused = client.cli().run(["node", "config", "-update-servers", wrong]);
        assert!(refused.stderr.contains("must be host or host:port"), "{refused:?}");
    }
    let too_many = client.cli().run(["node", "config", "-update-servers"].into_iter().chain(["127.0.0.1:1"; 65]));
    assert!(too_many.stderr.contains("at most 64 servers"), "{too_many:?}");
    client.cli().ok(["node", "config", "-update-servers", &server.to_string()]);
    cluster.api().wait_nodes(1, SOON);
    client.terminate();
    client.start();
    assert_eq!(client.cli().ok(["node", "config", "-servers"]), format!("{nowhere}:4647\n{server}:4647\n"));
}
