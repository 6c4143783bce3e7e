use super::*;

fn dirs() -> TaskDirs {
    TaskDirs {
        task: "/var/allocs/1/web".into(),
        local: "/var/allocs/1/web/local".into(),
        secrets: "/var/allocs/1/web/secrets".into(),
        shared: "/var/allocs/1/alloc".into(),
    }
}

fn host(path: &str) -> HostPath {
    HostPath { source: path.into(), target: path.into(), is_dir: true }
}

fn volume(host_path: &str, task_path: &str) -> (TaskMount, bool) {
    let propagation = Propagation::Private;
    (
        TaskMount {
            host_path: host_path.into(),
            task_path: task_path.into(),
            read_only: false,
            propagation,
            copies_image: false,
            sub_path: Default::default(),
        },
        true,
    )
}

fn plan_of(chroot: &[HostPath], mounts: &[(TaskMount, bool)], mode: NamespaceMode) -> Result<SandboxPlan, PlanError> {
    plan_in(None, chroot, mounts, mode)
}

fn plan_in(
    layers: Option<Layers>,
    chroot: &[HostPath],
    mounts: &[(TaskMount, bool)],
    mode: NamespaceMode,
) -> Result<SandboxPlan, PlanError> {
    plan(&SandboxInput {
        dirs: &dirs(),
        uppers: upper::layers_for_task(&dirs(), layers.as_ref(), &[]),
        layers,
        logs: Path::new("/var/allocs/1/alloc/logs"),
        chroot: chroot.to_vec(),
        merged: Vec::new(),
        additions: Additions::default(),
        mounts,
        devices: Vec::new(),
        resolver: None,
        programs: Vec::new(),
        pid_mode: mode,
        ipc_mode: mode,
        capabilities: CapabilitySet::default_of_tasks(),
        ambient: CapabilitySet::default(),
        pivot: true,
    })
}

/// Source, target and read-only flag of each bind mount, in order.
fn binds_of(plan: &SandboxPlan) -> Vec<(String, String, bool)> {
    let steps = plan.sandbox.steps.iter();
    let bind = steps.filter_map(|step| match step {
        Step::Bind { source, target, read_only, .. } => {
            Some((source.display().to_string(), target.display().to_string(), *read_only))
        }
        Step::Filesystem { .. }
        | Step::Node { .. }
        | Step::Directory { .. }
        | Step::Symlink { .. }
        | Step::Seal { .. }
        | Step::Lock { .. }
        | Step::Hide { .. } => None,
    });
    bind.collect()
}

#[test]
fn paths_of_the_host_are_read_only_and_outer_mounts_come_first() {
    let mounts = [volume("/srv/data", "/alloc/data/db"), volume("/srv/etc", "/etc/app")];
    let plan =
        plan_of(&[host("/run/resolvconf"), host("/etc"), host("/usr")], &mounts, NamespaceMode::Private).unwrap();
    let expected = [
        ("/etc", "/etc", true),
        ("/usr", "/usr", true),
        ("/var/allocs/1/alloc", "/alloc", false),
        ("/run/resolvconf", "/run/resolvconf", true),
        ("/var/allocs/1/alloc/logs", "/alloc/logs", true),
        ("/srv/etc", "/etc/app", false),
        ("/srv/data", "/alloc/data/db", false),
    ];
    assert_eq!(binds_of(&plan), expected.map(|(source, target, ro)| (source.to_owned(), target.to_owned(), ro)));
}

#[test]
fn a_task_with_an_image_gets_its_own_directories_without_changes_to_the_image() {
    let layers = Layers { image: "/img".into(), changes: "/c/changes".into(), work: "/c/work".into() };
    let plan = plan_in(Some(layers.clone()), &[], &[volume("/srv", "/var/lib/db")], NamespaceMode::Private).unwrap();
    let targets: Vec<_> = binds_of(&plan).into_iter().map(|(_, target, _)| target).collect();
    assert_eq!(targets, ["/alloc", "/local", "/secrets", "/tmp", "/alloc/logs", "/var/lib/db"]);
    assert_eq!(plan.sandbox.layers, Some(layers));
    let outside = plan.mountpoints.iter().filter(|mountpoint| match mountpoint {
        Mountpoint::Made { base, .. } => base != Path::new("/c/changes") && base != Path::new("/var/allocs/1/alloc"),
        Mountpoint::Found { .. } => true,
    });
    assert_eq!(outside.count(), 0, "{:?}", plan.mountpoints);
}

#[test]
fn mount_points_are_created_only_in_the_allocation() {
    let mounts = [volume("/srv/a", "/data"), volume("/srv/b", "/alloc/b"), volume("/srv/c", "/etc/c")];
    let plan = plan_of(&[host("/etc")], &mounts, NamespaceMode::Private).unwrap();
    let made = |base: &str, inside: &str| Mountpoint::Made { base: base.into(), inside: inside.into(), is_dir: true };
    for expected in [
        made("/var/allocs/1/web", "proc"),
        made("/var/allocs/1/web", "etc"),
        made("/var/allocs/1/web", "data"),
        made("/var/allocs/1/alloc", "b"),
        Mountpoint::Found { on_host: "/etc/c".into(), target: "/etc/c".into() },
    ] {
        assert!(plan.mountpoints.contains(&expected), "{expected:?} in {:?}", plan.mountpoints);
    }
}

#[test]
fn mounts_over_kernel_file_systems_and_of_other_allocations_are_refused() {
    for target in ["/", "/proc/self", "/dev", "/sys/x", "relative", "/a/../proc"] {
        let refused = plan_of(&[], &[volume("/srv", target)], NamespaceMode::Private);
        assert_eq!(refused, Err(PlanError::Target(target.into())));
    }
    let refused = plan_of(&[host("/var")], &[], NamespaceMode::Private);
    assert_eq!(refused, Err(PlanError::ShowsAllocations("/var".into())));
}

#[test]
fn assigned_devices_are_created_once_with_their_directories() {
    let node = |path: &str, minor| DeviceNode { path: path.into(), major: 226, minor };
    let devices =
        [node("/dev/dri/card0", 0), node("/dev/null", 3), node("/dev/dri/card1", 1), node("/dev/dri/card0", 0)];
    let paths: Vec<_> = device_nodes(&devices).iter().map(|step| step.target().display().to_string()).collect();
    assert_eq!(paths, ["/dev/dri", "/dev/dri/card0", "/dev/dri/card1"]);
}

#[test]
fn a_task_in_host_namespaces_is_confined_by_landlock() {
    let private = plan_of(&[], &[], NamespaceMode::Private).unwrap().sandbox;
    assert_eq!(private.namespaces, Namespaces { pid: true, ipc: true, uts: true });
    assert_eq!(private.privileges.scopes, Privileges::ABSTRACT_SOCKETS);
    let shared = plan_of(&[], &[], NamespaceMode::Host).unwrap().sandbox;
    assert_eq!(shared.namespaces, Namespaces { pid: false, ipc: false, uts: true });
    assert_eq!(
        shared.privileges.scopes,
        Privileges::SIGNALS,
        "the task sees the host's processes, but must not signal them"
    );
    let seals = |sandbox: &Sandbox| sandbox.steps.iter().any(|step| matches!(step, Step::Seal { .. }));
    assert!(seals(&private) && seals(&shared));
}
