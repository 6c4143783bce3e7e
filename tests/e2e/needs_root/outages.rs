//! Services while servers, machines and ports fail.

use std::fs;
use std::net::TcpListener;

use anyhow::ensure;
use orch_tests::lan::shell;
use orch_tests::steady_load::SteadyLoad;
use orch_tests::{http, wait_for};

use super::site::{CURL, Site, wait_for_output};
use crate::SOON;

const SHOP: &str = r#"
network {
  port "http" { static = 8000 }
}
reschedule {
  delay          = "5s"
  delay_function = "constant"
}
service {
  name = "shop"
  port = "http"
  tags = ["urlprefix-/"]
  check {
    type     = "http"
    path     = "/health"
    interval = "1s"
    timeout  = "5s"
  }
}
"#;

#[track_caller]
fn wait_for_addresses(site: &Site, expected: &str) {
    wait_for_output(expected, || {
        site.machines[0].shell("dig +short @127.0.0.1 -p 8600 shop.service.consul | sort | xargs")
    });
}

#[track_caller]
fn assert_no_request_fails(load: &SteadyLoad) {
    let mut answered = 0;
    assert_eq!(load.period().failures, Vec::<String>::new());
    wait_for("further requests are answered", SOON, || {
        let period = load.period();
        assert_eq!(period.failures, Vec::<String>::new());
        answered += period.answered;
        ensure!(answered >= 100, "{answered}");
        Ok(())
    });
}

#[test]
fn an_edge_node_serves_on_without_its_server_and_without_another_machine() {
    let mut site = Site::start();
    site.add_client("ingress {}\n");
    site.add_client("");
    let near = site.run("near", "c2", ":: 8000", SHOP);
    let far = site.run("far", "c3", ":: 8000", SHOP);
    wait_for_addresses(&site, "10.77.0.2 10.77.0.3");
    let edge = (site.machines[0].ip, 80).into();
    let data = site.cluster.clients[0].data_dir();
    wait_for("the proxy answers", SOON, || http::get(edge, "/", SOON));
    wait_for_output("2", || {
        Ok(fs::read_to_string(data.join("client/services.json"))?.matches("passing").count().to_string())
    });
    let dir = site.cluster.dir().display();
    shell(&format!("cd {dir}; openssl req -x509 -newkey ed25519 -nodes -keyout k -out c -subj /CN=own -addext subjectAltName=DNS:a.test")).unwrap();
    site.cluster.cli().ok([
        "var",
        "put",
        "ingress/certificates/a_test",
        &format!("certificate=@{dir}/c"),
        &format!("key=@{dir}/k"),
    ]);
    let by_https = format!("{CURL} --cacert {dir}/c --resolve a.test:443:10.77.0.2 https://a.test/");
    wait_for("the certificate is in use", SOON, || shell(&by_https));
    let load = SteadyLoad::start(edge, "/", 100, 8);

    site.cluster.servers[0].kill();
    site.cluster.clients[0].kill();
    site.start_client(0);
    wait_for_addresses(&site, "10.77.0.2 10.77.0.3");

    // Its own instances follow their checks without a server.
    let sick = data.join(format!("alloc/{}/main/local/sick", near.id));
    fs::write(&sick, "").unwrap();
    wait_for_addresses(&site, "10.77.0.3");
    fs::remove_file(&sick).unwrap();
    wait_for_addresses(&site, "10.77.0.2 10.77.0.3");
    assert_no_request_fails(&load);
    shell(&by_https).expect("the proxy keeps its certificates");

    site.machines[1].unplug().unwrap();
    assert_no_request_fails(&load);
    site.cluster.servers[0].start();
    wait_for_addresses(&site, "10.77.0.2");
    assert_no_request_fails(&load);
    load.finish();

    // The replacement waits for the port that the lost allocation still has.
    site.machines[1].plug_in().unwrap();
    wait_for_addresses(&site, "10.77.0.2 10.77.0.3");
    let allocs = site.cluster.api().allocs("far").unwrap();
    assert!(allocs.iter().all(|alloc| alloc.id == far.id || alloc.runs()), "{allocs:?}");
}

#[test]
fn a_port_of_another_program_fails_one_allocation_and_is_avoided_until_it_is_free() {
    let mut site = Site::start();
    site.add_client("");
    let stranger = site.machines[0].within(|| TcpListener::bind("0.0.0.0:8000")).unwrap();
    site.submit("shop", "c2", ":: 8000", SHOP);
    let api = site.cluster.api();
    wait_for("the replacement waits for the port", SOON, || {
        let evaluations = api.get_text("/v1/job/shop/evaluations")?;
        ensure!(evaluations.contains("\"blocked\""), "{evaluations}");
        Ok(())
    });
    let failed = api.get_text("/v1/job/shop/allocations").unwrap();
    assert!(failed.contains(&format!("(pid {})", std::process::id())), "{failed}");
    drop(stranger);
    api.wait_running("shop", 1, SOON);
    assert_eq!(api.allocs("shop").unwrap().len(), 2);
}
