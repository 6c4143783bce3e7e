//! Entering the network of a task between fork and exec.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::spec::NetworkSpec;
use crate::sys;

/// A network with all strings in the form that the kernel needs, because nothing can be allocated after the fork.
pub(super) struct PreparedNetwork {
    namespace: CString,
    hostname: Option<CString>,
    /// Pairs of source and target.
    etc_files: Vec<(CString, CString)>,
}

impl PreparedNetwork {
    /// Fails with a description of the string that contains a zero byte.
    pub(super) fn new(network: &NetworkSpec) -> Result<Self, String> {
        let NetworkSpec { namespace, hostname, etc_files } = network;
        let text = |what: &str, bytes: &[u8]| CString::new(bytes).map_err(|_| what.to_owned());
        let path = |path: &Path| text("a path of the network", path.as_os_str().as_bytes());
        let mount =
            |file: &Path| Ok((path(file)?, path(&Path::new("/etc").join(file.file_name().unwrap_or_default()))?));
        Ok(Self {
            namespace: path(namespace)?,
            hostname: hostname.as_ref().map(|name| text("the host name", name.as_bytes())).transpose()?,
            etc_files: etc_files.iter().map(|file| mount(file)).collect::<Result<_, String>>()?,
        })
    }

    /// Enters the network. Returns the errno of a failure. Async-signal-safe.
    pub(super) fn enter(&self) -> Result<(), i32> {
        // SAFETY: system calls on strings that end with a zero byte, and on a descriptor that is open.
        unsafe {
            let namespace = libc::open(self.namespace.as_ptr(), libc::O_RDONLY | libc::O_CLOEXEC);
            check(namespace)?;
            check(libc::setns(namespace, libc::CLONE_NEWNET))?;
            libc::close(namespace);
            if let Some(name) = &self.hostname {
                check(libc::unshare(libc::CLONE_NEWUTS))?;
                check(libc::sethostname(name.as_ptr(), name.as_bytes().len()))?;
            }
            if !self.etc_files.is_empty() {
                check(libc::unshare(libc::CLONE_NEWNS))?;
                // The host must not see the mount, but the task later ones of the host.
                sys::set_attributes(libc::AT_FDCWD, c"/", true, 0, libc::MS_SLAVE)?;
            }
            for (file, target) in &self.etc_files {
                let none = std::ptr::null();
                match check(libc::mount(file.as_ptr(), target.as_ptr(), none, libc::MS_BIND, none.cast())) {
                    // A host without the file has no resolver to configure.
                    Ok(()) | Err(libc::ENOENT) => {}
                    failed => return failed,
                }
            }
        }
        Ok(())
    }
}

fn check(result: libc::c_int) -> Result<(), i32> {
    if result < 0 { Err(sys::errno()) } else { Ok(()) }
}
