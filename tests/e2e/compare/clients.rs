//! Clients that other people have written for Nomad, with the tests and fixtures in `tests/clients`.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use nix::sched::{CloneFlags, unshare};
use orch_tests::nomad::Nomad;
use orch_tests::tools::installed;
use orch_tests::{Agent, Api, Cluster, Role, address, cli, lan, wait_for};
use serde_json::json;

use super::{Answers, assert_recorded, read_answers, root};
use crate::SOON;

const ACL: &str = "acl { enabled = true }\n";
const TOKEN: &str = "00000000-0000-0000-0000-00000000c11e";
/// python-nomad's tests expect it.
const NODE: &str = "pynomad1";
/// The outcomes of python-nomad's tests on Nomad.
const OUTCOMES: &str = "python-nomad/answers.txt";

/// The tests that pass on Nomad only. They are not run on orch, where each would wait 25 seconds for its event.
const DIFFERENT: [&str; 1] = [
    // It cancels the drain of a node that is not draining. Nomad sends an earlier event, and orch only future ones.
    "test_event.py::test_get_event_stream_with_customized_topic",
];

/// python-nomad's tests connect to public addresses and look up names, and each client has a default address.
fn enter_empty_network() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    lan::shell("ip link set lo up").unwrap();
}

fn start_orch(cluster: &Cluster) -> Agent {
    // On a disk that is nearly full, the files of ended allocations would be removed at once.
    let keep_files = "gc_disk_usage_threshold = 100\ngc_inode_usage_threshold = 100";
    let mut agent = cluster.agent(NODE, address::claim(), Role::Dev, keep_files);
    agent.configure(ACL);
    agent.start();
    agent
}

/// Needs no token, because the first of python-nomad's tests bootstraps access control.
fn wait_healthy(api: Api) {
    wait_for("the agent is healthy", SOON, || {
        let health = api.get("/v1/agent/health")?;
        ensure!(health["client"]["ok"] == true && health["server"]["ok"] == true, "{health}");
        api.leader()
    });
}

fn pytest(directory: &Path) -> Command {
    let mut command = Command::new(installed("clients/bin").join("python"));
    command.args(["-B", "-m", "pytest", "--quiet", "--tb=short", "--no-flaky-report", "-p", "no:cacheprovider"]);
    command.arg("--basetemp").arg(directory.join("tmp")).current_dir(directory);
    command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", directory.display()));
    command
}

/// Runs python-nomad's tests. Returns their names by outcome, one in a line.
fn run_python_nomad(directory: &Path, agent: IpAddr, deselected: &[&str]) -> Answers {
    fs::create_dir_all(directory.join("tests")).unwrap();
    fs::write(directory.join("tests/__init__.py"), "").unwrap();
    for source in [installed("clients/python-nomad/tests"), root().join("tests/clients/python-nomad")] {
        for file in fs::read_dir(source).unwrap().map(|entry| entry.unwrap().path()) {
            let folder = if file.extension().is_some_and(|extension| extension == "py") { "tests" } else { "" };
            fs::copy(&file, directory.join(folder).join(file.file_name().unwrap())).unwrap();
        }
    }
    let mut command = pytest(directory);
    command.args(deselected.iter().map(|test| format!("--deselect=tests/{test}"))).arg("tests");
    // Some tests fail on any agent, so the status tells nothing.
    command.env("AGENT_IP", agent.to_string()).env("NOMAD_VERSION", "1.11.3").status().unwrap();
    let mut outcomes = Answers::new();
    for line in fs::read_to_string(directory.join("outcomes.txt")).unwrap().lines() {
        let (test, outcome) = line.rsplit_once(' ').unwrap();
        *outcomes.entry(outcome.to_owned()).or_default() += &format!("{test}\n");
    }
    outcomes
}

#[test]
fn the_tests_of_python_nomad_pass_as_they_do_on_nomad() {
    enter_empty_network();
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::start(&cluster, NODE, &["-dev"], ACL) {
        wait_healthy(nomad.api());
        assert_recorded(OUTCOMES, &run_python_nomad(&cluster.dir().join("on-nomad"), nomad.api().address().ip(), &[]));
    }
    let orch = start_orch(&cluster);
    wait_healthy(orch.api());
    let on_orch = run_python_nomad(&cluster.dir().join("on-orch"), orch.ip.into(), &DIFFERENT);
    let on_nomad = read_answers(OUTCOMES);
    let passed = on_orch["passed"].lines().collect::<BTreeSet<_>>();
    let missing: Vec<_> = on_nomad["passed"].lines().filter(|test| !passed.contains(test)).collect();
    assert_eq!(missing, DIFFERENT, "tests that pass on Nomad only");
    assert!(missing.len() * 100 <= on_nomad["passed"].lines().count(), "less than 99 % pass");
}

/// Runs a file of our own tests. `program` is the `nomad` that they find.
fn run_own_tests(directory: &Path, api: Api, program: &Path, file: &str) {
    wait_healthy(api);
    api.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": TOKEN})).unwrap();
    api.with_token(TOKEN).wait_nodes(1, SOON);
    fs::create_dir(directory).unwrap();
    symlink(program, directory.join("nomad")).unwrap();
    let mut command = pytest(directory);
    command.env("NOMAD_ADDR", format!("http://{}", api.address())).env("NOMAD_TOKEN", TOKEN);
    assert!(command.arg(root().join("tests/clients").join(file)).status().unwrap().success(), "{file}");
}

#[test]
fn nomadpy_manages_jobs_variables_and_access() {
    enter_empty_network();
    let cluster = Cluster::empty();
    if let Some((nomad, program)) = Nomad::start(&cluster, NODE, &["-dev"], ACL).zip(super::peer("nomad")) {
        run_own_tests(&cluster.dir().join("on-nomad"), nomad.api(), &program, "test_nomadpy.py");
    }
    let orch = start_orch(&cluster);
    run_own_tests(&cluster.dir().join("on-orch"), orch.api(), &cli::binary(), "test_nomadpy.py");
}

/// Not on Nomad 1.11: its event stream is not chunked, so `watch` waits for a full buffer before it sees an event.
#[test]
fn nomad_tools_follow_jobs_and_reach_into_tasks() {
    enter_empty_network();
    let cluster = Cluster::empty();
    let orch = start_orch(&cluster);
    run_own_tests(&cluster.dir().join("on-orch"), orch.api(), &cli::binary(), "test_nomad_tools.py");
}
