//! The files that agents sync to the disk. Killing an agent does not show them: the kernel keeps what it has written.

use std::fs;

use anyhow::ensure;
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};

use super::SOON;

/// Parts of the paths of the Raft log, and of the client's journal.
const LOGS: [&str; 2] = ["/server/raft/log-", "/client/state>"];

/// Part of the path of a file that is replaced as a whole.
const NODE_ID: &str = "/client/client-id";

#[test]
fn an_agent_with_a_data_directory_syncs_its_identity_and_a_new_job() {
    let cluster = Cluster::empty();
    let agent = start_traced(&cluster, Role::Both);
    let before = LOGS.map(|log| syncs(&agent, log));
    run_job(&agent);
    wait_for("both logs are synced", SOON, || {
        let after = LOGS.map(|log| syncs(&agent, log));
        ensure!(after[0] > before[0] && after[1] > before[1], "{before:?} syncs before the job, {after:?} after it");
        Ok(())
    });
    assert!(syncs(&agent, NODE_ID) > 0);
}

#[test]
fn a_dev_agent_syncs_neither_its_identity_nor_its_logs() {
    let cluster = Cluster::empty();
    let mut agent = start_traced(&cluster, Role::Dev);
    run_job(&agent);
    // A client syncs its journal in the background, and when it stops.
    agent.terminate();
    assert_eq!([LOGS[0], LOGS[1], NODE_ID].map(|file| syncs(&agent, file)), [0; 3]);
}

/// Starts an agent whose syncs strace records, and waits for its node.
fn start_traced(cluster: &Cluster, role: Role) -> Agent {
    let mut agent = cluster.agent("traced", address::claim(), role, "");
    // With -D, the agent is our child and strace is not.
    agent.wrap(&format!(
        "strace -D -f -qq -y --seccomp-bpf -e trace=fsync,fdatasync -e signal=none -o '{}'",
        agent.dir.join("trace").display()
    ));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    agent
}

fn run_job(agent: &Agent) {
    agent.api().register(&jobs::sleeper("sleep")).unwrap();
    agent.api().wait_running("sleep", 1, SOON);
}

/// How often the agent has synced files with `part` in their paths.
fn syncs(agent: &Agent, part: &str) -> usize {
    fs::read_to_string(agent.dir.join("trace")).unwrap().matches(part).count()
}
