//! The merged log of a job, and logs that outlive their allocation.

use anyhow::ensure;
use orch_tests::{Cluster, jobs, wait_for};
use serde_json::Value;

use super::SOON;

#[test]
fn logs_are_searched_after_garbage_collection_and_go_with_a_purge_that_their_node_missed() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let script = "echo started; echo warning $NOMAD_ALLOC_INDEX >&2; exec sleep 100000";
    cluster.run_job(&jobs::shell("collected", 2, script, ""));
    cluster.run_job(&jobs::shell("purged", 1, script, ""));
    for (job, count) in [("collected", 4), ("purged", 2)] {
        wait_for("the tasks have written", SOON, || {
            let log = api.get_text(&format!("/v1/orch/job-logs?job={job}"))?;
            ensure!(log.matches("\"Time\":\"").count() == count, "{log}");
            Ok(())
        });
    }
    cluster.run_job(&jobs::shell("purged-too", 0, "true", ""));
    let ambiguous = cli.run(["job", "logs", "-grep", "started", "purge"]);
    assert!(ambiguous.stderr.contains("purged-too"), "{ambiguous:?}");
    let warnings = || cli.ok(["job", "logs", "-since", "1h", "-grep", "^warn", "collected"]);
    let before = warnings();
    assert_eq!((before.lines().count(), before.matches(" main | warning ").count()), (2, 2), "{before}");

    let kept = cluster.clients[0].data_dir().join("client/kept-logs");
    let wait_kept = |count: usize, collect: &dyn Fn() -> anyhow::Result<()>| {
        wait_for(&format!("logs of {count} allocations are kept"), SOON, || {
            collect()?;
            let found = std::fs::read_dir(&kept)?.count();
            ensure!(found == count, "{found}");
            Ok(())
        });
    };
    cli.ok(["job", "stop", "-detach", "collected"]);
    wait_kept(2, &|| {
        api.send("PUT", "/v1/system/gc", &Value::Null)?;
        ensure!(!api.get_text("/v1/jobs")?.contains("collected"), "the job still exists");
        Ok(())
    });
    assert_eq!(cli.ok(["job", "logs", "-since", "2d", "-grep", "^warn", "collected"]), before);
    for (pattern, expected) in [("(", "grep "), ("absent", "no node has matching lines")] {
        let refused = cli.run(["job", "logs", "-grep", pattern, "collected"]);
        assert!(refused.stderr.contains(expected), "{refused:?}");
    }
    let alloc = api.allocs("purged").unwrap().remove(0).id;
    cli.ok(["job", "stop", "-detach", "purged"]);
    wait_kept(3, &|| api.get_text(&format!("/v1/client/allocation/{alloc}/gc")).map(drop));
    assert_eq!(cli.ok(["job", "logs", "-grep", "started", "purged"]), "started\n");

    cluster.clients[0].terminate();
    cli.ok(["job", "stop", "-detach", "-purge", "purged"]);
    cluster.clients[0].start();
    wait_kept(2, &|| Ok(()));
    assert_eq!(warnings(), before);
}

#[test]
fn each_missing_log_is_listed_when_all_nodes_of_a_job_are_gone() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.run_job(&jobs::shell("left", 2, "echo started; exec sleep 100000", ""));
    cluster.api().wait_running("left", 2, SOON);
    cluster.cli().ok(["job", "stop", "left"]);
    cluster.clients[0].terminate();
    let logs = cluster.cli().run(["job", "logs", "left"]);
    assert_eq!(logs.stderr.matches("orch: allocation ").count(), 2, "{logs:?}");
    assert!(logs.stderr.contains("no log of job \"left\" can be read"), "{logs:?}");
}
