//! One thousand tasks on one node.

use std::time::Duration;

use anyhow::ensure;
use orch_tests::{Cluster, jobs, processes, report, wait_for};
use serde_json::{Value, json};

use super::{SOON, wait_no_processes};

const TASKS: usize = 1000;
/// A debug build under load needs minutes for so many tasks.
const LONG: Duration = Duration::from_secs(240);

#[test]
fn a_thousand_tasks_run_log_and_stop_without_leftovers() {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let api = cluster.api().with_timeout(SOON);
    // The supervisor starts with the first task.
    api.register(&jobs::sleepers("first", 1)).unwrap();
    api.wait_running("first", 1, SOON);
    let client = &cluster.clients[0];
    let supervisor = client.supervisor().unwrap();
    let private = || [client.pid(), supervisor].map(|pid| processes::private_kib(pid).unwrap());
    let groups = || processes::cgroups(cluster.cgroup_parent()).len();
    let memory_before = private();
    let groups_before = groups();

    let mut many = jobs::sleepers("many", TASKS);
    let script = "echo instance $NOMAD_ALLOC_INDEX; exec sleep 100000";
    many["TaskGroups"][0]["Tasks"][0]["Config"] = json!({ "command": "/bin/sh", "args": ["-c", script] });
    api.register(&many).unwrap();
    let allocs = api.wait_running("many", TASKS, LONG);
    let [agent, own] =
        private().into_iter().zip(memory_before).map(|(now, before)| now - before).collect::<Vec<_>>()[..]
    else {
        unreachable!("two processes were measured")
    };
    let each = u64::try_from(TASKS).unwrap();
    report::line(format!("private memory per task: agent {} KiB, supervisor {} KiB", agent / each, own / each));

    let running =
        || processes::of_directory(&client.data_dir()).into_iter().filter(|one| one.command.contains("100000"));
    assert_eq!(running().count(), TASKS + 1, "each task must have one process");
    assert!(groups() >= groups_before + TASKS, "the tasks have no cgroups");
    for alloc in allocs.iter().step_by(97) {
        let index = alloc.name.split(['[', ']']).nth(1).unwrap();
        wait_for("the log has the index of the instance", SOON, || {
            let log = api.stdout(&alloc.id, "main")?;
            ensure!(log == format!("instance {index}\n"), "{log}");
            Ok(())
        });
    }

    api.send("DELETE", "/v1/job/many", &Value::Null).unwrap();
    wait_for("all allocations are complete", LONG, || {
        let allocs = api.allocs("many")?;
        let left = allocs.iter().filter(|alloc| alloc.client != "complete").count();
        ensure!(left == 0, "{left} allocations are not complete");
        Ok(())
    });
    wait_no_processes(&allocs[..10]);
    assert_eq!(running().count(), 1, "tasks of the stopped job are running");
    wait_for("the cgroups are removed", SOON, || {
        ensure!(groups() <= groups_before, "{} are left", groups());
        Ok(())
    });
    let mounts = processes::mounts(&client.data_dir());
    assert!(mounts.len() <= 1, "mounts of stopped tasks are left: {mounts:?}");
}
