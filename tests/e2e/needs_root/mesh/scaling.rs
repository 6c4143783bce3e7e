//! The autoscaler and the analysis of canaries, with calls between services.

use std::time::Duration;

use orch_tests::http;
use orch_tests::steady_load::SteadyLoad;
use orch_tests::stop::StopFlag;

use super::jobs::{HTTP, Job};
use super::member::Answer;
use super::{orch, run_cases, two_nodes};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

const TO_ZERO: &str = r#"
scaling {
  min = 0
  max = 1
  policy {
    evaluation_interval = "1s"
    cooldown            = "1s"
    idle_after          = "3s"
    check "load" {
      source = "orch"
      query  = "avg_requests"
      strategy "target-value" { target = 10 }
    }
  }
}"#;

const JUDGED: &str = r#"
update {
  canary           = 1
  min_healthy_time = "1s"
  analysis {
    steps        = ["50%"]
    interval     = "2s"
    min_requests = 10
  }
}"#;

#[test]
fn calls_in_the_mesh_scale_groups_and_judge_canaries() {
    run_cases(
        &two_nodes(""),
        &[only_allowed_calls_to_a_service_wake_it, canaries_are_judged_by_requests, canaries_are_judged_by_connections],
    );
}

fn only_allowed_calls_to_a_service_wake_it(site: &Site) {
    let count = |job: &str| {
        anyhow::Ok(
            site.cluster.api().get(&format!("/v1/job/{job}/scale"))?["TaskGroups"]["main"]["Desired"].to_string(),
        )
    };
    orch(site, "intention create -deny web closed");
    for (id, meta) in [("closed", ""), ("looked-up", ""), ("busy", ""), ("idle", HTTP)] {
        Job { count: 0, ..Job::callee(id, "c2") }.meta(&[meta]).group(TO_ZERO).submit(site);
    }
    let web = Job::caller("web", "c3").run(site);
    assert_eq!(web.resolve("looked-up").len(), 1);
    assert!(web.is_reset("closed"));
    let mut kept = web.connect("busy", 80);
    // Neither an HTTP connection without requests nor a call to the allocation's address counts.
    let mut without_requests = web.connect("idle", 80);
    let _direct = web.connect("tasks.idle", 80);

    // `idle` was called last, so the autoscaler has had the time to change the others.
    wait_for_output("0", || count("idle"));
    Answer::on(&mut without_requests).unwrap();
    assert_eq!(["closed", "looked-up"].map(|job| site.cluster.api().allocs(job).unwrap()), [[], []]);
    assert_eq!(count("busy").unwrap(), "1");
    Answer::on(&mut kept).unwrap();
    drop(kept);
    wait_for_output("0", || count("busy"));
}

fn canaries_are_judged_by_requests(site: &Site) {
    let job = Job::callee("judged", "c2").meta(&[HTTP]).group(JUDGED);
    assert!(!job.submit(site).contains("count by connection"));
    let caller = Job::caller("judge", "c3").run(site);
    job.wait_deployment(site, 0, "successful");
    let address = caller.address("judged", 80);
    let load = caller.within(|| SteadyLoad::start(address, "/", 40, 1));
    job.clone().version("good").submit(site);
    job.wait_deployment(site, 1, "successful");
    job.clone().version("bad").submit(site);
    let description = job.wait_deployment(site, 2, "failed")["StatusDescription"].to_string();
    assert!(description.contains("failed (100.0%)"), "{description}");
    load.finish();
}

/// Without `orch_protocol`, the statuses of the version `bad` are not seen.
fn canaries_are_judged_by_connections(site: &Site) {
    let job = Job::callee("pooled", "c2").group(JUDGED);
    assert!(job.submit(site).contains("count by connection"));
    let caller = Job::caller("pool", "c3").run(site);
    job.wait_deployment(site, 0, "successful");
    let address = caller.address("pooled", 80);
    let stop = StopFlag::default();
    let connect_repeatedly = || {
        while !stop.is_set() {
            drop(http::get(address, "/", SOON));
            std::thread::sleep(Duration::from_millis(25));
        }
    };
    std::thread::scope(|scope| {
        let _stop = stop.set_on_drop();
        scope.spawn(|| caller.within(connect_repeatedly));
        job.clone().version("bad").submit(site);
        job.wait_deployment(site, 1, "successful");
    });
}
