//! Agents whose configuration names a Consul agent, which is a double here.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use orch_consul::ConsulDouble;
use orch_tests::api::{HTTP_PORT, text};
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};
use serde_json::{Value, json};

use super::SOON;

const GROUP: &str = r#"
consul {}
network {
  port "http" {}
}
service {
  name = "shop-${NOMAD_ALLOC_INDEX}"
  port = "http"
  task = "main"
  tags = ["v1"]
  check {
    type     = "http"
    path     = "/"
    interval = "5s"
    timeout  = "2s"
  }
  check {
    type     = "script"
    command  = "true"
    interval = "5s"
    timeout  = "5s"
  }
}
"#;

/// Keys of the `consul` block, none with its default.
const NAMES: &str = r#"
server_service_name    = "boss"
client_service_name    = "worker"
tags                   = ["blue"]
server_http_check_name = "boss http"
server_rpc_check_name  = "boss rpc"
client_http_check_name = "worker http"
service_auth_method    = "services"
task_auth_method       = "tasks"
service_identity {
  aud = ["services.test"]
  ttl = "2h"
}
task_identity {
  aud = ["tasks.test"]
  ttl = "3h"
}
"#;

const SCRIPT: &str = "echo $CONSUL_TOKEN $(cat secrets/consul_token); exec python3 -m http.server $NOMAD_PORT_http --bind $NOMAD_IP_http";

/// The claims of the identity that a token was given for.
fn claims(consul: &ConsulDouble, token: &str) -> Value {
    let identity = text(&consul.logins()[token]["BearerToken"]);
    let payload = base64::prelude::BASE64_URL_SAFE_NO_PAD.decode(identity.split('.').nth(1).unwrap());
    serde_json::from_slice(&payload.unwrap()).unwrap()
}

#[test]
fn agents_find_each_other_in_consul_and_register_services_with_their_own_tokens() {
    let consul = ConsulDouble::start();
    let mut cluster = Cluster::empty();
    for name in ["s1", "s2", "s3"] {
        let server = cluster.agent(name, address::claim(), Role::Server { expect: 3, join: Vec::new() }, "");
        cluster.servers.push(server);
    }
    let client = cluster.agent("c1", address::claim(), Role::Client { servers: Vec::new() }, "");
    cluster.clients.push(client);
    for agent in cluster.clients.iter_mut().chain(&mut cluster.servers) {
        agent.configure(&format!("consul {{\n address = {:?}\n{NAMES}}}\n", consul.address()));
        agent.start();
    }
    cluster.wait_leader();
    cluster.api().wait_nodes(1, SOON);
    cluster.run_job(&jobs::shell("shop", 1, SCRIPT, GROUP));
    let alloc = cluster.api().wait_running("shop", 1, SOON).remove(0);
    let registered = || {
        wait_for("the service passes in Consul", SOON, || {
            let service = consul.services("shop-0").pop().context("it is not registered")?;
            ensure!([0, 1].iter().all(|check| service["Checks"][check]["Status"] == "passing"), "{service}");
            Ok(service)
        })
    };
    let service = registered();
    assert_eq!(service["Tags"], json!(["v1"]));
    assert_eq!(service["Checks"][0]["HTTP"], format!("http://{}/", cluster.api().port(&alloc.id, "http").unwrap()));
    let of_service = claims(&consul, &text(&service["Token"]));
    assert_eq!(
        [&of_service["aud"], &of_service["nomad_service"], &of_service["nomad_task"]],
        [&json!("services.test"), &json!("shop-0"), &Value::Null]
    );
    let output = cluster.api().stdout(&alloc.id, "main").unwrap();
    let tokens: Vec<_> = output.split_whitespace().collect();
    assert_eq!((tokens[0], &claims(&consul, tokens[0])["nomad_task"]), (tokens[1], &json!("main")));
    for (token, method, hours) in [(text(&service["Token"]).as_str(), "services", 2), (tokens[0], "tasks", 3)] {
        let claims = claims(&consul, token);
        assert_eq!(consul.logins()[token]["AuthMethod"], method);
        assert_eq!(claims["aud"], format!("{method}.test"));
        assert_eq!(claims["exp"].as_i64().unwrap() - claims["iat"].as_i64().unwrap(), hours * 3600);
    }
    wait_for("the agents are registered with their names and tags", SOON, || {
        let agents = [consul.services("boss"), consul.services("worker")].concat();
        let checks: BTreeSet<_> = agents.iter().map(|agent| text(&agent["Checks"][0]["Name"])).collect();
        ensure!(checks.iter().eq(["boss http", "boss rpc", "worker http"]), "{agents:?}");
        ensure!(agents.iter().all(|agent| agent["Tags"][1] == "blue"), "{agents:?}");
        Ok(())
    });

    cluster.clients[0].terminate();
    assert_eq!((consul.services("worker").len(), consul.services("shop-0").len()), (0, 1));
    consul.lose_services();
    cluster.clients[0].start();
    assert_eq!((registered(), consul.logins().len()), (service, 2), "a restarted agent keeps its tokens");

    // Consul reserves such keys.
    let refused = GROUP.replace("tags =", "meta = { consul-x = 1 }\ntags =")
        + "update {\n min_healthy_time = \"4s\"\n healthy_deadline = \"6s\"\n}";
    cluster.run_job(&jobs::shell("shop", 1, SCRIPT, &refused));
    wait_for("a version that Consul refuses is unhealthy", SOON, || {
        let allocs = cluster.api().get_text("/v1/job/shop/allocations")?;
        // As soon as it is refused, and at the deadline.
        ensure!(
            allocs.contains("Alloc Unhealthy")
                && allocs.split("\"Type\"").filter(|event| event.contains("400 Bad Request")).count() >= 2,
            "{allocs}"
        );
        Ok(())
    });

    cluster.cli().ok(["job", "stop", "shop"]);
    wait_for("service and tokens are gone", SOON, || {
        ensure!(consul.services("shop-0").is_empty() && consul.logins().is_empty());
        Ok(())
    });
    assert!(!cluster.clients[0].log().contains("consul-token"));
}

#[test]
fn the_consul_block_decides_whether_an_agent_registers_itself_and_looks_for_servers() {
    let cluster = Cluster::empty();
    let server = Role::Server { expect: 3, join: Vec::new() };
    let client = Role::Client { servers: Vec::new() };
    // The port of the agent's check, if it registers itself; otherwise it looks for servers.
    for (name, role, keys, checked_port) in [
        ("s1", &server, "server_auto_join = false", Some(HTTP_PORT)),
        ("s2", &server, "client_auto_join = false\n auto_advertise = false", None),
        ("c1", &client, "client_auto_join = false\n checks_use_advertise = true", Some(7777)),
        ("c2", &client, "server_auto_join = false\n auto_advertise = false", None),
    ] {
        let consul = ConsulDouble::start();
        let ip = address::claim();
        let mut agent = cluster.agent(name, ip, role.clone(), "");
        agent.configure(&format!("advertise {{ http = \"{ip}:7777\" }}\n"));
        agent.configure(&format!("consul {{\n address = {:?}\n {keys}\n}}\n", consul.address()));
        agent.start();
        wait_for("the agent uses Consul", SOON, || {
            let services = [consul.services("nomad"), consul.services("nomad-client")].concat();
            let has_check = |port| services.iter().any(|service| service["Checks"][0]["TCP"] == format!("{ip}:{port}"));
            ensure!(checked_port.map_or(consul.was_asked("catalog/service/nomad"), has_check), "{name}: {services:?}");
            Ok(())
        });
        // An agent that stops waits for its requests to Consul.
        agent.terminate();
        let asked = ["agent/service/register", "catalog/service/nomad"].map(|path| consul.was_asked(path));
        assert_eq!(asked, [checked_port.is_some(), checked_port.is_none()], "{name}");
    }
}

#[test]
fn tokens_past_half_of_their_life_are_replaced() {
    let consul = ConsulDouble::start();
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&format!("consul {{\n address = {:?}\n service_identity {{}}\n}}\n", consul.address()));
    agent.start();
    let script = "echo $CONSUL_TOKEN $(cat secrets/consul_token); exec sleep 1000";
    let identity = "identity {\n name = \"consul_default\"\n change_mode = \"restart\"\n}\ndriver";
    let job = jobs::shell("shop", 1, script, "service {\n name = \"shop\"\n}").replacen("driver", identity, 1);
    cluster.run_job_on(&agent, &job);
    let alloc = agent.api().wait_running("shop", 1, SOON).remove(0);
    let tokens_other_than = |agent: &Agent, old: &[String]| {
        wait_for("task and service have new tokens", SOON, || {
            let output = agent.api().stdout(&alloc.id, "main")?;
            let (in_env, in_file) = output.lines().last().and_then(|line| line.split_once(' ')).context("no output")?;
            let service = consul.services("shop").pop().context("it is not registered")?;
            let tokens = [in_env.to_owned(), text(&service["Token"])];
            ensure!(in_env == in_file && !tokens.iter().any(|token| old.contains(token)), "{output} {service}");
            Ok(tokens)
        })
    };
    let first = tokens_other_than(&agent, &[]);
    // An agent asks for the life of a token once, so only the next one sees the change.
    agent.terminate();
    consul.backdate_tokens();
    agent.start();
    tokens_other_than(&agent, &first);
    assert!(first.iter().all(|token| consul.logins().contains_key(token)), "the old tokens stay valid");
}

#[test]
fn a_promoted_canary_loses_its_canary_tags_in_consul() {
    let consul = ConsulDouble::start();
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&format!("consul {{\n address = {:?}\n}}\n", consul.address()));
    agent.start();
    let group = "service {\n name = \"shop\"\n tags = [\"live\"]\n canary_tags = [\"new\"]\n}\n\
                 update {\n canary = 1\n min_healthy_time = \"0s\"\n}";
    let has_tags = |expected: &[&str]| {
        wait_for("Consul has the tags", SOON, || {
            let mut tags: Vec<_> = consul.services("shop").iter().map(|service| text(&service["Tags"][0])).collect();
            tags.sort();
            ensure!(tags == expected, "{tags:?}");
            Ok(())
        });
    };
    cluster.run_job_on(&agent, &jobs::shell("shop", 1, "exec sleep 1000", group));
    has_tags(&["live"]);
    cluster.run_job_on(&agent, &jobs::shell("shop", 1, "exec sleep 2000", group));
    has_tags(&["live", "new"]);
    wait_for("the canary can be promoted", SOON, || {
        let promoted = agent.cli().run(["job", "promote", "-detach", "shop"]);
        ensure!(promoted.status == Some(0), "{promoted:?}");
        Ok(())
    });
    has_tags(&["live"]);
}

/// The names, selectors and claims are those of `nomad setup consul` 1.11.3.
#[test]
fn setup_creates_what_logins_need_once_and_removes_it() {
    let consul = ConsulDouble::start();
    let cli = orch_tests::Cli::new("http://192.0.2.1:4646");
    let setup = |flag: &str| {
        let output =
            cli.command(["setup", "consul", "-y", flag]).env("CONSUL_HTTP_ADDR", consul.address()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        ["auth-method", "binding-rule", "policy", "role"].map(|kind| consul.acl(kind))
    };
    let created = setup("-jwks-url=https://keys.test/");
    let [methods, rules, policies, roles] = &created;
    assert_eq!(
        (&methods[0]["Name"], &methods[0]["Config"]["JWKSURL"]),
        (&json!("nomad-workloads"), &json!("https://keys.test/"))
    );
    assert_eq!(methods[0]["Config"]["ClaimMappings"]["nomad_service"], "nomad_service");
    let bound: Vec<_> = rules.iter().map(|rule| (text(&rule["Selector"]), text(&rule["BindName"]))).collect();
    assert_eq!(
        json!(bound),
        json!([
            [r#""nomad_service" in value"#, "${value.nomad_service}"],
            [r#""nomad_service" not in value"#, "nomad-${value.nomad_namespace}-tasks"],
        ])
    );
    assert_eq!(
        (&roles[0]["Name"], &roles[0]["Policies"][0]["Name"]),
        (&json!("nomad-default-tasks"), &policies[0]["Name"])
    );
    assert_eq!(setup("-jwks-url=https://other.test/"), created);
    assert!(setup("-destroy").iter().all(Vec::is_empty));
}
