//! The files in `examples/driver`: a task driver that is a program.

use anyhow::ensure;
use orch_tests::storage::repository;
use orch_tests::{Cluster, tools, wait_for};

use crate::SOON;

#[test]
fn a_configured_program_is_a_driver_whose_tasks_outlive_the_agent() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.clients[0].set_search_path(tools::search_path());
    let examples = repository().join("examples/driver");
    let api = cluster.api();
    let cli = cluster.cli();
    let job = examples.join("job.hcl").display().to_string();
    let restart = |cluster: &mut Cluster, hcl: &str| {
        cluster.clients[0].kill();
        cluster.clients[0].configure(hcl);
        cluster.clients[0].start();
    };
    restart(&mut cluster, &format!("plugin_dir = {:?}\nplugin \"missing\" {{}}\n", examples.join("plugins")));
    assert!(cluster.clients[0].log().contains("is neither built in nor a file in"));
    cli.assert_refused(&["job", "run", "-detach", &job], "there is no driver \"process\"");

    restart(&mut cluster, &std::fs::read_to_string(examples.join("agent.hcl")).unwrap());
    cli.wait_shown(&["node", "status", "-verbose", "c1"], &["driver.process.external"]);
    assert_eq!(cli.run(["job", "run", "-detach", &job]).stderr, "");
    let alloc = api.wait_running("plugged", 1, SOON).remove(0);
    cli.wait_shown(&["alloc", "logs", &alloc.id], &["hello from a plugin"]);
    let tasks = || orch_tests::processes::of_alloc(&alloc.id).iter().map(|process| process.pid).collect::<Vec<_>>();
    let before = tasks();
    cluster.clients[0].kill();
    let file = cluster.clients[0].dir.join("agent.hcl");
    let configured = std::fs::read_to_string(&file).unwrap();
    for (block, cause) in [("", "is missing"), ("plugin \"process\" {\nconfig { a = 1 }\n}", "a is unknown")] {
        std::fs::write(&file, configured.replace("plugin \"process\" {}", block)).unwrap();
        let log = orch_tests::cli::output(&mut cluster.clients[0].command()).stderr;
        assert!(log.contains("may still run 1 of this node's tasks") && log.contains(cause), "{log}");
    }
    std::fs::write(&file, configured).unwrap();
    cluster.clients[0].start();

    cluster.run_job(&std::fs::read_to_string(&job).unwrap().replace("plugged", "wrong").replace("args ", "arguments "));
    cli.wait_shown(&["job", "why", "wrong"], &["arguments is unknown: there are args, command"]);
    assert_eq!((tasks(), api.wait_running("plugged", 1, SOON).remove(0)), (before, alloc.clone()));
    cli.ok(["job", "stop", "plugged"]);
    wait_for("the task has ended", SOON, || {
        ensure!(tasks().is_empty());
        Ok(())
    });
}
