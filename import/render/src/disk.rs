//! The files of a project on this machine.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::OnceLock;

use orch_compose::{Files, ListedFile};

/// Bounds the search for files, also where links to directories form a cycle.
const MAX_DIRECTORIES: usize = 1000;

#[derive(Debug)]
pub struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        /// A command may load its project twice.
        static STANDARD_INPUT: OnceLock<Vec<u8>> = OnceLock::new();
        let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX);
        let mut bytes = Vec::new();
        if path == Path::new("-") {
            io::stdin().take(limit).read_to_end(&mut bytes)?;
            return Ok(STANDARD_INPUT.get_or_init(|| bytes).clone());
        }
        File::open(path)?.take(limit).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn list(&self, path: &Path, within: &Path, max_files: usize) -> io::Result<Vec<ListedFile>> {
        let within = within.canonicalize()?;
        let mut files = Vec::new();
        let mut directories = 0;
        let mut pending = vec![path.to_owned()];
        while let Some(path) = pending.pop().filter(|_| files.len() < max_files) {
            let problem = |cause: &str| io::Error::other(format!("{}: {cause}", path.display()));
            let target =
                path.canonicalize().map_err(|error| io::Error::new(error.kind(), problem(&error.to_string())))?;
            if !target.starts_with(&within) {
                return Err(problem("the link leads out of the project"));
            }
            let metadata = target.metadata()?;
            if metadata.is_file() {
                files.push(ListedFile { path, mode: metadata.mode(), uid: metadata.uid(), gid: metadata.gid() });
            } else if !metadata.is_dir() {
                return Err(problem("it is neither a file nor a directory"));
            } else if directories == MAX_DIRECTORIES {
                return Err(io::Error::other(format!("it has more than {MAX_DIRECTORIES} directories")));
            } else {
                directories += 1;
                let entries = fs::read_dir(&path)?.take(max_files + MAX_DIRECTORIES).map(|entry| Ok(entry?.path()));
                let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
                entries.sort();
                pending.extend(entries.into_iter().rev());
            }
        }
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_only_within_the_project() {
        let machine = tempfile::tempdir().unwrap();
        let project = machine.path().join("project");
        let conf = project.join("conf");
        fs::create_dir_all(conf.join("a")).unwrap();
        for file in [conf.join("a/file"), project.join("shared"), machine.path().join("private")] {
            fs::write(file, "").unwrap();
        }
        symlink("../shared", conf.join("b")).unwrap();
        let listed = Disk.list(&conf, &project, 10).unwrap().into_iter().map(|file| file.path);
        assert_eq!(listed.collect::<Vec<_>>(), [conf.join("a/file"), conf.join("b")]);
        symlink("../../private", conf.join("c")).unwrap();
        assert!(Disk.list(&conf, &project, 10).unwrap_err().to_string().contains("out of the project"));
    }
}
