//! Jobs that evict less important ones.

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::SOON;

fn job(id: &str, priority: u8, memory: u64) -> String {
    format!(
        r#"
job "{id}" {{
  priority = {priority}
  group "main" {{
    task "main" {{
      driver       = "raw_exec"
      kill_timeout = "5s"
      config {{
        command = "/bin/sh"
        args    = ["-c", "trap 'sleep 1; exit 0' INT TERM; sleep 100000 & wait"]
      }}
      resources {{
        cpu    = 20
        memory = {memory}
      }}
    }}
  }}
}}
"#
    )
}

#[test]
fn an_important_job_takes_the_place_of_another_until_there_is_room_for_both() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    cli.ok(["operator", "scheduler", "set-config", "-preempt-service-scheduler"]);
    let node = api.get("/v1/nodes?resources=true").unwrap()[0].clone();
    let total = node["NodeResources"]["Memory"]["MemoryMB"].as_u64().unwrap();
    let memory = total * 6 / 10;
    cluster.run_job(&job("low", 30, memory));
    let low = api.wait_running("low", 1, SOON)[0].clone();

    cluster.run_job(&job("high", 70, memory));
    let high = api.wait_running("high", 1, SOON)[0].clone();
    let evicted = api.get(&format!("/v1/allocation/{}", low.id)).unwrap();
    assert_eq!((&evicted["DesiredStatus"], &evicted["ClientStatus"]), (&"evict".into(), &"complete".into()));
    assert_eq!(evicted["PreemptedByAllocation"], high.id.as_str());
    let placed = api.get(&format!("/v1/allocation/{}", high.id)).unwrap();
    assert_eq!(placed["PreemptedAllocations"][0], low.id.as_str());
    let time = |alloc: &serde_json::Value, field: &str| alloc["TaskStates"]["main"][field].as_str().unwrap().to_owned();
    assert!(time(&placed, "StartedAt") >= time(&evicted, "FinishedAt"), "both ran at the same time: {placed}");

    cli.ok(["job", "stop", "high"]);
    wait_for("the evicted job runs again", SOON, || {
        let running = api.allocs("low")?.into_iter().filter(orch_tests::api::Alloc::runs).count();
        ensure!(running == 1, "{running} are running");
        Ok(())
    });
}
