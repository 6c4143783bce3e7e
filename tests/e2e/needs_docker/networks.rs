//! Groups with networks of their own.

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Agent, Cluster, Role, address, http, processes, wait_for};

use super::{SOON, containers};

fn job() -> String {
    format!(
        r#"
job "shop" {{
  group "front" {{
    network {{
      mode     = "bridge"
      hostname = "front"
      port "http" {{
        to = 8080
      }}
    }}
    service {{
      name = "front"
      port = "http"
    }}
    service {{
      name         = "inside"
      port         = "http"
      address_mode = "alloc"
    }}
    task "page" {{
      driver = "docker"
      config {{
        image       = "{IMAGE}"
        command     = "httpd"
        args        = ["-f", "-p", "8080", "-h", "/local"]
        ports       = ["http"]
        extra_hosts = ["stock:192.0.2.7"]
        dns_options = ["attempts:3"]
      }}
      template {{
        data        = "hello"
        destination = "local/index.html"
      }}
    }}
    task "isolated" {{
      driver = "exec"
      config {{
        command = "sleep"
        args    = ["100000"]
      }}
    }}
    task "beside" {{
      driver = "raw_exec"
      config {{
        command = "sleep"
        args    = ["100000"]
      }}
    }}
  }}
  group "customer" {{
    network {{
      mode = "bridge"
    }}
    task "main" {{
      driver = "docker"
      config {{
        image   = "{IMAGE}"
        command = "sleep"
        args    = ["100000"]
      }}
    }}
  }}
}}
"#
    )
}

const GET: &str = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).read().decode())";

#[test]
fn tasks_of_a_group_share_a_network_and_reach_others_by_name() {
    let engine = Engine::start();
    // No other test sees the bridge.
    engine.enter_network();
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&engine.agent_hcl());
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, &job());
    let allocs = api.wait_running("shop", 2, SOON);
    let of = |group: &str| allocs.iter().find(|alloc| alloc.name.contains(group)).unwrap().id.clone();
    let front = of("front");
    let customer = of("customer");
    wait_for("all tasks run", SOON, || {
        let states = api.get(&format!("/v1/allocation/{front}"))?["TaskStates"].take();
        ensure!(["page", "beside", "isolated"].iter().all(|task| states[task]["State"] == "running"), "{states}");
        Ok(())
    });
    let page = || http::get(api.port(&front, "http")?, "/", SOON);
    wait_for_page(&agent, &page);

    let inside = |alloc: &str, task: &str, command: &[&str]| {
        agent.cli().ok([&["alloc", "exec", "-i=false", "-t=false", "-task", task, alloc], command].concat())
    };
    let by_loopback = inside(&front, "beside", &["python3", "-c", GET, "http://127.0.0.1:8080/"]);
    assert!(by_loopback.starts_with("hello"), "{by_loopback}");
    assert_eq!(inside(&front, "beside", &["hostname"]), "front\n");
    assert_eq!(inside(&front, "page", &["hostname"]), "front\n");
    assert!(inside(&front, "page", &["cat", "/etc/hosts"]).contains("192.0.2.7 stock\n"));
    let resolver = inside(&front, "page", &["cat", "/etc/resolv.conf"]);
    assert!(resolver.contains("options attempts:3\n") && resolver.contains("default.service.nomad"), "{resolver}");
    for task in ["page", "beside", "isolated"] {
        let own = inside(&front, task, &["hostname", "-i"]);
        assert!(own.starts_with("172.26.64."), "{task}: {own}");
        let address = own.split_whitespace().next().unwrap();
        assert!(inside(&front, task, &["cat", "/etc/hosts"]).contains(&format!("{address} beside\n")), "{task}");
    }
    // This name is the short ID. If that has only digits, resolvers read it as an address.
    let own = inside(&customer, "main", &["sh", "-c", "grep -w $(hostname) /etc/hosts"]);
    assert!(own.starts_with("172.26.64."), "{own}");
    wait_for("the service is ready", SOON, || {
        let found = api.get("/v1/service/inside")?;
        ensure!(found[0]["Status"] == "passing", "{found}");
        Ok(())
    });
    for url in ["http://inside.service.consul:8080/", "http://inside:8080/"] {
        let by_name = inside(&customer, "main", &["wget", "-q", "-O-", url]);
        assert!(by_name.starts_with("hello"), "{by_name}");
    }

    let before = containers(&engine);
    agent.kill();
    agent.start();
    wait_for("the agent has restored the tasks", SOON, || {
        let now = api.allocs("shop")?;
        ensure!(now.len() == 2 && now.iter().all(|alloc| alloc.runs() && alloc.restarts == 0), "{now:?}");
        Ok(())
    });
    wait_for_page(&agent, &page);
    assert_eq!(containers(&engine), before, "the restart of the agent replaced containers");

    // The network of the containers is lost, as after a restart of the engine.
    engine.docker(&["kill", &format!("network-{front}")]);
    agent.cli().ok(["alloc", "restart", &front]);
    wait_for_page(&agent, &page);

    agent.cli().ok(["job", "stop", "-purge", "shop"]);
    wait_for("nothing is left of the networks", SOON, || {
        let left = containers(&engine);
        let mounts = processes::mounts(&agent.data_dir());
        let links = engine.in_network(&["ip", "-o", "link"]).unwrap_or_default();
        ensure!(left.is_empty() && mounts.is_empty() && !links.contains("orch"), "{left} {mounts:?} {links}");
        Ok(())
    });
}

#[track_caller]
fn wait_for_page(agent: &Agent, page: &dyn Fn() -> Result<String>) {
    wait_for("the port of the host leads to the page", SOON + Duration::from_secs(30), || {
        let body = page().map_err(|error| error.context(agent.log()))?;
        ensure!(body.starts_with("hello"), "{body}");
        Ok(())
    });
}
