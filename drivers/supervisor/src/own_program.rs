//! Keeps sandboxed tasks from running or changing orch's own binary.
//!
//! A task begins as a copy of the supervisor. Until it executes its program, `/proc/self/exe` is that binary, whatever
//! the task's root is. A command or an interpreter of that name would run it among the libraries of the task's image, which
//! could then open it for writing (CVE-2019-5736). So a process that starts sandboxed commands first executes itself
//! again from a read-only mount of its binary, and then forbids further executions from that mount.

use std::convert::Infallible;
use std::env;
use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::{AtFlags, FcntlArg, FdFlag, fcntl};

use crate::sys;

/// Variables for the second execution: the descriptor of the mount, and the path of the binary.
const MOUNT: &str = "ORCH_PROGRAM_MOUNT";
const PATH: &str = "ORCH_PROGRAM_PATH";

static IS_SEALED: AtomicBool = AtomicBool::new(false);

/// Whether [`seal`] has succeeded in this process. Async-signal-safe.
pub(crate) fn is_sealed() -> bool {
    IS_SEALED.load(Ordering::Relaxed)
}

/// Makes `/proc/self/exe` read-only and not executable. Returns the path of the binary, which that link no longer tells.
///
/// The process starts again with the same arguments and descriptors, so this must be its first action, before any thread
/// exists. It fails without the right to mount, which sandboxes need as well.
pub(crate) fn seal() -> io::Result<PathBuf> {
    let mount = env::var_os(MOUNT).and_then(|number| number.to_str()?.parse::<RawFd>().ok());
    let (Some(mount), Some(path)) = (mount, env::var_os(PATH)) else {
        let Err(error) = execute_from_mount(&env::current_exe()?);
        return Err(error);
    };
    // SAFETY: there is one thread. The first execution has left the descriptor open for this function alone.
    let mount = unsafe {
        env::remove_var(MOUNT);
        env::remove_var(PATH);
        OwnedFd::from_raw_fd(mount)
    };
    sys::set_attributes(mount.as_raw_fd(), c"", false, sys::ATTR_NOEXEC, 0).map_err(io::Error::from_raw_os_error)?;
    let path = PathBuf::from(path);
    // Before Linux 6.14, a process that was executed by a descriptor is named by its number.
    nix::sys::prctl::set_name(&c_string(path.file_name().unwrap_or_default().to_owned())?)?;
    IS_SEALED.store(true, Ordering::Relaxed);
    Ok(path)
}

fn execute_from_mount(program: &Path) -> io::Result<Infallible> {
    let tree = sys::open_tree(&c_string(program.into())?).map_err(io::Error::from_raw_os_error)?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    let mount = unsafe { OwnedFd::from_raw_fd(tree) };
    sys::set_attributes(tree, c"", false, sys::ATTR_RDONLY, 0).map_err(io::Error::from_raw_os_error)?;
    fcntl(&mount, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let arguments = env::args_os().map(c_string).collect::<io::Result<Vec<_>>>()?;
    let mut environment = Vec::new();
    for (mut name, value) in
        env::vars_os().chain([(MOUNT.into(), tree.to_string().into()), (PATH.into(), program.into())])
    {
        name.push("=");
        name.push(value);
        environment.push(c_string(name)?);
    }
    Ok(nix::unistd::execveat(&mount, c"", &arguments, &environment, AtFlags::AT_EMPTY_PATH)?)
}

fn c_string(text: OsString) -> io::Result<CString> {
    Ok(CString::new(text.into_vec())?)
}
