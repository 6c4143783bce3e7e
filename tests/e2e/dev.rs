//! Development agents, whose tasks and data are removed when they stop, unless a volume has data.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use orch_tests::{Agent, Cluster, jobs, processes, wait_for};

use super::SOON;
use super::volumes::VOLUME;

/// Time that the supervisor of a killed development agent waits before it stops the tasks.
const GRACE: Duration = Duration::from_secs(5);

#[test]
fn a_stopped_dev_agent_stops_its_tasks_and_removes_its_data() {
    let cluster = Cluster::empty();
    let mut dev = dev_with_task(&cluster);
    let status = dev.terminate();
    assert!(status.success(), "the agent exited with {status}\n{}", dev.log());
    let left = processes::of_directory(&dev.dir);
    assert!(left.is_empty(), "processes are left: {left:?}");
    assert_eq!(scratch(&dev), Vec::<String>::new(), "its data is left");
    assert_eq!(processes::cgroups(cluster.cgroup_parent()).len(), 0, "its cgroups are left");
}

#[test]
fn the_supervisor_of_a_killed_dev_agent_stops_its_tasks_after_five_seconds() {
    let cluster = Cluster::empty();
    let mut dev = dev_with_task(&cluster);
    dev.kill();
    let start = Instant::now();
    wait_for("all processes and data of the agent are removed", GRACE + Duration::from_secs(10), || {
        let left = processes::of_directory(&dev.dir);
        ensure!(left.is_empty() && scratch(&dev).is_empty(), "{left:?} {:?}", scratch(&dev));
        Ok(())
    });
    assert!(start.elapsed() >= GRACE.mul_f32(0.8), "the tasks were stopped after only {:?}", start.elapsed());
}

#[test]
fn a_stopped_dev_agent_keeps_a_volume_with_data_and_says_how_to_use_it_again() {
    let cluster = Cluster::empty();
    let mut dev = dev_with_task(&cluster);
    let file = file_in_volume(&dev);
    assert!(dev.terminate().success(), "{}", dev.log());
    let left = processes::of_directory(&dev.dir);
    assert!(left.is_empty(), "processes are left: {left:?}");

    let log = dev.log();
    let (_, rest) = log.split_once("orch agent -dev -data-dir=").unwrap_or_else(|| panic!("{log}"));
    dev.configure(&format!("data_dir = {:?}\n", rest.lines().next().unwrap()));
    dev.start();
    let volume = file.parent().unwrap().to_str().unwrap();
    dev.cli().wait_shown(&["volume", "status", "ledger"], &["ready", volume]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
    wait_for("the job runs again", SOON, || {
        let allocs = dev.api().allocs("sleep")?;
        ensure!(allocs.iter().any(|alloc| !processes::of_alloc(&alloc.id).is_empty()), "{allocs:?}");
        Ok(())
    });
}

#[test]
fn the_supervisor_of_a_killed_dev_agent_keeps_a_volume_with_data() {
    let cluster = Cluster::empty();
    let mut dev = dev_with_task(&cluster);
    let file = file_in_volume(&dev);
    dev.kill();
    wait_for("all processes of the agent have ended", GRACE + SOON, || {
        let left = processes::of_directory(&dev.dir);
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    });
    assert_eq!(fs::read_to_string(file).unwrap(), "precious");
}

#[test]
fn a_dev_agent_with_a_data_directory_keeps_its_tasks_and_state() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", orch_tests::address::claim(), orch_tests::Role::Both, "");
    agent.start();
    agent.api().wait_nodes(1, SOON);
    agent.api().register(&jobs::sleeper("kept")).unwrap();
    let before = agent.api().wait_running("kept", 1, SOON);
    let task = processes::of_alloc(&before[0].id);
    agent.terminate();
    assert_eq!(processes::of_alloc(&before[0].id), task);

    // With a data directory, -dev must leave tasks and data alone.
    let data = format!("-data-dir={}", agent.data_dir().display());
    let mut command = agent.command();
    let log = fs::File::create(agent.dir.join("dev.log")).unwrap();
    let mut dev = command.args(["-dev", &data]).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    wait_for("the earlier job runs", SOON, || {
        let log = || fs::read_to_string(agent.dir.join("dev.log")).unwrap_or_default();
        let allocs = agent.api().allocs("kept").with_context(log)?;
        ensure!(allocs == before, "{allocs:?}");
        Ok(())
    });
    assert_eq!(processes::of_alloc(&before[0].id), task);
    processes::signal(i32::try_from(dev.id()).unwrap(), nix::sys::signal::Signal::SIGTERM);
    assert!(dev.wait().unwrap().success());
    assert_eq!(processes::of_alloc(&before[0].id), task, "the agent stopped its tasks");
    assert!(agent.data_dir().join("server").is_dir(), "the agent removed its data");
}

/// A development agent with one running task.
fn dev_with_task(cluster: &Cluster) -> Agent {
    let dev = cluster.dev();
    dev.api().register(&jobs::sleeper("sleep")).unwrap();
    let running = dev.api().wait_running("sleep", 1, SOON);
    assert_eq!(processes::of_alloc(&running[0].id).len(), 1);
    assert_ne!(scratch(&dev), Vec::<String>::new(), "the agent has no data in its temporary directory");
    dev
}

/// Creates the volume `ledger` with one file, and returns the path of that file.
fn file_in_volume(dev: &Agent) -> PathBuf {
    let spec = dev.dir.join("volume.hcl");
    fs::write(&spec, VOLUME).unwrap();
    dev.cli().ok(["volume".as_ref(), "create".as_ref(), spec.as_os_str()]);
    let volumes = dev.api().get("/v1/volumes?type=host").unwrap();
    let volume = dev.api().get(&format!("/v1/volume/host/{}", volumes[0]["ID"].as_str().unwrap())).unwrap();
    let file = PathBuf::from(volume["HostPath"].as_str().unwrap()).join("file");
    fs::write(&file, "precious").unwrap();
    file
}

/// The contents of the directory in which the agent creates its data directory.
fn scratch(dev: &Agent) -> Vec<String> {
    let entries = fs::read_dir(dev.dir.join("tmp")).unwrap();
    entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
}
