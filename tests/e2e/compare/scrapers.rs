//! Prometheus and Traefik, which read an agent with the settings that they have for Nomad.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context as _, ensure};
use orch_tests::http::{self, Connection};
use orch_tests::processes::Running;
use orch_tests::tools::installed;
use orch_tests::{Cluster, Role, address, jobs, wait_for};
use serde_json::{Value, json};

use super::instance;
use crate::SOON;

#[test]
fn prometheus_scrapes_the_metrics_of_server_node_and_task() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let address = SocketAddr::from((address::claim(), 9090));
    dev.api().register(&jobs::sleeper("sleep")).unwrap();
    let scrape = json!({
        "job_name": "orch", "scrape_interval": "1s", "metrics_path": "/v1/metrics", "params": {"format": ["prometheus"]},
        "static_configs": [{"targets": [dev.api().address()]}],
    });
    fs::write(cluster.dir().join("prometheus.yml"), json!({"scrape_configs": [scrape]}).to_string()).unwrap();
    let mut command = Command::new("prometheus");
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=samples", "--log.level=warn"]);
    let _prometheus =
        Running::start(command.arg(format!("--web.listen-address={address}")).current_dir(cluster.dir())).unwrap();
    for (metric, label, expected) in [
        ("nomad_nomad_plan_apply_count", "job", "orch"),
        ("nomad_client_host_memory_total", "job", "orch"),
        ("nomad_client_allocs_memory_usage", "exported_job", "sleep"),
    ] {
        let labels = wait_for(&format!("Prometheus has {metric}"), SOON, || {
            let found: Value = http::get(address, &format!("/api/v1/query?query={metric}%3E0"), SOON)?.parse()?;
            found.pointer("/data/result/0/metric").cloned().with_context(|| found.to_string())
        });
        assert_eq!(labels[label], expected, "{labels}");
    }
}

#[test]
fn the_nomad_provider_of_traefik_serves_a_job_until_it_stops() {
    const TOKEN: &str = "00000000-0000-0000-0000-0000000071af";
    let cluster = Cluster::empty();
    let ip = address::claim();
    let mut agent = cluster.agent("dev", ip, Role::Dev, "");
    agent.configure("acl { enabled = true }\n");
    agent.start();
    wait_for("there is a leader", SOON, || agent.api().leader());
    agent.api().put("/v1/acl/bootstrap", &json!({"BootstrapSecret": TOKEN})).unwrap();
    let api = agent.api().with_token(TOKEN);
    let policy = json!({"Name": "traefik", "Rules": r#"namespace "default" { capabilities = ["read-job"] }"#});
    assert_eq!(api.send("PUT", "/v1/acl/policy/traefik", &policy).unwrap().status, 200);
    let reader = api.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["traefik"]})).unwrap();

    let proxy = SocketAddr::from((ip, 8000));
    let instance = instance::start(ip);
    let _traefik = Running::start(Command::new(installed("traefik/bin").join("traefik")).args([
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--log.level=ERROR",
        "--providers.providersthrottleduration=100ms",
        "--providers.nomad.refreshinterval=200ms",
        &format!("--providers.nomad.endpoint.address=http://{}", api.address()),
        &format!("--providers.nomad.endpoint.token={}", reader["SecretID"].as_str().unwrap()),
        &format!("--entrypoints.web.address={proxy}"),
    ]));
    let wait_for_status = |status: u16| {
        wait_for(&format!("Traefik responds with {status}"), SOON, || {
            let response = Connection::open(proxy, SOON)?.with_host("shop.test").send("GET", "/cart", &[])?;
            ensure!(response.status == status, "{} {}", response.status, response.text());
            Ok(response.text())
        })
    };
    let mut job = jobs::sleeper("shop");
    job["TaskGroups"][0]["Services"] = json!([{
        "Name": "shop", "Provider": "nomad", "Address": ip, "PortLabel": instance.port().to_string(),
        "Tags": ["traefik.http.routers.shop.rule=Host(`shop.test`)"],
    }]);
    api.register(&job).unwrap();
    assert!(wait_for_status(200).starts_with(&format!("{}GET /cart\n", instance::MARK)));
    api.send("DELETE", "/v1/job/shop", &Value::Null).unwrap().json().unwrap();
    wait_for_status(404);
}
