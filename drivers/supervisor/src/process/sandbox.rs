//! Building a task's namespaces and file system between fork and exec.
//!
//! Bind sources are opened as detached mounts first. Then the root changes, and only then the mounts are attached. So
//! no symbolic link in the task's directory can lead a mount out to the host. File systems of the kernel are mounted
//! without following links at all: the later steps protect them by their paths.

use std::ffi::{CStr, CString};
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicI32, Ordering};

use orch_driver::Propagation;

use super::reaper::{CommandLine, SpareMemory};
use crate::protocol::Stage;
use crate::sandbox::{Layers, MountFlags, Namespaces, Privileges, Sandbox, Step};
use crate::{own_program, sys};

/// The stage that failed, its errno, and the index of the sandbox step if it was one.
pub(super) type ChildError = (Stage, i32, Option<u16>);

/// A sandbox with all strings and numbers in the form that the kernel needs, because nothing can be allocated after the
/// fork.
pub(super) struct PreparedSandbox {
    pub(super) namespaces: Namespaces,
    pub(super) privileges: Privileges,
    pub(super) filter: Vec<u64>,
    /// Memory that process 1 of the namespace unmaps.
    pub(super) spare: SpareMemory,
    /// The arguments that process 1 of the namespace overwrites.
    pub(super) command_line: CommandLine,
    root: CString,
    /// The options of an overlay that is mounted on the root first.
    layers: Option<CString>,
    pivot: bool,
    steps: Vec<PreparedStep>,
}

enum PreparedStep {
    /// `mount` has the descriptor of the detached mount between opening and attaching.
    Bind {
        source: CString,
        target: CString,
        attributes: u64,
        propagation: u64,
        mount: AtomicI32,
    },
    Filesystem {
        kind: CString,
        target: CString,
        data: CString,
        flags: libc::c_ulong,
    },
    Node {
        path: CString,
        device: libc::dev_t,
    },
    Directory(CString),
    Symlink {
        path: CString,
        content: CString,
    },
    Seal(CString),
    Lock {
        path: CString,
        is_optional: bool,
    },
    Hide(CString),
}

impl PreparedSandbox {
    /// Fails with a description of the string that contains a zero byte.
    pub(super) fn new(sandbox: &Sandbox) -> Result<Self, String> {
        let Sandbox { namespaces, root, layers, pivot, steps, programs: _, privileges, filter } = sandbox;
        Ok(Self {
            namespaces: *namespaces,
            privileges: *privileges,
            filter: filter.clone(),
            spare: if namespaces.pid { SpareMemory::find() } else { SpareMemory::default() },
            command_line: if namespaces.pid { CommandLine::find() } else { CommandLine::default() },
            root: path(root)?,
            layers: layers.as_ref().map(overlay).transpose()?,
            pivot: *pivot,
            steps: steps.iter().map(prepare).collect::<Result<_, _>>()?,
        })
    }

    /// The `clone3` flags for new namespaces.
    pub(super) fn clone_flags(&self) -> u64 {
        let Namespaces { pid, ipc, uts } = self.namespaces;
        let flag = |wanted: bool, flag: libc::c_int| if wanted { u64::from(flag.unsigned_abs()) } else { 0 };
        flag(true, libc::CLONE_NEWNS)
            | flag(pid, libc::CLONE_NEWPID)
            | flag(ipc, libc::CLONE_NEWIPC)
            | flag(uts, libc::CLONE_NEWUTS)
    }

    /// Carries out the sandbox in a process with new namespaces. Async-signal-safe.
    pub(super) fn build(&self) -> Result<(), ChildError> {
        if !own_program::is_sealed() {
            return Err((Stage::Root, libc::EPERM, None));
        }
        let numbered = || (0u16..).zip(&self.steps);
        // Before the namespace becomes private: afterwards shared propagation is lost.
        for (index, step) in numbered() {
            step.open().map_err(|errno| (Stage::Mount, errno, Some(index)))?;
        }
        // From here on, the host does not see mounts of this process.
        let hidden = sys::set_attributes(libc::AT_FDCWD, c"/", true, 0, libc::MS_SLAVE);
        hidden.map_err(|errno| (Stage::Root, errno, None))?;
        if let Some(options) = &self.layers {
            let flags = libc::MS_NODEV | libc::MS_NOSUID;
            mount(c"overlay", &self.root, options, flags).map_err(|errno| (Stage::Image, errno, None))?;
        }
        self.change_root().map_err(|errno| (Stage::Root, errno, None))?;
        for (index, step) in numbered() {
            step.attach().map_err(|errno| (Stage::Mount, errno, Some(index)))?;
        }
        Ok(())
    }

    fn change_root(&self) -> Result<(), i32> {
        // The new root has to be a mount point, so the directory is mounted on itself.
        let root = sys::open_tree(&self.root)?;
        let attributes = sys::ATTR_NODEV | sys::ATTR_NOSUID;
        sys::set_attributes(root, c"", true, attributes, libc::MS_PRIVATE)?;
        sys::move_mount(root, &self.root)?;
        // SAFETY: system calls on an open descriptor and constants.
        unsafe {
            check(libc::fchdir(root).into())?;
            libc::close(root);
            if self.pivot {
                // Mounts the old root on top of the new one, where it can be unmounted.
                check(libc::syscall(libc::SYS_pivot_root, c".".as_ptr(), c".".as_ptr()))?;
                check(libc::umount2(c".".as_ptr(), libc::MNT_DETACH).into())?;
            } else {
                let none = std::ptr::null();
                check(libc::mount(c".".as_ptr(), c"/".as_ptr(), none, libc::MS_MOVE, none.cast()).into())?;
                check(libc::chroot(c".".as_ptr()).into())?;
            }
            check(libc::chdir(c"/".as_ptr()).into())
        }
    }
}

impl PreparedStep {
    /// The part of the step that needs the host's files.
    fn open(&self) -> Result<(), i32> {
        let Self::Bind { source, target: _, attributes, propagation, mount } = self else { return Ok(()) };
        let tree = sys::open_tree(source)?;
        mount.store(tree, Ordering::Relaxed);
        sys::set_attributes(tree, c"", true, *attributes, *propagation)
    }

    fn attach(&self) -> Result<(), i32> {
        match self {
            Self::Bind { target, mount, .. } => {
                let tree = mount.load(Ordering::Relaxed);
                sys::move_mount(tree, target)?;
                close(tree);
                Ok(())
            }
            Self::Filesystem { kind, target, data, flags } => mount_without_links(kind, target, data, *flags),
            Self::Node { path, device } => {
                // SAFETY: the path ends with a zero byte and outlives the calls.
                unsafe {
                    check(libc::mknod(path.as_ptr(), libc::S_IFCHR | 0o666, *device).into())?;
                    // The umask removed some bits of the mode.
                    check(libc::chmod(path.as_ptr(), 0o666).into())
                }
            }
            // SAFETY: the path ends with a zero byte and outlives the call.
            Self::Directory(path) => check(unsafe { libc::mkdir(path.as_ptr(), 0o755) }.into()),
            Self::Symlink { path, content } => {
                // SAFETY: both paths end with a zero byte and outlive the call.
                check(unsafe { libc::symlink(content.as_ptr(), path.as_ptr()) }.into())
            }
            Self::Seal(path) => sys::set_attributes(libc::AT_FDCWD, path, false, sys::ATTR_RDONLY, 0),
            Self::Lock { path, is_optional: true } => ignore_missing(lock(path)),
            Self::Lock { path, is_optional: false } => lock(path),
            Self::Hide(path) => ignore_missing(hide(path)),
        }
    }
}

fn lock(path: &CStr) -> Result<(), i32> {
    let tree = sys::open_tree(path)?;
    sys::set_attributes(tree, c"", true, sys::ATTR_RDONLY, 0)?;
    sys::move_mount(tree, path)?;
    close(tree);
    Ok(())
}

fn hide(path: &CStr) -> Result<(), i32> {
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC | libc::MS_RDONLY;
    match mount(c"tmpfs", path, c"size=0,mode=0755", flags) {
        // A tmpfs can only cover a directory. A file is covered with /dev/null.
        Err(libc::ENOTDIR) => {
            // This ENOENT must not look like the error for a missing `path`, which is ignored.
            let tree = sys::open_tree(c"/dev/null").map_err(|_| libc::ENODEV)?;
            sys::move_mount(tree, path)?;
            close(tree);
            Ok(())
        }
        result => result,
    }
}

fn ignore_missing(result: Result<(), i32>) -> Result<(), i32> {
    if result == Err(libc::ENOENT) { Ok(()) } else { result }
}

/// Mounts on the very directory that was opened, by making it the working directory for a moment.
fn mount_without_links(kind: &CStr, target: &CStr, data: &CStr, flags: libc::c_ulong) -> Result<(), i32> {
    let directory = sys::open_directory_without_links(target)?;
    // SAFETY: a system call on an open descriptor.
    check(unsafe { libc::fchdir(directory) }.into())?;
    close(directory);
    mount(kind, c".", data, flags)?;
    // SAFETY: a system call on a constant.
    check(unsafe { libc::chdir(c"/".as_ptr()) }.into())
}

fn mount(kind: &CStr, target: &CStr, data: &CStr, flags: libc::c_ulong) -> Result<(), i32> {
    let kind = kind.as_ptr();
    let data = data.as_ptr().cast();
    // SAFETY: all strings end with a zero byte and outlive the call.
    check(unsafe { libc::mount(kind, target.as_ptr(), kind, flags, data) }.into())
}

fn close(fd: RawFd) {
    // SAFETY: the caller opened the descriptor and does not use it again.
    unsafe { libc::close(fd) };
}

fn check(result: libc::c_long) -> Result<(), i32> {
    if result < 0 { Err(sys::errno()) } else { Ok(()) }
}

fn prepare(step: &Step) -> Result<PreparedStep, String> {
    Ok(match step {
        Step::Bind { source, target, read_only, propagation } => PreparedStep::Bind {
            source: path(source)?,
            target: path(target)?,
            attributes: sys::ATTR_NODEV | sys::ATTR_NOSUID | if *read_only { sys::ATTR_RDONLY } else { 0 },
            propagation: match propagation {
                Propagation::Private => libc::MS_PRIVATE,
                Propagation::HostToTask => libc::MS_SLAVE,
                Propagation::Bidirectional => 0,
            },
            mount: AtomicI32::new(-1),
        },
        Step::Filesystem { kind, target, data, flags } => PreparedStep::Filesystem {
            kind: text("the kind of a file system", kind.as_bytes())?,
            target: path(target)?,
            data: text("the options of a file system", data.as_bytes())?,
            flags: mount_flags(*flags),
        },
        Step::Node { path: at, major, minor } => {
            PreparedStep::Node { path: path(at)?, device: libc::makedev(*major, *minor) }
        }
        Step::Directory { path: at } => PreparedStep::Directory(path(at)?),
        Step::Symlink { path: at, content } => PreparedStep::Symlink { path: path(at)?, content: path(content)? },
        Step::Seal { path: at } => PreparedStep::Seal(path(at)?),
        Step::Lock { path: at, is_optional } => PreparedStep::Lock { path: path(at)?, is_optional: *is_optional },
        Step::Hide { path: at } => PreparedStep::Hide(path(at)?),
    })
}

fn overlay(layers: &Layers) -> Result<CString, String> {
    let Layers { image, changes, work } = layers;
    let mut options = b"lowerdir=".to_vec();
    options.extend(image.as_os_str().as_bytes());
    for (name, directory) in [(&b",upperdir="[..], changes), (b",workdir=", work)] {
        options.extend(name);
        options.extend(directory.as_os_str().as_bytes());
    }
    text("the directories of an image", &options)
}

fn mount_flags(flags: MountFlags) -> libc::c_ulong {
    let MountFlags { read_only, devices, executables } = flags;
    libc::MS_NOSUID
        | if read_only { libc::MS_RDONLY } else { 0 }
        | if devices { 0 } else { libc::MS_NODEV }
        | if executables { 0 } else { libc::MS_NOEXEC }
}

fn path(path: &Path) -> Result<CString, String> {
    text(&format!("the path {}", path.display().to_string().replace('\0', "\\0")), path.as_os_str().as_bytes())
}

fn text(what: &str, bytes: &[u8]) -> Result<CString, String> {
    CString::new(bytes).map_err(|_| what.to_owned())
}
