//! 100,000 dispatches from three namespaces, beside a service that is updated and crashes, through a lost leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::fleet::{self, Fleet};
use orch_tests::report::{self, Times};
use orch_tests::writes::send_all;
use orch_tests::{Api, Cluster, wait_for};
use serde_json::json;

use crate::{children, simulated_parent};

/// Each namespace with the path of its dispatches.
const NAMESPACES: [(&str, &str); 3] = [
    ("red", "/v1/job/ci/dispatch?namespace=red"),
    ("green", "/v1/job/ci/dispatch?namespace=green"),
    ("blue", "/v1/job/ci/dispatch?namespace=blue"),
];
const DISPATCHES: u64 = 33_334;

/// Each node has room for 100 children or instances.
const NODES: usize = 10;
const INSTANCES: usize = 40;
const DISTURBANCES: u64 = 6;
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn check() -> Result<()> {
    let mut cluster = Cluster::builder().servers(3).start();
    let mut fleet = Fleet::start_with(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, NODES, &["-cpu=10000"])?;
    let api = cluster.api().with_timeout(TIMEOUT);
    api.register(&fleet::job("web", INSTANCES, 0))?;
    wait_for_service(&api, 0);
    for (namespace, path) in NAMESPACES {
        let status = api.send("PUT", "/v1/namespace", &json!({ "Name": namespace }))?.status;
        ensure!(status == 200, "the namespace is refused with status {status}");
        api.register(&simulated_parent(namespace))?;
        send_all(&[api], 32, usize::try_from(DISPATCHES)?, "", move |_| (path, json!({})))?;
    }
    let all = DISPATCHES * NAMESPACES.len() as u64;
    let began = Instant::now();
    let mut updates = Vec::new();
    for round in 1..=DISTURBANCES {
        work_off(&mut fleet, all * round / (DISTURBANCES + 1));
        if round == DISTURBANCES / 2 {
            let leader = cluster.wait_leader();
            cluster.servers[leader].kill();
            work_off(&mut fleet, all * round / (DISTURBANCES + 1) + 5_000);
            cluster.servers[leader].start();
            cluster.wait_leader();
        }
        // No child ends meanwhile, so the service has only its own room.
        let api = cluster.servers[cluster.wait_leader()].api().with_timeout(TIMEOUT);
        crash_service(&api, &mut fleet, round - 1)?;
        let submitted = Instant::now();
        api.register(&fleet::job("web", INSTANCES, usize::try_from(round)?))?;
        wait_for_service(&api, round);
        updates.push(submitted.elapsed());
    }
    work_off(&mut fleet, all);
    let api = cluster.servers[cluster.wait_leader()].api().with_timeout(TIMEOUT);
    for (namespace, _) in NAMESPACES {
        check_children(&api, namespace)?;
    }
    ensure!(fleet.command("count")?["completed"] == all, "the nodes have completed other allocations, too");
    report::figure(
        &format!("{all} dispatches from 3 namespaces, through a lost leader"),
        &format!("each once and in order, in {} s", began.elapsed().as_secs()),
        "each once, in order",
    );
    report::line(format!("updates of a service in the full cluster: {}", Times::new(updates).median_and_longest()));
    Ok(())
}

/// Completes children until `total` have ended.
fn work_off(fleet: &mut Fleet, total: u64) {
    wait_for("the children end", Duration::from_secs(1200), || {
        let completed = fleet.command("count")?["completed"].as_u64().context("no count")?;
        if completed < total {
            fleet.command(&format!("complete {}", (total - completed).min(1_000)))?;
        }
        ensure!(completed >= total, "{completed} of {total} have ended");
        Ok(())
    });
}

fn crash_service(api: &Api, fleet: &mut Fleet, version: u64) -> Result<()> {
    let failed = || Ok::<_, anyhow::Error>(api.get("/v1/job/web/summary")?["Summary"]["main"]["Failed"].as_u64());
    let before = failed()?;
    fleet.command(&format!("fail {NODES}"))?;
    wait_for("instances fail", TIMEOUT, || {
        ensure!(failed()? > before, "none has failed");
        Ok(())
    });
    wait_for_service(api, version);
    Ok(())
}

/// Waits until all instances run in `version`.
fn wait_for_service(api: &Api, version: u64) {
    wait_for("the service runs", TIMEOUT, || {
        let allocs = api.get("/v1/job/web/allocations")?;
        let runs = |alloc: &&serde_json::Value| {
            alloc["ClientStatus"] == "running" && alloc["DesiredStatus"] == "run" && alloc["JobVersion"] == version
        };
        let running = allocs.as_array().context("no list")?.iter().filter(runs).count();
        ensure!(running == INSTANCES, "{running} instances run");
        let deployment = api.get("/v1/job/web/deployment")?;
        ensure!(deployment["Status"] == "successful", "{deployment}");
        Ok(())
    });
}

/// Each child has had one allocation, and none before an older child.
fn check_children(api: &Api, namespace: &str) -> Result<()> {
    wait_for("the servers know that all have ended", TIMEOUT, || {
        let dead = children(api, namespace, "Dead")?;
        ensure!(dead == DISPATCHES, "{dead} children have ended");
        Ok(())
    });
    let mut placed_at = BTreeMap::new();
    let allocs = api.get(&format!("/v1/allocations?namespace={namespace}&task_states=false"))?;
    for alloc in allocs.as_array().context("no list")? {
        ensure!(alloc["ClientStatus"] == "complete", "{alloc}");
        let earlier = placed_at.insert(alloc["JobID"].as_str(), alloc["CreateIndex"].as_u64());
        ensure!(earlier.is_none(), "{} has run twice", alloc["JobID"]);
    }
    let jobs = api.get(&format!("/v1/jobs?namespace={namespace}&prefix=ci/"))?;
    let mut starts = Vec::new();
    for job in jobs.as_array().context("no list")? {
        let placed = placed_at.get(&job["ID"].as_str()).with_context(|| format!("{} has not run", job["ID"]))?;
        starts.push((job["CreateIndex"].as_u64(), *placed));
    }
    starts.sort_unstable();
    ensure!(starts.len() as u64 == DISPATCHES, "there are {} children", starts.len());
    ensure!(starts.is_sorted_by_key(|(_, placed)| *placed), "a child of {namespace} has overtaken an older one");
    Ok(())
}
