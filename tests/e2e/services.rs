//! Services: health checks, discovery by API, templates and DNS.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use orch_tests::api::text;
use orch_tests::{Api, Cluster, wait_for};
use serde_json::Value;

use super::SOON;

/// A web server that answers `/alive` as long as the file is there, with a service that checks it.
fn shop(service: &str) -> String {
    format!(
        r#"
job "shop" {{
  group "web" {{
    network {{
      port "http" {{}}
    }}
    update {{
      min_healthy_time  = "0s"
      healthy_deadline  = "60s"
      progress_deadline = "120s"
      auto_revert       = true
    }}
    restart {{
      attempts = 5
      delay    = "0s"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    service {{
      name = "shop"
      port = "http"
      tags = ["v${{NOMAD_META_version}}"]
{service}
    }}
    task "server" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "touch local/alive; exec python3 -m http.server $NOMAD_PORT_http --bind $NOMAD_IP_http --directory local"]
      }}
      meta {{
        version = "1"
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

const CHECK: &str = r#"
      check {
        type     = "http"
        path     = "/alive"
        interval = "1s"
        timeout  = "1s"
        check_restart {
          limit = 2
          # Python can take seconds to listen on a busy machine.
          grace = "5s"
        }
      }
"#;

/// Prints the addresses of the shop when they change.
const READER: &str = r#"
job "reader" {
  group "main" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cat local/shops; exec sleep 1000000"]
      }
      template {
        destination = "local/shops"
        splay       = "0s"
        data        = "{{ range service \"shop\" }}{{ .Address }}:{{ .Port }} {{ index .Tags 0 }}{{ else }}none{{ end }}\n"
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

fn shops(api: &Api) -> Result<Vec<Value>> {
    Ok(api.get("/v1/service/shop")?.as_array().cloned().unwrap_or_default())
}

fn wait_passing(api: &Api) -> Value {
    wait_for("the shop is ready", SOON, || {
        let found = shops(api)?;
        ensure!(found.len() == 1 && found[0]["Status"] == "passing", "{found:?}");
        Ok(found[0].clone())
    })
}

/// Asks the agent at `ip` by DNS.
fn ask(ip: Ipv4Addr, name: &str, kind: RecordType) -> Result<(ResponseCode, Vec<String>)> {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name)?, kind));
    let socket = UdpSocket::bind((ip, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    socket.send_to(&request.to_vec()?, SocketAddr::from((ip, 8600)))?;
    let mut buffer = [0; 1500];
    let length = socket.recv(&mut buffer)?;
    let response = Message::from_vec(&buffer[..length])?;
    let answers = response.answers.iter().map(|record| record.data.to_string()).collect();
    Ok((response.metadata.response_code, answers))
}

#[test]
fn a_service_is_found_by_api_templates_and_dns_while_it_answers() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    let api = cluster.api();
    cluster.run_job(READER);
    let printed = |expected: &str| {
        wait_for(&format!("the reader prints {expected:?}"), SOON, || {
            let allocs = api.allocs("reader")?;
            let output = api.stdout(&allocs.first().context("not placed yet")?.id, "main")?;
            ensure!(output == expected, "{output:?}");
            Ok(())
        });
    };
    printed("none\n");
    for client in &cluster.clients {
        assert_eq!(ask(client.ip, "shop.service.consul.", RecordType::A).unwrap().0, ResponseCode::NXDomain);
    }
    cluster.run_job(&shop(CHECK));
    let shop = wait_passing(&api);
    let address = text(&shop["Address"]);
    let port = shop["Port"].as_u64().unwrap();
    printed(&format!("none\n{address}:{port} v1\n"));
    for client in &cluster.clients {
        wait_for("all clients answer the same", SOON, || {
            let (_, addresses) = ask(client.ip, "v1.shop.service.consul.", RecordType::A)?;
            ensure!(addresses == [address.clone()], "{addresses:?}");
            let (_, services) = ask(client.ip, "_shop._tcp.service.consul.", RecordType::SRV)?;
            ensure!(services.len() == 1 && services[0].starts_with(&format!("1 1 {port} ")), "{services:?}");
            Ok(())
        });
        let (_, node) = ask(client.ip, &format!("{}.node.consul.", client.name), RecordType::A).unwrap();
        assert_eq!(node, [client.ip.to_string()]);
    }
    cluster.cli().ok(["job", "stop", "-detach", "shop"]);
    wait_for("the shop is gone", SOON, || {
        ensure!(shops(&api)?.is_empty());
        let (code, _) = ask(cluster.clients[0].ip, "shop.service.consul.", RecordType::A)?;
        ensure!(code == ResponseCode::NXDomain, "{code}");
        Ok(())
    });
    printed(&format!("none\n{address}:{port} v1\nnone\n"));
}

#[test]
fn a_task_whose_check_fails_is_restarted_and_not_used_meanwhile() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    cluster.run_job(&shop(CHECK));
    let alloc = text(&wait_passing(&api)["AllocID"]);
    let alive = cluster.clients[0].data_dir().join("alloc").join(&alloc).join("server/local/alive");
    std::fs::remove_file(alive).unwrap();
    wait_for("the shop is critical", SOON, || {
        let found = shops(&api)?;
        ensure!(found[0]["Status"] == "critical", "{found:?}");
        Ok(())
    });
    wait_for("the task is restarted", SOON, || {
        let alloc = api.get(&format!("/v1/allocation/{alloc}"))?;
        let events = alloc["TaskStates"]["server"]["Events"].to_string();
        ensure!(events.contains(r#"healthcheck: check \"service: \\\"shop\\\" check\" unhealthy"#), "{events}");
        Ok(())
    });
    wait_passing(&api);
    let checks = cluster.cli().ok(["alloc", "checks", &alloc]);
    assert!(checks.contains("= success") && checks.contains("StatusCode = 200"), "{checks}");
}

#[test]
fn a_version_whose_check_never_passes_is_reverted() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    cluster.run_job(&shop(CHECK));
    wait_passing(&api);
    wait_for("the first version is stable", SOON, || {
        let job = api.get("/v1/job/shop")?;
        ensure!(job["Stable"] == true);
        Ok(())
    });
    let broken = shop(&CHECK.replace("/alive", "/none")).replace("version = \"1\"", "version = \"2\"");
    cluster.run_job(&broken.replace("\"60s\"", "\"4s\""));
    wait_for("the first version runs again", SOON, || {
        let job = api.get("/v1/job/shop")?;
        ensure!(job["Version"] == 2, "{}", job["Version"]);
        Ok(())
    });
    let allocs = api.get("/v1/job/shop/allocations").unwrap();
    let reason = "Health checks not passing by healthy_deadline of 4s: service: \\\"shop\\\" check";
    assert!(allocs.to_string().contains(reason), "{allocs}");
    assert_eq!(wait_passing(&api)["Tags"], serde_json::json!(["v1"]));
}

#[test]
fn services_stay_in_use_while_their_agent_restarts() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    cluster.run_job(&shop(CHECK));
    let before = wait_passing(&api);
    cluster.clients[0].kill();
    cluster.clients[0].start();
    cluster.api().wait_nodes(1, SOON);
    // Its checks run again, and have nothing to report.
    let alloc = text(&before["AllocID"]);
    wait_for("a check has run", SOON, || {
        let checks = api.get(&format!("/v1/client/allocation/{alloc}/checks"))?;
        ensure!(checks.to_string().contains("nomad: http ok"), "{checks}");
        Ok(())
    });
    assert_eq!(shops(&api).unwrap(), [before]);
}

#[test]
fn nodes_follow_a_service_while_one_server_after_the_other_fails() {
    let mut cluster = Cluster::builder().servers(3).clients(2).start();
    let ips: Vec<_> = cluster.clients.iter().map(|client| client.ip).collect();
    let resolves = |ip, version: usize| {
        let (_, addresses) = ask(ip, &format!("v{version}.shop.service.consul."), RecordType::A)?;
        ensure!(addresses.len() == 1, "{addresses:?}");
        Ok(())
    };
    let with_tag = |version: usize| shop(CHECK).replace("v${NOMAD_META_version}", &format!("v{version}"));
    cluster.run_job(&with_tag(0));
    ips.iter().for_each(|ip| wait_for("the shop is found", SOON, || resolves(*ip, 0)));
    // The leader first. With all three, each client loses its server at least once.
    let leader = cluster.wait_leader();
    for version in 1..=3 {
        let failing = (leader + version - 1) % 3;
        cluster.servers[failing].kill();
        ips.iter().for_each(|ip| resolves(*ip, version - 1).expect("the last known instances stay in use"));
        cluster.run_job_on(&cluster.servers[cluster.wait_leader()], &with_tag(version));
        ips.iter().for_each(|ip| wait_for("the change arrives", SOON, || resolves(*ip, version)));
        cluster.servers[failing].start();
        cluster.wait_all_up_to_date();
    }
}

#[test]
fn instances_are_chosen_among_those_that_the_filter_takes() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let service = "service {\n name = \"shop\"\n tags = [\"i${NOMAD_ALLOC_INDEX}\"]\n}";
    cluster.run_job(&orch_tests::jobs::shell("shop", 3, "exec sleep 1000", service));
    let api = cluster.api();
    wait_for("all instances are known", SOON, || {
        ensure!(shops(&api)?.len() == 3);
        Ok(())
    });
    let chosen = |query: &str| api.get(&format!("/v1/service/shop?choose=1%7Ckey{query}")).unwrap();
    assert_eq!(chosen("").as_array().unwrap().len(), 1);
    for tag in ["i0", "i1", "i2"] {
        assert_eq!(chosen(&format!("&filter={tag}%20in%20Tags"))[0]["Tags"][0], tag);
    }
}

#[test]
fn a_name_that_its_variables_make_invalid_is_shown_in_the_events() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let group = "meta {\n part = \"a.b\"\n}\nservice {\n name = \"x-${NOMAD_META_part}\"\n}";
    cluster.run_job(&orch_tests::jobs::shell("shop", 1, "exec sleep 1000", group));
    cluster.api().wait_running("shop", 1, SOON);
    let allocs = cluster.api().get_text("/v1/job/shop/allocations").unwrap();
    assert!(allocs.contains(r#"DNS cannot find the service \"x-a.b\""#), "{allocs}");
}
