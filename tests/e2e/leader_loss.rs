//! Loss of the leader, and of all servers at once.

use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::api::text;
use orch_tests::writer::JobWriter;
use orch_tests::{Api, Cluster, jobs, report, wait_for};
use serde_json::Value;

use super::SOON;

/// Time until a write succeeds after the leader was killed. The goal on an idle machine is 2.5 s.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

#[test]
fn acknowledged_writes_survive_the_loss_of_the_leader_and_of_all_servers() {
    let mut cluster = Cluster::builder().servers(3).clients(1).start();
    cluster.run_job(&jobs::shell("steady", 3, "exec sleep 100000", ""));
    let running = cluster.api().wait_running("steady", 3, SOON);

    let leader = cluster.wait_leader();
    let writer = JobWriter::default();
    let apis: Vec<Api> =
        cluster.servers.iter().map(|server| server.api().with_timeout(Duration::from_secs(2))).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| writer.run(&apis, Duration::ZERO));
        let _stop = writer.stop_on_drop();
        wait_for_more(&writer, 20);
        let start = Instant::now();
        cluster.servers[leader].kill();
        let acknowledged = writer.count();
        wait_for("a write succeeds without the old leader", FAILOVER_TIMEOUT, || {
            let now = writer.count();
            // The old leader may have acknowledged one more that was not counted yet.
            ensure!(now > acknowledged + 1, "{now} acknowledged, {acknowledged} before");
            Ok(())
        });
        report::line(format!("first write {} after the leader was killed", report::ms(start.elapsed())));
        wait_for_more(&writer, 20);
    });
    writer.assert_nothing_lost(&cluster);
    assert_eq!(cluster.api().wait_running("steady", 3, SOON), running, "the loss of the leader moved a task");

    cluster.servers[leader].start();
    cluster.wait_all_up_to_date();
    // The end of its deployment changes the job, which must not fall between the two reads.
    wait_for("the job is stable", SOON, || {
        ensure!(cluster.api().get("/v1/job/steady")?["Stable"] == true);
        Ok(())
    });
    let before = jobs_and_allocs(&cluster.api());
    for server in &mut cluster.servers {
        server.kill();
    }
    for server in &mut cluster.servers {
        server.spawn();
    }
    for server in &mut cluster.servers {
        server.wait_up();
    }
    cluster.wait_leader();
    cluster.wait_all_up_to_date();
    cluster.api().wait_nodes(1, SOON);
    for server in &cluster.servers {
        assert_eq!(jobs_and_allocs(&server.api()), before, "{} has a different state after the restart", server.name);
    }
    writer.assert_nothing_lost(&cluster);
    assert_eq!(cluster.api().wait_running("steady", 3, SOON), running, "the restart of the servers moved a task");
}

#[test]
fn a_write_that_was_forwarded_to_a_silent_leader_goes_to_its_successor() {
    let cluster = Cluster::builder().servers(3).start();
    let leader = cluster.wait_leader();
    let followers = [1, 2].map(|after| &cluster.servers[(leader + after) % 3]);
    // Over a connection that is open already, nothing shows that the leader is gone.
    for follower in followers {
        follower.api().register(&jobs::unplaceable("before")).unwrap();
    }
    cluster.servers[leader].signal(Signal::SIGSTOP);
    // One of them becomes the leader, and the other forwards again.
    std::thread::scope(|scope| {
        for follower in followers {
            let api = follower.api().with_timeout(SOON);
            let job = jobs::unplaceable(&follower.name);
            scope.spawn(move || api.register(&job).unwrap());
        }
    });
    cluster.servers[leader].signal(Signal::SIGCONT);
    for server in &cluster.servers {
        for follower in followers {
            let versions = server.api().get(&format!("/v1/job/{}/versions", follower.name)).unwrap();
            assert_eq!(versions["Versions"].as_array().unwrap().len(), 1, "{}: {versions}", server.name);
        }
    }
}

/// All jobs and allocations, without the fields of allocations that clients report again after a restart.
fn jobs_and_allocs(api: &Api) -> (Value, Vec<[String; 5]>) {
    let jobs = api.get("/v1/jobs").unwrap();
    let allocs = api.get("/v1/allocations").unwrap();
    let fields = ["ID", "Name", "NodeID", "DesiredStatus", "ClientStatus"];
    let mut allocs: Vec<[String; 5]> =
        allocs.as_array().unwrap().iter().map(|alloc| fields.map(|field| text(&alloc[field]))).collect();
    allocs.sort();
    (jobs, allocs)
}

#[track_caller]
fn wait_for_more(writer: &JobWriter, more: usize) {
    let before = writer.count();
    wait_for(&format!("{more} more jobs are registered"), SOON, || {
        ensure!(writer.count() >= before + more, "{} jobs, {before} before", writer.count());
        Ok(())
    });
}
