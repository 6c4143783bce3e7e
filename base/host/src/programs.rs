//! Programs without execute permission.

use std::io;
use std::path::Path;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::{Mode, SFlag, fchmod, fstat};

/// The search path of a program whose environment has no `PATH`.
pub const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Makes the regular file `inside` of `base` executable for all users, and returns whether it exists. Downloaded files
/// have no mode.
///
/// Follows no symbolic link, because a task may have created one there. Files with any execute permission are left as
/// they are.
pub fn make_executable(base: &Path, inside: &Path) -> io::Result<bool> {
    let base = open(base, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let Ok(file) = openat2(&base, inside, how) else { return Ok(false) };
    let facts = fstat(&file)?;
    let is_file = SFlag::from_bits_truncate(facts.st_mode) & SFlag::S_IFMT == SFlag::S_IFREG;
    let mode = Mode::from_bits_truncate(facts.st_mode);
    let all = Mode::S_IXUSR | Mode::S_IXGRP | Mode::S_IXOTH;
    if is_file && !mode.intersects(all) {
        fchmod(&file, mode | all)?;
    }
    Ok(is_file)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_download_becomes_executable_but_not_the_target_of_a_link() {
        let root = tempfile::tempdir().unwrap();
        let task = root.path().join("task");
        let host = root.path().join("host");
        fs::create_dir_all(task.join("local")).unwrap();
        for file in [&host, &task.join("local/tool")] {
            fs::write(file, "#!/bin/sh\n").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o640)).unwrap();
        }
        symlink(&host, task.join("local/link")).unwrap();
        for inside in ["local/tool", "local/link", "../host", "local/missing", "local"] {
            assert_eq!(make_executable(&task, Path::new(inside)).unwrap(), inside == "local/tool", "{inside}");
        }
        let mode = |file: &Path| fs::metadata(file).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&task.join("local/tool")), mode(&host)), (0o751, 0o640));
    }
}
