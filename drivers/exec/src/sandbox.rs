//! Plans the sandbox of a task as data, without reading or changing the host.

use std::path::{Component, Path, PathBuf};

use orch_driver::{Propagation, TaskDirs, TaskMount};
use orch_supervisor::{Layers, MountFlags, Namespaces, Privileges, Sandbox, Step};

use crate::capabilities::CapabilitySet;
use crate::config::NamespaceMode;
use crate::filter;
use crate::host_path::HostPath;
use crate::merge::{Additions, OWN};
use crate::upper::{self, UpperLayer};

/// Options of `/dev/shm`. The kernel limits it to half of the host's memory, and it counts towards the task's limit.
const SHARED_MEMORY: &str = "mode=1777";
/// Mount points of kernel file systems. Nothing else can be mounted there.
pub(crate) const KERNELS: [&str; 3] = ["/dev", "/proc", "/sys"];
/// Kernel settings that tasks may read but not change. Every kernel has them, so a sandbox without them is broken.
const SETTINGS: &str = "/proc/sys";
/// Further settings, which depend on the kernel's configuration.
const LOCKED: [&str; 4] = ["/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs"];
/// Files that reveal too much about the host.
const HIDDEN: [&str; 8] = [
    "/proc/acpi",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
];
/// The mount point of the overlays' lower layers. Hidden before the task begins.
const LOWER: &str = "/private/host";
/// The devices that programs expect: name, major and minor number.
const DEVICES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// A character device that the task gets besides those in [`DEVICES`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceNode {
    /// The path inside the task, below `/dev`.
    pub(crate) path: PathBuf,
    pub(crate) major: u32,
    pub(crate) minor: u32,
}

/// The input of [`plan`].
#[derive(Debug)]
pub(crate) struct SandboxInput<'a> {
    pub(crate) dirs: &'a TaskDirs,
    /// The image that replaces the files in the task's own directory.
    pub(crate) layers: Option<Layers>,
    /// The directory of the log files, which the task may only read.
    pub(crate) logs: &'a Path,
    /// Existing paths of the host that the task sees.
    pub(crate) chroot: Vec<HostPath>,
    /// Directories of the host that are merged with the task's files at the same place, outer ones before inner ones.
    pub(crate) merged: Vec<HostPath>,
    /// The upper layers of the overlays; the layers of `merged` are in the same order.
    pub(crate) uppers: Vec<UpperLayer>,
    pub(crate) additions: Additions,
    /// The volumes, and whether each is a directory.
    pub(crate) mounts: &'a [(TaskMount, bool)],
    pub(crate) devices: Vec<DeviceNode>,
    /// A `resolv.conf` that replaces the host's.
    pub(crate) resolver: Option<PathBuf>,
    pub(crate) programs: Vec<PathBuf>,
    pub(crate) pid_mode: NamespaceMode,
    pub(crate) ipc_mode: NamespaceMode,
    pub(crate) capabilities: CapabilitySet,
    pub(crate) ambient: CapabilitySet,
    pub(crate) pivot: bool,
}

impl SandboxInput<'_> {
    /// The directory of the host whose content the task sees in `/`.
    fn base(&self) -> &Path {
        self.layers.as_ref().map_or(&self.dirs.task, |layers| &layers.changes)
    }

    /// Finds the mount point at `target` on the host: a directory and a path in it.
    fn locate(&self, target: &Path) -> (PathBuf, PathBuf) {
        let outer = self.uppers.iter().filter(|upper| target != upper.target && target.starts_with(&upper.target));
        match outer.max_by_key(|upper| upper.target.components().count()) {
            None => (self.base().to_owned(), relative(target)),
            Some(upper) => (upper.dir.clone(), target.strip_prefix(&upper.target).unwrap_or(target).to_owned()),
        }
    }
}

/// A sandbox, and the mount points that must exist before it can be built.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SandboxPlan {
    pub(crate) sandbox: Sandbox,
    pub(crate) mountpoints: Vec<Mountpoint>,
}

/// A mount point that must exist before the sandbox is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mountpoint {
    /// In a directory of the allocation. It is created if it is missing.
    Made { base: PathBuf, inside: PathBuf, is_dir: bool },
    /// In a directory of the host or in a volume. The task cannot start if it is missing.
    Found { on_host: PathBuf, target: PathBuf },
}

/// The reason why a sandbox is impossible.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("nothing can be mounted at {}: tasks have their own directory or a kernel file system there", .0.display())]
    Target(PathBuf),
    #[error("chroot_env contains {}, in which the allocations are: leave it out, or name its parts", .0.display())]
    ShowsAllocations(PathBuf),
}

/// A planned bind mount.
struct BindMount {
    source: PathBuf,
    target: PathBuf,
    is_dir: bool,
    read_only: bool,
    propagation: Propagation,
    /// Whether missing mount points in it may be created.
    in_allocation: bool,
}

/// Plans the sandbox.
pub(crate) fn plan(input: &SandboxInput<'_>) -> Result<SandboxPlan, PlanError> {
    let binds = binds(input)?;
    let private_pids = input.pid_mode == NamespaceMode::Private;
    let private_ipc = input.ipc_mode == NamespaceMode::Private;
    let mut mountpoints: Vec<Mountpoint> = KERNELS
        .iter()
        .map(|path| Mountpoint::Made { base: input.base().to_owned(), inside: relative(Path::new(path)), is_dir: true })
        .collect();
    let mut steps = kernel_file_systems(private_ipc, &input.devices);
    for HostPath { source, target, is_dir: _ } in &input.merged {
        let lower = Path::new(LOWER).join(relative(target));
        for path in [target, &lower] {
            let (base, inside) = input.locate(path);
            mountpoints.push(Mountpoint::Made { base, inside, is_dir: true });
        }
        steps.extend(merge(source, target, lower));
    }
    mountpoints.extend(binds.iter().map(|bind| mountpoint(bind, &binds, input)));
    if !input.additions.links.is_empty() {
        let (base, inside) = input.locate(Path::new(OWN));
        mountpoints.push(Mountpoint::Made { base, inside, is_dir: true });
        steps.push(Step::Bind {
            source: input.dirs.task.clone(),
            target: OWN.into(),
            read_only: true,
            propagation: Propagation::Private,
        });
        steps.push(Step::Hide { path: Path::new(OWN).join("private") });
    } else if input.layers.is_none() {
        // These are files of the agent, not of the task.
        steps.push(Step::Hide { path: "/private".into() });
    }
    steps.extend(binds.into_iter().map(|bind| Step::Bind {
        source: bind.source,
        target: bind.target,
        read_only: bind.read_only,
        propagation: bind.propagation,
    }));
    // Abstract sockets belong to the network namespace, which is the host's.
    let scopes =
        if private_ipc { Privileges::ABSTRACT_SOCKETS } else { 0 } | if private_pids { 0 } else { Privileges::SIGNALS };
    let sandbox = Sandbox {
        namespaces: Namespaces { pid: private_pids, ipc: private_ipc, uts: true },
        root: input.dirs.task.clone(),
        layers: input.layers.clone(),
        pivot: input.pivot,
        steps,
        programs: input.programs.clone(),
        privileges: Privileges { bounding: input.capabilities.0, ambient: input.ambient.0, scopes },
        filter: filter::program(input.capabilities),
    };
    Ok(SandboxPlan { sandbox, mountpoints })
}

/// All bind mounts, outer ones before inner ones.
fn binds(input: &SandboxInput<'_>) -> Result<Vec<BindMount>, PlanError> {
    let TaskDirs { task, local, secrets, shared } = input.dirs;
    let mut binds = Vec::new();
    // A directory above the task's own would show it the files and secrets of other allocations.
    if let Some(shows) = input.chroot.iter().chain(&input.merged).find(|path| task.starts_with(&path.source)) {
        return Err(PlanError::ShowsAllocations(shows.source.clone()));
    }
    for HostPath { source, target, is_dir } in input.chroot.iter().chain(&input.additions.mounts) {
        let (source, target, in_allocation) = (source.clone(), target.clone(), source.starts_with(task));
        // A task may change its image, so also the directories that it has added to it.
        let read_only = !(in_allocation && input.layers.is_some());
        binds.push(BindMount {
            source,
            target,
            is_dir: *is_dir,
            read_only,
            propagation: Propagation::Private,
            in_allocation,
        });
    }
    let mut own = |source: &Path, target: &str, is_dir, read_only| {
        let source = source.to_owned();
        let target = target.into();
        binds.push(BindMount {
            source,
            target,
            is_dir,
            read_only,
            propagation: Propagation::Private,
            in_allocation: true,
        });
    };
    own(shared, "/alloc", true, false);
    if input.layers.is_some() {
        own(local, "/local", true, false);
        own(secrets, "/secrets", true, false);
        own(&task.join("tmp"), "/tmp", true, false);
    }
    if input.logs.starts_with(shared) {
        own(input.logs, "/alloc/logs", true, true);
    }
    if let Some(resolver) = &input.resolver {
        own(resolver, "/etc/resolv.conf", false, true);
    }
    for (mount, is_dir) in input.mounts {
        let TaskMount { host_path, task_path, read_only, propagation, copies_image: _, sub_path: _ } = mount;
        binds.push(BindMount {
            source: host_path.clone(),
            target: task_path.clone(),
            is_dir: *is_dir,
            read_only: *read_only,
            propagation: *propagation,
            in_allocation: false,
        });
    }
    if let Some(bind) = binds.iter().find(|bind| !is_mountable(&bind.target)) {
        return Err(PlanError::Target(bind.target.clone()));
    }
    // The sort is stable: a later mount at the same target covers an earlier one.
    binds.sort_by_key(|bind| bind.target.components().count());
    Ok(binds)
}

fn is_mountable(target: &Path) -> bool {
    let plain = target.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    let inside = target.components().count() > 1;
    target.is_absolute() && plain && inside && !KERNELS.iter().any(|kernels| target.starts_with(kernels))
}

/// The mount point of `bind`: in the innermost other mount that contains it, or else in an overlay or the task's root.
fn mountpoint(bind: &BindMount, binds: &[BindMount], input: &SandboxInput<'_>) -> Mountpoint {
    let outer = binds
        .iter()
        .filter(|other| other.target != bind.target && bind.target.starts_with(&other.target))
        .max_by_key(|other| other.target.components().count());
    let is_dir = bind.is_dir;
    match outer {
        None => {
            let (base, inside) = input.locate(&bind.target);
            Mountpoint::Made { base, inside, is_dir }
        }
        Some(outer) => {
            let inside = bind.target.strip_prefix(&outer.target).unwrap_or(&bind.target).to_owned();
            if outer.in_allocation {
                Mountpoint::Made { base: outer.source.clone(), inside, is_dir }
            } else {
                Mountpoint::Found { on_host: outer.source.join(inside), target: bind.target.clone() }
            }
        }
    }
}

/// Mounts `source` at `lower`, and at `target` a read-only overlay of the upper layer and `lower`.
fn merge(source: &Path, target: &Path, lower: PathBuf) -> [Step; 2] {
    let upper = Path::new("/").join(upper::DIRECTORY).join(relative(target));
    // An overlay without `upperdir` is read-only. The task's layer is the first lower one, and so wins.
    let data = format!("lowerdir={}:{}", upper.display(), lower.display());
    let flags = MountFlags { read_only: true, devices: false, executables: true };
    [
        Step::Bind { source: source.to_owned(), target: lower, read_only: true, propagation: Propagation::Private },
        Step::Filesystem { kind: "overlay".to_owned(), target: target.to_owned(), data, flags },
    ]
}

fn relative(path: &Path) -> PathBuf {
    path.strip_prefix("/").unwrap_or(path).to_owned()
}

/// Creates devices, with the directories that they are in.
///
/// No control group has to allow them: a task can only use device files in `/dev`, where it cannot create any.
fn device_nodes(devices: &[DeviceNode]) -> Vec<Step> {
    let usual = DEVICES.map(|(name, ..)| Path::new("/dev").join(name));
    let mut made: Vec<&Path> = usual.iter().map(PathBuf::as_path).chain([Path::new("/dev")]).collect();
    let mut steps = Vec::new();
    for DeviceNode { path, major, minor } in devices {
        if made.contains(&path.as_path()) {
            continue;
        }
        let missing: Vec<_> = path.ancestors().skip(1).take_while(|directory| !made.contains(directory)).collect();
        steps.extend(missing.iter().rev().map(|directory| Step::Directory { path: directory.to_path_buf() }));
        steps.push(Step::Node { path: path.clone(), major: *major, minor: *minor });
        made.extend(missing);
        made.push(path);
    }
    steps
}

/// The mounts and devices in `/proc`, `/sys` and `/dev`.
fn kernel_file_systems(private_ipc: bool, assigned: &[DeviceNode]) -> Vec<Step> {
    let filesystem = |kind: &str, target: &str, data: &str, flags| Step::Filesystem {
        kind: kind.to_owned(),
        target: target.into(),
        data: data.to_owned(),
        flags,
    };
    let plain = MountFlags::default();
    let devices = MountFlags { devices: true, ..plain };
    let mut steps = vec![
        filesystem("proc", "/proc", "", plain),
        filesystem("sysfs", "/sys", "", MountFlags { read_only: true, ..plain }),
    ];
    steps.push(Step::Lock { path: SETTINGS.into(), is_optional: false });
    steps.extend(LOCKED.map(|path| Step::Lock { path: path.into(), is_optional: true }));
    steps.push(filesystem("tmpfs", "/dev", "mode=0755,size=64k", devices));
    steps.extend(DEVICES.map(|(name, major, minor)| Step::Node { path: Path::new("/dev").join(name), major, minor }));
    steps.extend(device_nodes(assigned));
    steps.extend(["/dev/pts", "/dev/shm"].map(|path| Step::Directory { path: path.into() }));
    steps.push(filesystem("devpts", "/dev/pts", "newinstance,ptmxmode=0666,mode=0620,gid=5", devices));
    steps.push(filesystem("tmpfs", "/dev/shm", SHARED_MEMORY, plain));
    if private_ipc {
        steps.push(Step::Directory { path: "/dev/mqueue".into() });
        steps.push(filesystem("mqueue", "/dev/mqueue", "", plain));
    }
    let links = [
        ("ptmx", "pts/ptmx"),
        ("fd", "/proc/self/fd"),
        ("stdin", "/proc/self/fd/0"),
        ("stdout", "/proc/self/fd/1"),
        ("stderr", "/proc/self/fd/2"),
    ];
    steps.extend(
        links.map(|(name, content)| Step::Symlink { path: Path::new("/dev").join(name), content: content.into() }),
    );
    // Files are hidden by the task's own /dev/null, so these steps come after it.
    steps.extend(HIDDEN.map(|path| Step::Hide { path: path.into() }));
    // Otherwise root in a task could add devices, for example the host's disks.
    steps.push(Step::Seal { path: "/dev".into() });
    steps
}

#[cfg(test)]
#[path = "sandbox_tests.rs"]
mod tests;
