//! Merging files of the task into directories of the host or its image, for example a template in `etc/`. Reads the
//! disk.
//!
//! An overlay shows both. But it does not notice when a file in a layer is replaced, as a changed template is. So the
//! upper layer contains symbolic links to the task's own directory, which is mounted at [`OWN`] and shows every change.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use orch_driver::{Error, TaskDirs};
use orch_host::mounts;

use crate::host_path::HostPath;
use crate::upper::UpperLayer;

/// The mount point of the task's own directory if overlays contain links to its files.
pub(crate) const OWN: &str = "/private";
/// The most directories that get a mount. Further ones are linked, which breaks relative links in them.
const MOST_DIRECTORIES: usize = 1000;

/// A mount point inside the task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mounted {
    pub(crate) target: PathBuf,
    pub(crate) is_dir: bool,
}

/// A link to a file of the task, to be created in an overlay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OverlayLink {
    /// The index of the overlay.
    pub(crate) upper: usize,
    pub(crate) inside: PathBuf,
    pub(crate) content: PathBuf,
}

/// Additions to the overlays of a task.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Additions {
    /// Mounts on top of the overlays: the host's mounts, which overlays leave out, and directories that only the task
    /// has.
    pub(crate) mounts: Vec<HostPath>,
    pub(crate) links: Vec<OverlayLink>,
}

/// Whether a directory of the host needs an overlay: the task has files in it, or a mount whose mount point the host
/// lacks.
pub(crate) fn is_shared(path: &HostPath, dirs: &TaskDirs, mounted: &[Mounted]) -> bool {
    let inside = path.target.strip_prefix("/").unwrap_or(&path.target);
    // Mount options cannot contain other paths.
    let is_plain = !path.target.to_string_lossy().contains([':', ',', '\\']);
    let is_filled = std::fs::read_dir(dirs.task.join(inside)).is_ok_and(|mut entries| entries.next().is_some());
    let has_no_place = |mounted: &Mounted| {
        let below = mounted.target.strip_prefix(&path.target).ok().filter(|below| *below != Path::new(""));
        below.is_some_and(|below| !has_place(&path.source.join(below), mounted.is_dir))
    };
    path.is_dir && is_plain && (is_filled || mounted.iter().any(has_no_place))
}

/// Whether something can be mounted at `path`. The target of a link, for example `/etc/resolv.conf` with
/// systemd-resolved, may be missing in the task.
fn has_place(path: &Path, is_dir: bool) -> bool {
    path.symlink_metadata().is_ok_and(|found| !found.is_symlink() || is_dir && path.is_dir())
}

/// Finds the task's files in the directories of `uppers`, except for files below `mounted`.
pub(crate) fn find(
    uppers: &[UpperLayer],
    dirs: &TaskDirs,
    image: Option<&Path>,
    mounted: &[Mounted],
) -> Result<Additions, Error> {
    if uppers.is_empty() {
        return Ok(Additions::default());
    }
    let host = if image.is_some() { Ok(Vec::new()) } else { mounts::list() };
    let host = host.map_err(|error| Error::failed("reading the host's mounts", error))?;
    let host: Vec<_> = host.into_iter().map(|mount| mount.target).collect();
    find_with_host_mounts(&host, uppers, dirs, hidden(dirs, image, mounted))
}

/// Like [`find`], with the mount points of the host.
fn find_with_host_mounts(
    host: &[PathBuf],
    uppers: &[UpperLayer],
    dirs: &TaskDirs,
    hidden: BTreeSet<PathBuf>,
) -> Result<Additions, Error> {
    let mut search = Search { task: &dirs.task, hidden, of_host: Vec::new(), found: Additions::default() };
    for (number, upper) in uppers.iter().enumerate() {
        let below = host.iter().filter_map(|path| Some((path, path.strip_prefix(&upper.lower).ok()?)));
        for (path, inside) in below.filter(|(_, inside)| *inside != Path::new("")) {
            let target = upper.target.join(inside);
            let is_dir = path.is_dir();
            search.of_host.push(HostPath { source: path.clone(), target, is_dir });
        }
        let own = dirs.task.join(upper.target.strip_prefix("/").unwrap_or(&upper.target));
        let searched = search.directory(number, upper, &own, Path::new(""));
        searched.map_err(|error| Error::failed(format!("{} cannot be read", own.display()), error))?;
    }
    // The task's mounts come last, so that they cover the host's.
    search.found.mounts.splice(0..0, search.of_host);
    Ok(search.found)
}

/// Paths inside the task that are not searched: mounts, the image, and directories that every task has.
fn hidden(dirs: &TaskDirs, image: Option<&Path>, mounted: &[Mounted]) -> BTreeSet<PathBuf> {
    let own_image = image.and_then(|image| image.strip_prefix(&dirs.task).ok()?.components().next());
    let own_image = own_image.map(|first| Path::new("/").join(first));
    let kept = ["/alloc", "/local", "/secrets", "/tmp", "/private", "/dev", "/proc", "/sys"].map(PathBuf::from);
    kept.into_iter().chain(own_image).chain(mounted.iter().map(|mounted| mounted.target.clone())).collect()
}

struct Search<'a> {
    /// The task's directory on the host.
    task: &'a Path,
    hidden: BTreeSet<PathBuf>,
    /// Mounts of the host in the lower layers, which overlays leave out.
    of_host: Vec<HostPath>,
    found: Additions,
}

impl Search<'_> {
    /// Descends where both the task and the lower layer have a directory. Does not follow links of the task.
    fn directory(&mut self, number: usize, upper: &UpperLayer, own: &Path, inside: &Path) -> io::Result<()> {
        let entries = match std::fs::read_dir(own) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let own = entry.path();
            let inside = inside.join(entry.file_name());
            let target = upper.target.join(&inside);
            if self.hidden.contains(&target) {
                continue;
            }
            let facts = entry.metadata()?;
            if facts.is_dir() {
                match upper.follow(&inside) {
                    Ok(Some(resolved)) if upper.lower.join(&resolved).is_dir() => {
                        self.directory(number, upper, &own, &resolved)?;
                        continue;
                    }
                    Ok(_) | Err(Errno::ELOOP) => {}
                    Err(errno) => return Err(errno.into()),
                }
                if self.found.mounts.len() < MOST_DIRECTORIES {
                    self.found.mounts.push(HostPath { source: own, target, is_dir: true });
                    continue;
                }
            }
            if self.of_host.iter().any(|mount| mount.is_dir && target.starts_with(&mount.target)) {
                // A link in the overlay would be hidden by the host's mount.
                self.found.mounts.push(HostPath { source: own, target, is_dir: false });
                continue;
            }
            self.of_host.retain(|mount| mount.target != target);
            let content = if facts.is_symlink() {
                own.read_link()?
            } else {
                Path::new(OWN).join(own.strip_prefix(self.task).unwrap_or(&own))
            };
            self.found.links.push(OverlayLink { upper: number, inside, content });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounted(target: &str, is_dir: bool) -> Mounted {
        Mounted { target: target.into(), is_dir }
    }

    #[test]
    fn a_directory_of_the_host_gets_an_overlay_only_if_it_needs_one() {
        let root = tempfile::tempdir().unwrap();
        let host = root.path().join("host");
        let dirs = TaskDirs { task: root.path().join("task"), ..TaskDirs::default() };
        std::fs::create_dir_all(host.join("ssl")).unwrap();
        std::fs::write(host.join("hosts"), "").unwrap();
        std::os::unix::fs::symlink("hosts", host.join("resolv.conf")).unwrap();
        std::os::unix::fs::symlink("ssl", host.join("pki")).unwrap();
        std::fs::create_dir_all(dirs.task.join("etc")).unwrap();
        let etc = HostPath { source: host, target: "/etc".into(), is_dir: true };
        for (path, is_dir, expected) in [
            ("/etc/ssl", true, false),
            ("/etc/pki", true, false),
            ("/etc/hosts", false, false),
            ("/etc/resolv.conf", false, true),
            ("/etc", true, false),
            ("/srv", true, false),
            ("/etc/certs", true, true),
        ] {
            assert_eq!(is_shared(&etc, &dirs, &[mounted(path, is_dir)]), expected, "{path}");
        }
        std::fs::write(dirs.task.join("etc/app.conf"), "").unwrap();
        assert!(is_shared(&etc, &dirs, &[]));
    }

    #[test]
    fn files_of_the_task_are_linked_and_its_directories_mounted() {
        let root = tempfile::tempdir().unwrap();
        let host = root.path().join("host");
        let task = root.path().join("task");
        std::fs::create_dir_all(host.join("nginx")).unwrap();
        std::fs::create_dir_all(host.join("pki/certs")).unwrap();
        std::os::unix::fs::symlink("pki/certs", host.join("certs")).unwrap();
        std::fs::write(host.join("nginx/a"), "host").unwrap();
        for directory in ["nginx/sites", "certs", "pki"] {
            std::fs::create_dir_all(task.join("etc").join(directory)).unwrap();
        }
        for file in ["nginx/a", "nginx/b", "nginx/mounted", "nginx/sites/c", "certs/own.pem"] {
            std::fs::write(task.join("etc").join(file), "").unwrap();
        }
        std::os::unix::fs::symlink("a", task.join("etc/nginx/link")).unwrap();
        let dir = root.path().join("upper");
        let dirs = TaskDirs { task: task.clone(), ..TaskDirs::default() };
        let upper = UpperLayer { target: "/etc".into(), dir, lower: host, root: root.path().into() };
        let mut found = find(&[upper], &dirs, None, &[mounted("/etc/nginx/mounted", false)]).unwrap();
        found.links.sort_by(|a, b| a.inside.cmp(&b.inside));
        let links: Vec<_> =
            found.links.iter().map(|link| (link.inside.to_str().unwrap(), link.content.to_str().unwrap())).collect();
        let expected = [
            ("nginx/a", "/private/etc/nginx/a"),
            ("nginx/b", "/private/etc/nginx/b"),
            ("nginx/link", "a"),
            ("pki/certs/own.pem", "/private/etc/certs/own.pem"),
        ];
        assert_eq!(links, expected);
        let sites = HostPath { source: task.join("etc/nginx/sites"), target: "/etc/nginx/sites".into(), is_dir: true };
        assert_eq!(found.mounts, [sites]);
    }

    #[test]
    fn files_of_the_task_cover_mounts_of_the_host() {
        let root = tempfile::tempdir().unwrap();
        let host = root.path().join("host");
        let task = root.path().join("task");
        for directory in [host.join("nginx"), task.join("etc/nginx")] {
            std::fs::create_dir_all(directory).unwrap();
        }
        // Container engines mount these files.
        for file in [host.join("hosts"), host.join("hostname"), task.join("etc/hosts"), task.join("etc/nginx/conf")] {
            std::fs::write(file, "").unwrap();
        }
        let mounts = ["hosts", "hostname", "nginx"].map(|name| host.join(name));
        let dirs = TaskDirs { task: task.clone(), ..TaskDirs::default() };
        let upper =
            UpperLayer { target: "/etc".into(), dir: root.path().join("upper"), lower: host.clone(), root: "/".into() };
        let found = find_with_host_mounts(&mounts, &[upper], &dirs, BTreeSet::new()).unwrap();
        let link = OverlayLink { upper: 0, inside: "hosts".into(), content: "/private/etc/hosts".into() };
        assert_eq!(found.links, [link]);
        let of = |source: PathBuf, target: &str, is_dir| HostPath { source, target: target.into(), is_dir };
        let expected = [
            of(host.join("hostname"), "/etc/hostname", false),
            of(host.join("nginx"), "/etc/nginx", true),
            of(task.join("etc/nginx/conf"), "/etc/nginx/conf", false),
        ];
        assert_eq!(found.mounts, expected);
    }

    #[test]
    fn a_task_without_files_adds_nothing() {
        let root = tempfile::tempdir().unwrap();
        let dirs = TaskDirs { task: root.path().join("task"), ..TaskDirs::default() };
        let upper = UpperLayer {
            target: "/etc".into(),
            dir: root.path().join("upper"),
            lower: root.path().join("host"),
            root: root.path().into(),
        };
        assert_eq!(find(&[upper], &dirs, None, &[]).unwrap(), Additions::default());
    }
}
