//! Jobs that cannot be placed yet, and reserved CPU cores.

use std::collections::BTreeSet;

use anyhow::ensure;
use orch_tests::api::Alloc;
use orch_tests::{Cluster, jobs, processes, wait_for};

use super::SOON;

#[test]
fn an_unplaceable_job_reports_the_constraint_and_runs_when_a_matching_node_joins() {
    let mut cluster = Cluster::builder().servers(1).clients(2).start();
    let constraint = "    constraint {\n      attribute = \"${meta.kind}\"\n      value     = \"special\"\n    }\n";
    let path = cluster.write_job(&jobs::shell("picky", 1, "exec sleep 100000", constraint));
    let output = cluster.cli().run(["job".as_ref(), "run".as_ref(), path.as_os_str()]);
    assert_eq!(output.status, Some(2), "{output:?}");
    assert!(output.stdout.contains("${meta.kind} = special"), "{}", output.stdout);
    assert!(output.stdout.contains("2 nodes excluded by filter"), "{}", output.stdout);
    let status = cluster.cli().ok(["job", "status", "picky"]);
    assert!(status.contains("${meta.kind} = special"), "{status}");

    let mut matching = cluster.next_client("  meta {\n    kind = \"special\"\n  }\n");
    matching.start();
    let running = cluster.api().wait_running("picky", 1, SOON);
    assert_eq!(running[0].node_id, matching.node_id(&cluster.api()));
    cluster.clients.push(matching);
}

#[test]
fn a_job_that_waits_for_memory_runs_when_another_job_stops() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let big = |id: &str| jobs::shell(id, 1, "exec sleep 100000", "").replace("memory = 16", "memory = 6000");
    cluster.run_job(&big("first"));
    cluster.api().wait_running("first", 1, SOON);
    let path = cluster.write_job(&big("second"));
    let output = cluster.cli().run(["job".as_ref(), "run".as_ref(), path.as_os_str()]);
    assert_eq!(output.status, Some(2), "{output:?}");
    assert!(output.stdout.contains("Dimension \"memory\" exhausted on 1 node"), "{}", output.stdout);
    wait_for("one evaluation is blocked", SOON, || {
        let evals = cluster.api().get("/v1/job/second/evaluations")?;
        let blocked = evals.as_array().unwrap().iter().filter(|eval| eval["Status"] == "blocked").count();
        ensure!(blocked == 1, "{evals}");
        Ok(())
    });
    cluster.cli().ok(["job", "stop", "-detach", "first"]);
    cluster.api().wait_running("second", 1, SOON);
}

#[test]
fn the_deployment_of_a_service_without_room_waits_and_lets_it_be_scaled() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let update = "update {\n  min_healthy_time = \"1ms\"\n  health_check = \"task_states\"\n}\n";
    let big = |id: &str| jobs::shell(id, 1, "exec sleep 100000", update).replace("memory = 16", "memory = 6000");
    cluster.run_job(&big("first"));
    api.wait_running("first", 1, SOON);
    assert_eq!(
        cli.run(["job".as_ref(), "run".as_ref(), cluster.write_job(&big("second")).as_os_str()]).status,
        Some(2)
    );
    let waiting = api.get("/v1/job/second/deployment").unwrap();
    assert_eq!((&waiting["Status"], &waiting["TaskGroups"]["main"]["PlacedAllocs"]), (&"running".into(), &0.into()));
    assert_eq!(api.get("/v1/job/second").unwrap()["Status"], "pending");

    assert_eq!(cli.run(["job", "scale", "second", "2"]).status, Some(2));
    assert_eq!(cli.run(["job", "scale", "second", "1"]).status, Some(2));
    let id = api.get("/v1/job/second/deployment").unwrap()["ID"].clone();
    assert_ne!(id, waiting["ID"]);
    cli.ok(["job", "stop", "-detach", "first"]);
    wait_for("that deployment succeeds", SOON, || {
        let deployment = api.get("/v1/job/second/deployment")?;
        ensure!(deployment["ID"] == id && deployment["Status"] == "successful", "{deployment}");
        Ok(())
    });
}

#[test]
fn tasks_do_not_use_reserved_cores_until_they_are_released() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let run = |text: &str, id: &str| {
        cluster.run_job(text);
        only_process(&api.wait_running(id, 1, SOON)[0])
    };
    let before = run(&jobs::shell("before", 1, "exec sleep 100000", ""), "before");
    let all = allowed_cores(before);
    let reserving = jobs::shell("reserving", 1, "exec sleep 100000", "").replace("cpu    = 20", "cores = 1");
    let reserved = allowed_cores(run(&reserving, "reserving"));
    let after = run(&jobs::shell("after", 1, "exec sleep 100000", ""), "after");
    assert_eq!(reserved.len(), 1, "{reserved:?}");
    let others: BTreeSet<u16> = all.difference(&reserved).copied().collect();
    let wait_for_cores = |cores: &BTreeSet<u16>| {
        wait_for(&format!("the other tasks use only the cores {cores:?}"), SOON, || {
            let seen = [before, after].map(allowed_cores);
            ensure!(seen.iter().all(|seen| seen == cores), "{seen:?}");
            Ok(())
        });
    };
    wait_for_cores(&others);
    cluster.clients[0].kill();
    cluster.clients[0].start();
    cluster.cli().ok(["job", "stop", "reserving"]);
    wait_for_cores(&all);
}

fn only_process(alloc: &Alloc) -> i32 {
    let found = processes::of_alloc(&alloc.id);
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].pid
}

/// The CPU cores that a process may use.
fn allowed_cores(pid: i32) -> BTreeSet<u16> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned();
    let ranges = list.split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    ranges.flat_map(|(first, last)| first.parse::<u16>().unwrap()..=last.parse().unwrap()).collect()
}
