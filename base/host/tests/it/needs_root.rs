//! Tests that need root and mounted control groups. They fail without them.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use orch_host::cgroup::{CgroupLayout, Hierarchies, Limits, Quota, TaskCgroup, Version};

fn limits() -> Limits {
    Limits {
        cpu_shares: Some(512),
        cpu_quota: Some(Quota { time_us: 150_000, period_us: 50_000 }),
        memory_hard: Some(64 << 20),
        memory_soft: Some(32 << 20),
        cpuset: Some("0".to_owned()),
        pids_max: Some(50),
        swap: false,
    }
}

/// Starts a shell with two children in `group` and returns when all three are running.
fn process_tree(group: &TaskCgroup) -> Child {
    let script = "read go; sleep 1000 & (setsid sleep 1000 &); echo up; wait";
    let mut child = Command::new("sh")
        .args(["-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()
        .unwrap();
    for directory in group.directories() {
        std::fs::write(directory.join("cgroup.procs"), child.id().to_string()).unwrap();
    }
    child.stdin.take().unwrap().write_all(b"go\n").unwrap();
    let mut line = [0; 3];
    std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut line).unwrap();
    child
}

fn until(what: &str, reached: impl Fn() -> bool) {
    let start = Instant::now();
    while !reached() {
        assert!(start.elapsed() < Duration::from_secs(20), "timed out waiting for {what}");
        std::thread::yield_now();
    }
}

fn create_kill_and_remove(hierarchies: Hierarchies, mark: &str) {
    let mark = format!("{mark}-{}", std::process::id());
    let layout = CgroupLayout::new(hierarchies.clone(), "orch-host-test", &mark);
    let other_agent = CgroupLayout::new(hierarchies, "orch-host-test", &format!("{mark}-other"));
    let (group, warnings) = layout.create("task", &limits());
    assert_eq!(warnings, []);
    assert!(layout.exists("task") && group.is_vacant());
    let mut first = process_tree(&group);
    assert!(!group.is_vacant());
    assert_eq!(group.processes().unwrap().len(), 3);
    assert!(group.remove().is_err(), "a group with processes cannot be removed");
    assert_eq!(layout.open("task"), group);
    group.kill().unwrap();
    first.wait().unwrap();
    until("the group to be empty", || group.is_vacant());
    std::fs::create_dir(group.directories()[0].join("nested")).unwrap();
    assert_eq!(layout.list(), ["task".to_owned()].into());
    assert!(other_agent.list().is_empty(), "groups of another agent are not listed");
    until("the group to be removable", || group.remove().is_ok());
    assert!(!group.exists());
    layout.remove_roots();
    other_agent.remove_roots();
}

fn read(directory: &Path, file: &str) -> Option<String> {
    std::fs::read_to_string(directory.join(file)).ok().map(|text| text.trim().to_owned())
}

#[test]
fn a_group_is_created_killed_and_removed_in_all_hierarchies_of_the_host() {
    let hierarchies = Hierarchies::detect().unwrap();
    assert_ne!(hierarchies.version(), Version::None);
    create_kill_and_remove(hierarchies, "all");
}

#[test]
fn a_group_is_frozen_and_killed_with_version_1_alone() {
    let hierarchies = Hierarchies { v2: None, ..Hierarchies::detect().unwrap() };
    assert_eq!(hierarchies.version(), Version::V1, "this test needs a host with version 1 controllers");
    create_kill_and_remove(hierarchies, "v1");
}

#[test]
fn the_kernel_returns_the_limits_that_were_set() {
    let layout =
        CgroupLayout::new(Hierarchies::detect().unwrap(), "orch-host-test", &format!("limits-{}", std::process::id()));
    let (group, warnings) = layout.create("task", &limits());
    assert_eq!(warnings, []);
    let found = |v1: &str, v2: &str| {
        group.directories().iter().find_map(|directory| read(directory, v1).or_else(|| read(directory, v2)))
    };
    // Newer kernels accept a soft limit of version 1 and ignore it.
    let directories = group.directories();
    let soft_limit = directories.iter().map(|directory| directory.join("memory.soft_limit_in_bytes"));
    let soft_limit = soft_limit.filter(|file| file.exists()).find_map(|file| {
        std::fs::write(&file, "33554432").unwrap();
        read(file.parent().unwrap(), "memory.soft_limit_in_bytes")
    });
    let soft_limit = soft_limit.unwrap_or_default();
    let expected = [
        ("cpu.shares", "cpu.weight", ["512", "59"]),
        ("cpu.cfs_quota_us", "cpu.max", ["150000", "150000 50000"]),
        ("memory.limit_in_bytes", "memory.max", ["67108864", "67108864"]),
        ("memory.soft_limit_in_bytes", "memory.low", [soft_limit.as_str(), "33554432"]),
        ("memory.swappiness", "memory.swap.max", ["0", "0"]),
        ("cpuset.cpus", "cpuset.cpus", ["0", "0"]),
        ("pids.max", "pids.max", ["50", "50"]),
    ];
    for (v1, v2, values) in expected {
        assert!(values.contains(&found(v1, v2).unwrap().as_str()), "{v1} is {:?}", found(v1, v2));
    }
    group.remove().unwrap();
    layout.remove_roots();
}

#[test]
fn a_host_without_usable_control_groups_gives_an_empty_group_and_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("file");
    std::fs::write(&missing, "").unwrap();
    let hierarchies = Hierarchies { v1: [("memory".to_owned(), missing)].into(), ..Hierarchies::default() };
    let (group, warnings) = CgroupLayout::new(hierarchies, "orch", "mark").create("task", &limits());
    assert!(group.is_none() && !warnings.is_empty(), "{warnings:?}");
    assert!(group.kill().is_ok() && group.is_vacant() && group.remove().is_ok());
}

#[test]
fn all_layers_of_mounts_are_unmounted_whatever_the_number_of_files() {
    use orch_host::mounts::{list, unmount_below};
    let own = tempfile::tempdir().unwrap();
    let inside = own.path().join("inside");
    let beside = own.path().join("beside");
    let mount = |target: &Path| {
        std::fs::create_dir_all(target).unwrap();
        assert!(Command::new("mount").args(["-t", "tmpfs", "none"]).arg(target).status().unwrap().success());
    };
    for files in [0, 1000] {
        std::fs::create_dir_all(inside.join("local")).unwrap();
        for file in 0..files {
            std::fs::write(inside.join("local").join(file.to_string()), "").unwrap();
        }
        for target in [inside.join("secrets"), inside.join("secrets"), inside.join("secrets/deeper"), beside.clone()] {
            mount(&target);
        }
        let link = inside.join("link");
        let _exists_in_the_second_round = std::os::unix::fs::symlink(&beside, &link);
        unmount_below(&inside).unwrap();
        let left: Vec<_> =
            list().unwrap().into_iter().map(|mount| mount.target).filter(|at| at.starts_with(own.path())).collect();
        assert_eq!(left, std::slice::from_ref(&beside), "{files} files");
        assert_eq!(unmount_below(own.path()).unwrap(), 1);
    }
}

#[test]
fn a_directory_contains_what_a_link_or_a_bind_mount_leads_into() {
    use orch_host::mounts::{contains, unmount_below};
    let own = tempfile::tempdir().unwrap();
    let [outer, inner, link, bound] = ["outer", "outer/inner", "link", "bound"].map(|name| own.path().join(name));
    std::fs::create_dir_all(&inner).unwrap();
    std::fs::create_dir(&bound).unwrap();
    std::os::unix::fs::symlink(&inner, &link).unwrap();
    assert!(contains(&outer, &outer) && contains(&outer, &link));
    assert!(!contains(&outer, &bound) && !contains(&outer, own.path()));
    assert!(Command::new("mount").arg("--bind").args([&inner, &bound]).status().unwrap().success());
    let is_contained = contains(&outer, &bound);
    unmount_below(&bound).unwrap();
    assert!(is_contained);
}
