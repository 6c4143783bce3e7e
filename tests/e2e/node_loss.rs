//! Clients that lose their servers for longer than the servers wait, and return.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::api::{Alloc, Node, list};
use orch_tests::{Cluster, jobs, processes, report, wait_for};

use super::SOON;

/// Time until the allocations of a lost node run elsewhere.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(12);
/// Time to start a task on a machine under load.
const TASK_START: Duration = Duration::from_secs(3);

#[test]
fn a_lost_client_is_replaced_and_stops_its_old_tasks_when_it_returns() {
    let mut cluster = Cluster::builder().servers(1).clients(3).start();
    cluster.run_job(&jobs::shell("stay", 2, "exec sleep 100000", jobs::DISTINCT_HOSTS));
    let api = cluster.api();
    let before = api.wait_running("stay", 2, SOON);
    let lost = before[0].clone();
    let kept = before[1].clone();
    let kept_processes = processes::of_alloc(&kept.id);
    let lost_client = cluster.clients.iter().position(|client| client.node_id(&api) == lost.node_id).unwrap();

    let start = Instant::now();
    cluster.clients[lost_client].kill();
    wait_for("the lost allocation is replaced", REPLACEMENT_TIMEOUT + TASK_START, || {
        let allocs = api.allocs("stay")?;
        let desired: Vec<_> = allocs.iter().filter(|alloc| alloc.desired == "run").collect();
        let is_replaced =
            desired.len() == 2 && desired.iter().all(|alloc| alloc.runs() && alloc.node_id != lost.node_id);
        ensure!(is_replaced, "{}", list(&allocs));
        Ok(())
    });
    report::line(format!("the allocations of a lost node ran elsewhere after {}", report::ms(start.elapsed())));
    assert_eq!(api.nodes().unwrap().iter().filter(|node| node.status == "down").count(), 1);
    assert!(!processes::of_alloc(&lost.id).is_empty(), "the task must survive its agent");

    cluster.clients[lost_client].start();
    wait_for("the returned client has stopped the replaced allocation", SOON, || {
        let allocs = api.allocs("stay")?;
        let old = allocs.iter().find(|alloc| alloc.id == lost.id).unwrap();
        assert_ne!(old.client, "running", "the replaced allocation is reported as running: {old}");
        let left = processes::of_alloc(&lost.id);
        ensure!(left.is_empty() && old.client != "unknown", "{left:?}\n{}", list(&allocs));
        Ok(())
    });
    api.wait_nodes(3, SOON);
    let now = api.wait_running("stay", 2, SOON);
    for alloc in &now {
        let found = processes::of_name(&alloc.name, cluster.dir());
        assert_eq!(found.len(), 1, "{} runs {found:?}", alloc.name);
    }
    assert_eq!(processes::of_alloc(&kept.id), kept_processes, "a task of another client was disturbed");
}

#[test]
fn a_client_that_returns_keeps_the_tasks_that_found_no_other_node() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.run_job(&jobs::shell("db", 1, "exec sleep 100000", ""));
    let api = cluster.api();
    let before = api.wait_running("db", 1, SOON).remove(0);
    let task = processes::of_alloc(&before.id);

    cluster.clients[0].signal(Signal::SIGSTOP);
    wait_for("the allocation is lost", REPLACEMENT_TIMEOUT + TASK_START, || {
        let allocs = api.allocs("db")?;
        ensure!(allocs[0].client == "lost", "{}", list(&allocs));
        Ok(())
    });
    cluster.clients[0].signal(Signal::SIGCONT);
    assert_eq!(api.wait_running("db", 1, SOON)[0].id, before.id);
    assert_eq!((api.allocs("db").unwrap().len(), processes::of_alloc(&before.id)), (1, task));
}

#[test]
fn allocations_with_lost_after_keep_running_when_their_client_returns() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    let disconnect =
        |replace: bool| format!("    disconnect {{\n      lost_after = \"1h\"\n      replace    = {replace}\n    }}\n");
    cluster.run_job(&jobs::shell(
        "waiting",
        2,
        "exec sleep 100000",
        &(jobs::DISTINCT_HOSTS.to_owned() + &disconnect(false)),
    ));
    cluster.run_job(&jobs::shell("replaced", 1, "exec sleep 100000", &disconnect(true)));
    let api = cluster.api();
    let waiting = api.wait_running("waiting", 2, SOON);
    let replaced = api.wait_running("replaced", 1, SOON).remove(0);
    let paused = cluster.clients.iter().find(|client| client.node_id(&api) == replaced.node_id).unwrap();
    let before: Vec<_> = waiting.iter().map(|alloc| processes::of_alloc(&alloc.id)).collect();

    paused.signal(Signal::SIGSTOP);
    wait_for("one job has a replacement, the other waits for its client", REPLACEMENT_TIMEOUT + TASK_START, || {
        let waiting = api.allocs("waiting")?;
        let replaced = api.allocs("replaced")?;
        let unknown = |allocs: &[Alloc]| allocs.iter().filter(|alloc| alloc.client == "unknown").count();
        let running = |allocs: &[Alloc]| allocs.iter().filter(|alloc| alloc.runs()).count();
        let counts = (unknown(&waiting), running(&waiting), unknown(&replaced), running(&replaced));
        ensure!(counts == (1, 1, 1, 1), "{}\n{}", list(&waiting), list(&replaced));
        Ok(())
    });
    assert!(api.nodes().unwrap().iter().any(|node| node.id == replaced.node_id && node.status == "disconnected"));

    paused.signal(Signal::SIGCONT);
    api.wait_nodes(2, SOON);
    let now = api.wait_running("waiting", 2, SOON);
    let ids = |allocs: &[Alloc]| allocs.iter().map(|alloc| alloc.id.clone()).collect::<BTreeSet<_>>();
    assert_eq!(ids(&now), ids(&waiting), "an allocation was replaced although its job waits");
    assert_eq!(waiting.iter().map(|alloc| processes::of_alloc(&alloc.id)).collect::<Vec<_>>(), before);
    wait_for("one of the two allocations is stopped", SOON, || {
        let found = processes::of_name(&replaced.name, cluster.dir());
        let allocs = api.allocs("replaced")?;
        let is_settled = allocs.iter().filter(|alloc| alloc.runs()).count() == 1
            && allocs.iter().all(|alloc| alloc.client != "unknown");
        ensure!(found.len() == 1 && is_settled, "{found:?}\n{}", list(&allocs));
        Ok(())
    });
}

#[test]
fn a_client_that_lost_its_data_does_not_touch_tasks_of_other_clients_on_the_host() {
    let mut cluster = Cluster::builder().servers(1).clients(2).start();
    cluster.run_job(&jobs::shell("pair", 2, "exec sleep 100000", jobs::DISTINCT_HOSTS));
    let api = cluster.api();
    let before = api.wait_running("pair", 2, SOON);
    let old_node = cluster.clients[0].node_id(&api);
    let neighbour = before.iter().find(|alloc| alloc.node_id != old_node).unwrap().clone();
    let neighbour_processes = processes::of_alloc(&neighbour.id);

    // Its sockets and cgroups still exist, beside those of the neighbour.
    cluster.clients[0].kill();
    processes::unmount(&cluster.clients[0].data_dir()).unwrap();
    std::fs::remove_dir_all(cluster.clients[0].data_dir()).unwrap();
    cluster.clients[0].start();
    wait_for("the client has registered as a new node", SOON, || {
        let nodes = api.nodes()?;
        let name = &cluster.clients[0].name;
        let is_new = |node: &Node| node.name == *name && node.id != old_node && node.is_ready();
        ensure!(nodes.iter().any(is_new), "{nodes:?}");
        Ok(())
    });
    // This happens when the servers have marked the old node as down.
    wait_for("the allocation of the old node runs on the new one", SOON, || {
        let desired: Vec<_> = api.allocs("pair")?.into_iter().filter(|alloc| alloc.desired == "run").collect();
        let is_moved = desired.len() == 2 && desired.iter().all(|alloc| alloc.runs() && alloc.node_id != old_node);
        ensure!(is_moved, "{}", list(&desired));
        Ok(())
    });
    assert_eq!(processes::of_alloc(&neighbour.id), neighbour_processes);
}
