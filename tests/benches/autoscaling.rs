//! The autoscaler on real agents: waking from zero, the reaction to a surge, and the cost of many policies.
//!
//! `cargo bench --bench autoscaling -- wake` runs only one of `wake`, `surge` and `cost`.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::report::{self, Times, is_selected};
use orch_tests::steady_load::SteadyLoad;
use orch_tests::{Agent, Api, Cluster, Role, address, http, jobs, processes, wait_for};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(120);
const WAKES: usize = 15;
const SURGES: usize = 5;
const POLICIES: usize = 1000;

fn main() -> Result<()> {
    if is_selected("wake") {
        let alone = Cluster::empty();
        wakes("one node", alone.agent("both", address::claim(), Role::Both, jobs::LARGE_CLIENT), "≤ 50 ms")?;
        let cluster = Cluster::builder().servers(3).start();
        wakes("three servers", cluster.next_client(jobs::LARGE_CLIENT), "≤ 150 ms")?;
    }
    if is_selected("surge") {
        surges()?;
    }
    if is_selected("cost") {
        cost()?;
    }
    Ok(())
}

fn start_with_ingress(agent: &mut Agent) -> (Api, SocketAddr) {
    let proxy = agent.add_ingress();
    agent.start();
    agent.api().wait_nodes(1, SOON);
    (agent.api().with_timeout(SOON), proxy)
}

fn scaling(min: u32, query: &str, target: u32) -> Value {
    let check = json!({ "source": "orch", "query": query, "strategy": { "target-value": { "target": target } } });
    json!({ "Min": min, "Max": 40, "Policy": { "check": { "load": check } } })
}

/// A web server at `/ID` of the ingress, with an instance for every 20 requests a second.
fn service(id: &str, driver: &str, min: u32) -> Result<Value> {
    let mut job = jobs::sleepers(id, min.try_into()?);
    let group = &mut job["TaskGroups"][0];
    group["Scaling"] = scaling(min, "avg_requests", 20);
    group["Networks"] = json!([{ "DynamicPorts": [{ "Label": "http" }] }]);
    let tags = json!(["traefik.enable=true", format!("traefik.http.routers.{id}.rule=Path(`/{id}`)")]);
    group["Services"] = json!([{ "Name": id, "PortLabel": "http", "Tags": tags }]);
    let (file, text, config) = if driver == "wasm" {
        let component =
            include_str!("../../examples/mixed.hcl").split("EOF").nth(1).context("the example has no component")?;
        ("front.wat", component, json!({ "module": "front.wat", "port": "http" }))
    } else {
        (
            id,
            "hello",
            json!({ "command": "busybox", "args": ["httpd", "-f", "-p", "${NOMAD_ADDR_http}", "-h", "local"] }),
        )
    };
    let task = &mut group["Tasks"][0];
    (task["Driver"], task["Config"], task["Resources"]) =
        (driver.into(), config, json!({ "CPU": 100, "MemoryMB": 64 }));
    task["Templates"] = json!([{ "DestPath": format!("local/{file}"), "EmbeddedTmpl": text }]);
    Ok(job)
}

fn count(api: &Api, id: &str) -> Result<u64> {
    api.get(&format!("/v1/job/{id}/scale"))?["TaskGroups"]["main"]["Desired"].as_u64().context("the group has no count")
}

fn print(what: &str, times: Vec<Duration>, target: &str) {
    let times = Times::new(times);
    report::figure(what, &times.median_and_longest(), target);
}

/// Times the first request to each of several sleeping services, with the start of the program.
fn wakes(setup: &str, mut agent: Agent, target: &str) -> Result<()> {
    let (api, proxy) = start_with_ingress(&mut agent);
    for (name, driver) in [("raw", "raw_exec"), ("wasm", "wasm")] {
        for number in 0..=WAKES {
            api.register(&service(&format!("{name}{number}"), driver, 0)?)?;
        }
        // The last job shows that all routes are served, and its start compiles the component.
        wait_for("a service wakes", SOON, || http::get(proxy, &format!("/{name}{WAKES}"), SOON));
        let mut times = Vec::new();
        for number in 0..WAKES {
            // No multiple of the agents' intervals.
            sleep(Duration::from_millis(730));
            ensure!(count(&api, &format!("{name}{number}"))? == 0, "the service is awake");
            let start = Instant::now();
            http::get(proxy, &format!("/{name}{number}"), SOON)?;
            times.push(start.elapsed());
        }
        print(&format!("from zero to the answer, {driver}, {setup}"), times, target);
    }
    Ok(())
}

/// The load of 2 instances becomes that of 16.
fn surges() -> Result<()> {
    let cluster = Cluster::builder().servers(3).start();
    let mut client = cluster.next_client(jobs::LARGE_CLIENT);
    let (api, proxy) = start_with_ingress(&mut client);
    let mut times = Vec::new();
    for number in 0..SURGES {
        let path: &'static str = format!("/surge{number}").leak();
        let id = &path[1..];
        api.register(&service(id, "raw_exec", 2)?)?;
        wait_for("the route is served", SOON, || http::get(proxy, path, SOON));
        let usual = SteadyLoad::start(proxy, path, 40, 4);
        sleep(Duration::from_millis(7000 + 200 * number as u64));
        ensure!(count(&api, id)? == 2, "the usual load has changed the count");
        let (start, more) = (Instant::now(), SteadyLoad::start(proxy, path, 280, 8));
        // The autoscaler leaves a count alone that is within a tenth.
        while count(&api, id)? < 15 {
            ensure!(start.elapsed() < SOON, "the count stays at {}", count(&api, id)?);
            sleep(Duration::from_millis(20));
        }
        times.push(start.elapsed());
        [usual, more].into_iter().for_each(SteadyLoad::finish);
    }
    print("from eight times the load to the new count", times, "≤ 3 s");
    Ok(())
}

/// CPU time of a server whose client runs one instance of each job: without policies, and with each kind.
fn cost() -> Result<()> {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let api = cluster.api().with_timeout(SOON);
    let sized = json!([{ "Type": "vertical_mem", "Policy": { "evaluate_after": "0s" } }]);
    for (what, of_group, of_task, target) in [
        ("without policies", Value::Null, Value::Null, ""),
        ("with a policy for the count", scaling(1, "avg_cpu", 70), Value::Null, "≤ 2 %"),
        ("with a policy for memory", Value::Null, sized, "≤ 2 %"),
    ] {
        for number in 0..POLICIES {
            let mut job = jobs::sleepers(&format!("job-{number}"), 1);
            let group = &mut job["TaskGroups"][0];
            (group["Scaling"], group["Tasks"][0]["ScalingPolicies"]) = (of_group.clone(), of_task.clone());
            api.register(&job)?;
        }
        (0..POLICIES).for_each(|number| drop(api.wait_running(&format!("job-{number}"), 1, SOON)));
        sleep(Duration::from_secs(10));
        let cpu = |agent: &Agent| processes::cpu_time(agent.pid()).context("the agent has ended");
        let agents = [&cluster.servers[0], &cluster.clients[0]];
        let period = Duration::from_secs(60);
        let before = [cpu(agents[0])?, cpu(agents[1])?];
        sleep(period);
        let percent =
            |at: usize| cpu(agents[at]).map(|now| 100.0 * now.saturating_sub(before[at]).div_duration_f64(period));
        let measured = format!("leader {:.2} %, client {:.2} %", percent(0)?, percent(1)?);
        report::figure(&format!("{POLICIES} jobs {what}"), &measured, target);
    }
    Ok(())
}
