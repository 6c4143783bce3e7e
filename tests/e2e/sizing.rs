//! Recommendations from the usage of real tasks.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::{Api, Cluster, wait_for};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(90);
const EXAMPLE: &str = include_str!("../../examples/sized.hcl");

/// ID and value of the recommendation for a resource, once it is at least `least`.
#[track_caller]
fn recommended(api: &Api, resource: &str, least: u64) -> (String, u64) {
    wait_for(&format!("at least {least} {resource} are recommended"), SOON, || {
        let all = api.get("/v1/recommendations")?;
        let is_wanted = |recommendation: &&Value| {
            recommendation["Resource"] == resource && recommendation["Value"].as_u64() >= Some(least)
        };
        let found = all.as_array().into_iter().flatten().find(is_wanted).with_context(|| all.to_string())?;
        Ok((found["ID"].as_str().unwrap().to_owned(), found["Value"].as_u64().unwrap()))
    })
}

#[test]
fn usage_on_a_node_becomes_recommendations_that_outlast_restarts() {
    let mut cluster = Cluster::builder().servers(3).clients(1).start();
    let api = cluster.clients[0].api().with_timeout(SOON);
    let cli = cluster.clients[0].cli();
    cluster.run_job(EXAMPLE);
    let (memory, _) = recommended(&api, "MemoryMB", 46);
    let (cpu, _) = recommended(&api, "CPU", 50);
    assert!(
        cli.ok(["job", "status", "cache"]).contains(&format!("not 1024: orch recommendation apply {}", &memory[..8]))
    );
    assert!(cli.ok(["recommendation", "info", &memory[..8]]).contains("MiB, plus 15%"));
    let policy = api.get("/v1/scaling/policies?type=vertical_mem").unwrap()[0]["ID"].clone();
    assert!(cli.ok(["scaling", "policy", "info", policy.as_str().unwrap()]).contains("policy for memory: Recommends"));
    cli.ok(["recommendation", "dismiss", &cpu]);

    let leader = cluster.wait_leader();
    cluster.servers[leader].kill();
    cluster.wait_leader();
    assert_eq!(recommended(&api, "MemoryMB", 46).0, memory);
    assert!(!cli.ok(["recommendation", "list"]).contains(&cpu));
    cli.ok(["recommendation", "apply", "-detach", &memory]);
    let resources = &api.get("/v1/job/cache").unwrap()["TaskGroups"][0]["Tasks"][0]["Resources"];
    assert!(resources["CPU"] == 1000 && (46..512).contains(&resources["MemoryMB"].as_u64().unwrap()), "{resources}");

    // Without a running task, only the saved history can show the peak.
    cli.ok(["job", "stop", "-detach", "cache"]);
    wait_for("the tasks end", SOON, || {
        let allocs = api.get("/v1/job/cache/allocations")?;
        ensure!(allocs.as_array().into_iter().flatten().all(|alloc| alloc["ClientStatus"] == "complete"));
        Ok(())
    });
    cluster.clients[0].terminate();
    cluster.clients[0].start();
    wait_for("the history is back", SOON, || {
        let sizes = api.get("/v1/orch/job/cache/sizes")?;
        ensure!(sizes[1]["Stats"]["max"].as_f64() >= Some(40.0), "{sizes}");
        Ok(())
    });
}

#[test]
fn an_invalid_policy_of_a_task_is_accepted_with_a_warning() {
    let cluster = Cluster::builder().servers(1).start();
    let file = cluster.write_job(&EXAMPLE.replace("percentile = 50", "percentile = 150"));
    let output = cluster.cli().command(["job", "run", "-detach"]).arg(file).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(printed.contains("has no effect") && printed.contains("up to 100"), "{output:?}");
}

mod needs_root {
    use super::*;

    #[test]
    fn a_peak_at_the_very_end_of_a_run_is_recorded() {
        let cluster = Cluster::builder().servers(1).clients(1).start();
        let ending =
            EXAMPLE.replace("; signal.pause()", "").replace("job \"cache\" {", "job \"cache\" {\n  type = \"batch\"");
        cluster.run_job(&ending);
        wait_for("the peak is known", SOON, || {
            let sizes = cluster.api().get("/v1/orch/job/cache/sizes")?;
            ensure!(sizes[1]["Stats"]["peak"].as_f64() >= Some(40.0), "{sizes}");
            Ok(())
        });
    }

    #[test]
    fn a_task_that_is_killed_for_memory_is_pointed_out_and_gets_more() {
        let cluster = Cluster::builder().servers(1).clients(1).start();
        cluster.run_job(&EXAMPLE.replace("default = 1024", "default = 32"));
        recommended(&cluster.api(), "MemoryMB", 48);
        wait_for("the status names the kill", SOON, || {
            let status = cluster.cli().ok(["job", "status", "cache"]);
            ensure!(status.contains("Task \"cache\" of group \"cache\" was OOM killed at 32 MiB"), "{status}");
            Ok(())
        });
    }
}
