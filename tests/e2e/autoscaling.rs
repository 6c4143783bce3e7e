//! Groups that follow their load, and canaries that are judged by their traffic.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::http::{self, Connection};
use orch_tests::steady_load::SteadyLoad;
use orch_tests::{Agent, Api, Cluster, Role, address, jobs, wait_for};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(90);
const EXAMPLE: &str = include_str!("../../examples/autoscaled.hcl");

/// Gives an agent an ingress, and starts it.
fn start_with_ingress(agent: &mut Agent) -> SocketAddr {
    let proxy = agent.add_ingress();
    agent.start();
    proxy
}

fn hello(greeting: &str, status: u16) -> String {
    let defaults =
        [("\"hello\"", format!("{greeting:?}")), ("200", status.to_string()), ("\"10s\"", "\"2s\"".to_owned())];
    let replace = |job: String, (old, new)| job.replace(&format!("default = {old}"), &format!("default = {new}"));
    defaults.into_iter().fold(EXAMPLE.to_owned(), replace)
}

#[track_caller]
fn wait_until(api: &Api, path: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, SOON, || {
        let answer = api.get(path)?;
        ensure!(holds(&answer), "{answer}");
        Ok(answer)
    })
}

#[track_caller]
fn wait_for_count(api: &Api, job: &str, count: u64) {
    wait_until(api, &format!("/v1/job/{job}/scale"), &format!("{count} instances run"), |status| {
        let mut groups = status["TaskGroups"].as_object().into_iter().flat_map(|groups| groups.values());
        groups.any(|group| group["Desired"] == count && group["Running"] == count)
    });
}

#[track_caller]
fn wait_for_deployment(api: &Api, version: u64, status: &str) -> Value {
    let is_wanted = |deployment: &&Value| deployment["JobVersion"] == version && deployment["Status"] == status;
    wait_for(&format!("the deployment of version {version} is {status}"), SOON, || {
        let all = api.get("/v1/job/hello/deployments")?;
        all.as_array().into_iter().flatten().find(is_wanted).cloned().with_context(|| all.to_string())
    })
}

fn first_answer(proxy: SocketAddr) -> http::Response {
    wait_for("the route is served", SOON, || {
        let response = Connection::open(proxy, SOON)?.send("GET", "/hello", b"")?;
        ensure!(response.status != 404);
        Ok(response)
    })
}

#[test]
fn no_request_fails_from_zero_to_ten_and_back_with_a_deployment_and_a_lost_leader() {
    let mut cluster = Cluster::builder().servers(3).start();
    let mut client = cluster.next_client("");
    let proxy = start_with_ingress(&mut client);
    let api = client.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&client, &hello("one", 200));
    assert_eq!(first_answer(proxy).text(), "one\n");

    let low = SteadyLoad::start(proxy, "/hello", 15, 3);
    wait_for_count(&api, "hello", 2);
    let high = SteadyLoad::start(proxy, "/hello", 120, 6);
    wait_for_count(&api, "hello", 10);
    wait_for_deployment(&api, 0, "successful");
    cluster.run_job_on(&client, &hello("two", 200));
    wait_until(&api, "/v1/job/hello/deployment", "the second step begins", |deployment| {
        deployment["TaskGroups"]["web"]["Analysis"]["Step"] == 1
    });
    let leader = cluster.wait_leader();
    cluster.servers[leader].kill();
    assert_eq!(wait_for_deployment(&api, 1, "successful")["TaskGroups"]["web"]["DesiredTotal"], 10);
    for load in [high, low] {
        assert_eq!(load.period().failures, Vec::<String>::new());
        load.finish();
    }

    wait_for_count(&api, "hello", 0);
    assert_eq!(http::get(proxy, "/hello", SOON).unwrap(), "two\n");
    assert_eq!(api.get("/v1/job/hello").unwrap()["Version"], 1);
}

#[test]
fn a_canary_that_answers_errors_is_reverted_and_a_failed_start_is_named() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    let proxy = start_with_ingress(&mut agent);
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, &hello("good", 200));
    first_answer(proxy);
    let load = SteadyLoad::start(proxy, "/hello", 45, 3);
    wait_for_deployment(&api, 0, "successful");
    cluster.run_job_on(&agent, &hello("bad", 500));
    let description = wait_for_deployment(&api, 1, "failed")["StatusDescription"].to_string();
    assert!(
        description.contains("rolling back to job version 0") && description.contains("failed (100.0%)"),
        "{description}"
    );
    load.finish();
    let why = agent.cli().ok(["job", "why", "hello"]);
    assert!(why.contains("Autoscaling of group \"web\"") && why.contains("avg_requests"), "{why}");

    agent.cli().ok(["job", "stop", "-detach", "-purge", "hello"]);
    wait_for("the route ends", SOON, || {
        ensure!(Connection::open(proxy, SOON)?.send("GET", "/hello", b"")?.status == 404);
        Ok(())
    });
    cluster.run_job_on(&agent, &hello("broken", 200).replace("import http.server, os", "raise SystemExit(3)"));
    let response = first_answer(proxy);
    assert_eq!(
        (response.status, &*response.text()),
        (503, "the service could not be started: its task exited with code 3\n")
    );
    let list = agent.cli().ok(["job", "status"]);
    assert!(list.contains("Health") && list.contains("code 3"), "{list}");

    cluster.run_job_on(&agent, &hello("good", 200).replace("avg_requests", "avg_visits"));
    let why = agent.cli().ok(["job", "why", "hello"]);
    assert!(why.contains("its policy is invalid") && why.contains("avg_visits"), "{why}");
}

#[test]
fn an_instance_that_a_decrease_removes_answers_its_open_request() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    let proxy = start_with_ingress(&mut agent);
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    // A POST lasts while the instance is connected to `gate`, and then for longer than an idle instance would stay.
    let gate = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let wait = format!(
        "socket.create_connection(('127.0.0.1', {})).recv(1); time.sleep(6)",
        gate.local_addr().unwrap().port()
    );
    let job = hello("report", 200)
        .replace(
            "    def do_GET",
            &format!("    def do_POST(self) -> None: import socket, time; {wait}; self.do_GET()\n    def do_GET"),
        )
        .replace("idle_after", "# idle_after")
        .replace("target-value", "fixed-value");
    cluster.run_job_on(&agent, &job.replace("target = 10", "value = 1"));
    first_answer(proxy);
    wait_for_deployment(&api, 0, "successful");
    let request = std::thread::spawn(move || Connection::open(proxy, SOON)?.send("POST", "/hello", b""));
    let connection = gate.accept().unwrap();

    cluster.run_job_on(&agent, &job.replace("target = 10", "value = 0"));
    wait_until(&api, "/v1/job/hello/allocations", "it is stopped", |allocs| allocs[0]["DesiredStatus"] == "stop");
    drop(connection);
    assert_eq!(request.join().unwrap().unwrap().text(), "report\n");
    wait_until(&api, "/v1/job/hello/allocations", "it ends", |allocs| allocs[0]["ClientStatus"] == "complete");
}

struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn start_prometheus(cluster: &Cluster, address: SocketAddr) -> Prometheus {
    let config = cluster.dir().join("prometheus.yml");
    let data = cluster.dir().join("prometheus");
    std::fs::write(&config, "").unwrap();
    let mut command = Command::new("prometheus");
    command.arg(format!("--config.file={}", config.display())).arg(format!("--storage.tsdb.path={}", data.display()));
    Prometheus(command.arg(format!("--web.listen-address={address}")).stderr(Stdio::null()).spawn().unwrap())
}

#[test]
fn policies_of_nomad_autoscaler_follow_prometheus_and_usage_and_name_their_problems() {
    let cluster = Cluster::empty();
    let address = SocketAddr::from((address::claim(), 9090));
    let prometheus = start_prometheus(&cluster, address);
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&format!(
        "apm \"prometheus\" {{\n  driver = \"prometheus\"\n  config = {{ address = \"http://{address}\" }}\n}}\n"
    ));
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    let run = |id: &str, more: &str, check: &str| {
        let policy = format!("evaluation_interval = \"1s\"\ncooldown = \"1s\"\n{more}\ncheck \"c\" {{\n{check}\n}}");
        let scaling = format!("scaling {{\nmin = 1\nmax = 4\npolicy {{\n{policy}\n}}\n}}");
        cluster.run_job_on(&agent, &jobs::shell(id, 2, "exec sleep 600", &scaling));
    };
    let asking = |query: &str| format!("source = \"prometheus\"\nquery = {query:?}\nstrategy \"pass-through\" {{}}");
    run("queue", "", &asking("vector(3)"));
    run("dry", "target \"nomad-target\" { dry-run = \"true\" }", &asking("vector(3)"));
    run("several", "", &asking(r#"vector(1) or label_replace(vector(1), "a", "b", "", "")"#));
    run("nan", "", &asking("vector(0) / 0"));
    run("memory", "", "query = \"avg_memory\"\nstrategy \"target-value\" { target = 1000 }");
    run("cpu", "", "query = \"avg_cpu-allocated\"\nstrategy \"target-value\" { target = 70 }");
    let wait_for_problem = |job: &str, part: &str| {
        let has_problem = |groups: &Value| groups[0]["Checks"][0]["Problem"].to_string().contains(part);
        wait_until(&api, &format!("/v1/orch/job/{job}/autoscaling"), part, has_problem)[0]["Count"].clone()
    };
    [("queue", 3), ("memory", 4), ("cpu", 1)].into_iter().for_each(|(job, count)| wait_for_count(&api, job, count));
    assert_eq!([wait_for_problem("several", "2 series"), wait_for_problem("nan", "returns NaN")], [2, 2]);
    let dry = &api.get("/v1/job/dry/scale").unwrap()["TaskGroups"]["main"];
    assert_eq!((&dry["Desired"], &dry["Events"][0]["Meta"]["nomad_autoscaler.dry_run.count"]), (&2.into(), &3.into()));
    drop(prometheus);
    assert_eq!(wait_for_problem("queue", "cannot reach Prometheus"), 3);
}

#[test]
fn the_autoscaler_can_be_switched_off() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure("autoscaler {\n  enabled = false\n}\n");
    agent.start();
    agent.api().wait_nodes(1, SOON);
    cluster.run_job_on(&agent, EXAMPLE);
    assert_eq!(agent.api().get("/v1/orch/job/hello/autoscaling").unwrap(), Value::Array(Vec::new()));
}

#[test]
fn a_count_that_overrides_a_policy_is_warned_of_unless_counts_are_preserved() {
    let cluster = Cluster::builder().servers(1).start();
    cluster.run_job(EXAMPLE);
    let mut job = cluster.api().get("/v1/job/hello").unwrap();
    (job["TaskGroups"][0]["Count"], job["TaskGroups"][0]["Scaling"]["KeepCount"]) = (3.into(), false.into());
    for preserves in [true, false] {
        let answer =
            cluster.api().put("/v1/jobs", &serde_json::json!({ "Job": job, "PreserveCounts": preserves })).unwrap();
        assert_eq!(answer["Warnings"].to_string().contains("`count` changes 0 to 3"), !preserves, "{answer}");
    }
}
