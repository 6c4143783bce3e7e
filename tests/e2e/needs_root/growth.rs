//! The steps from one open machine to a secured cluster, and a network that comes late.

use std::net::Ipv4Addr;

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::lan::{Lan, shell};
use orch_tests::{Cluster, Role, jobs, wait_for};
use serde_json::json;

use super::site::{CURL, wait_for_output};
use crate::SOON;

/// A web server on the bridge of `node`, which answers with the name of its job.
fn site(id: &str, node: &str) -> String {
    let group = format!(
        r#"
constraint {{
  attribute = "${{node.unique.name}}"
  value     = "{node}"
}}
network {{
  mode = "bridge"
  port "http" {{ to = 8000 }}
}}
service {{
  name = "{id}"
  port = "http"
  tags = ["traefik.http.routers.{id}.rule=Host(`{id}`)"]
}}"#
    );
    jobs::shell(id, 1, &format!("echo {id} > local/index.html; exec busybox httpd -f -p 8000 -h local"), &group)
}

#[test]
fn a_second_machine_does_not_route_to_its_own_bridge_for_an_instance_of_the_first() {
    let lan = Lan::enter().unwrap();
    let mut cluster = Cluster::empty();
    let mut first = cluster.agent("first", Lan::ADDRESS, Role::Both, "network_interface = \"lo\"");
    first.start();
    cluster.servers.push(first);
    let machine = lan.machine(2).unwrap();
    let mut second = cluster.agent("second", machine.ip, Role::Client { servers: vec![Lan::ADDRESS] }, "");
    let proxy = second.add_ingress();
    machine.within(|| second.start());
    cluster.clients.push(second);
    let api = cluster.api();
    api.wait_nodes(2, SOON);

    cluster.run_job(&site("shop", "first"));
    wait_for_output("\"passing\"", || Ok(api.get("/v1/service/shop")?[0]["Status"].to_string()));
    cluster.run_job(&site("admin", "second"));
    let page = |host: &str| shell(&format!("{CURL} -H 'Host: {host}' http://{proxy}/"));
    wait_for_output("admin", || page("admin"));
    assert_eq!(api.get("/v1/service/shop").unwrap()[0]["Address"], "172.26.64.2");
    assert!(page("shop").is_err(), "{:?}", page("shop"));
}

#[test]
fn an_agent_waits_for_its_interface_and_then_for_its_address() {
    let _lan = Lan::enter().unwrap();
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("late", Ipv4Addr::new(10, 78, 0, 1), Role::Both, "network_interface = \"vpn\"");
    agent.spawn();
    for (reason, remedy) in [
        ("`client.network_interface` is \"vpn\"", "ip link add vpn up type bridge"),
        ("no address 10.78.0.1", "ip address add 10.78.0.1/24 dev vpn"),
    ] {
        wait_for(reason, SOON, || {
            ensure!(agent.log().contains(reason), "{}", agent.log());
            Ok(())
        });
        shell(remedy).unwrap();
    }
    agent.wait_up();
}

#[test]
fn a_job_goes_on_reading_the_variable_of_another_job_after_the_cluster_is_secured() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let cli = dev.cli();
    cli.ok(["var", "put", "nomad/jobs/db", "password=sesame"]);
    let mut job = jobs::sleeper("dump");
    job["Type"] = "batch".into();
    job["ParameterizedJob"] = json!({});
    let task = &mut job["TaskGroups"][0]["Tasks"][0];
    task["Config"] = json!({"command": "cat", "args": ["local/password"]});
    let template =
        r#"{{ with nomadVar "nomad/jobs/db" }}{{ .password }}{{ end }}{{ nomadVarExists (print "nomad/jobs") }}"#;
    task["Templates"] = json!([{"EmbeddedTmpl": template, "DestPath": "local/password"}]);
    let name = text(&task["Name"]);
    dev.api().register(&job).unwrap();

    let secured = cli.run(["operator", "secure"]);
    assert!(secured.stdout.contains(r#"path "nomad/jobs/db" { capabilities = ["read"] }"#), "{secured:?}");
    assert!(secured.stderr.contains(r#"Job "dump" in namespace "default": it may read variables"#), "{secured:?}");
    let secret = secured.stdout.lines().find_map(|line| line.strip_prefix("Secret ID")).unwrap();
    let api = dev.api().with_token(secret.trim_start_matches([' ', '=']).to_owned().leak());
    let dispatched = api.put("/v1/job/dump/dispatch", &json!({})).unwrap();
    let child = text(&dispatched["DispatchedJobID"]);
    wait_for_output("sesamefalse", || {
        let alloc = api.allocs(&child)?.pop().ok_or_else(|| anyhow::anyhow!("it has no allocation"))?;
        api.stdout(&alloc.id, &name)
    });
}
