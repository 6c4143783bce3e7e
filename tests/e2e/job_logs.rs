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

#[test]
fn a_followed_log_equals_the_file_through_restarts_of_task_client_and_server() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    // Many lines share their time and text, and each restart meets a line without its end.
    let script = "while [ ! -e ../alloc/done ]; do printf 'same\\nsame\\nbegun '; sleep 1.5; echo ended; done; exec sleep 100000";
    cluster.run_job(&jobs::shell("writer", 1, script, ""));
    let alloc = cluster.api().wait_running("writer", 1, SOON).remove(0).id;
    let shared = cluster.clients[0].data_dir().join("alloc").join(&alloc).join("alloc");
    let printed = cluster.dir().join("printed");
    let stdout = std::fs::File::create(&printed).unwrap();
    let mut follower = cluster.cli().command(["job", "logs", "-f", "writer"]).stdout(stdout).spawn().unwrap();
    let written = || std::fs::read_to_string(shared.join("logs/main.stdout.0"));
    let wait_for_more = || {
        let before = written().map_or(0, |text| text.len());
        wait_for("the command prints new lines", SOON, || {
            ensure!(std::fs::metadata(&printed)?.len() > before as u64);
            Ok(())
        });
    };
    wait_for_more();
    cluster.cli().ok(["alloc", "restart", &alloc]);
    wait_for_more();
    cluster.clients[0].kill();
    cluster.clients[0].start();
    wait_for_more();
    cluster.servers[0].kill();
    cluster.servers[0].start();
    wait_for_more();
    std::fs::write(shared.join("done"), "").unwrap();
    wait_for("the command has printed the file", SOON, || {
        let (printed, written) = (std::fs::read_to_string(&printed)?, written()?);
        ensure!(written.ends_with("ended\n") && printed == written, "printed:\n{printed}\nwritten:\n{written}");
        Ok(())
    });
    follower.kill().unwrap();
    follower.wait().unwrap();
}
