//! The upper layers of a task's overlays, which add files to those of the host or of an image.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use orch_driver::TaskDirs;
use orch_supervisor::Layers;

use crate::host_path::HostPath;

/// The part of a task's directory that contains the upper layers.
pub(crate) const DIRECTORY: &str = "private/added";
/// The most symbolic links in a path, as in Linux.
const MAX_LINKS: usize = 40;

/// The upper layer of an overlay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UpperLayer {
    /// The mount point of the overlay inside the task.
    pub(crate) target: PathBuf,
    /// The directory with the upper layer.
    pub(crate) dir: PathBuf,
    /// The directory with the lower layer, without symbolic links in its path.
    pub(crate) lower: PathBuf,
    /// The root of absolute links in the lower layer: `/` or the image.
    pub(crate) root: PathBuf,
}

impl UpperLayer {
    /// Empties or creates the upper layer and copies owner and mode of the lower layer, because the task sees the upper
    /// layer's owner and mode.
    pub(crate) fn clear(&self) -> io::Result<()> {
        orch_host::tree::remove(&self.dir)?;
        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(&self.dir)?;
        let facts = self.lower.metadata()?;
        chown(&self.dir, Some(facts.uid()), Some(facts.gid()))?;
        std::fs::set_permissions(&self.dir, PermissionsExt::from_mode(facts.mode()))
    }

    /// Resolves the lower layer's links in `inside`; `None` if they lead out of that layer.
    pub(crate) fn follow(&self, inside: &Path) -> Result<Option<PathBuf>, Errno> {
        let Ok(below_root) = self.lower.strip_prefix(&self.root) else { return Ok(None) };
        let found = follow(&self.root, &below_root.join(inside))?;
        Ok(found.strip_prefix(below_root).ok().map(Path::to_owned))
    }
}

/// The upper layers of all overlays of a task: one for its image, or one for each directory in `merged`.
pub(crate) fn layers_for_task(dirs: &TaskDirs, layers: Option<&Layers>, merged: &[HostPath]) -> Vec<UpperLayer> {
    let root = layers.map(|Layers { image, changes, work: _ }| UpperLayer {
        target: "/".into(),
        dir: changes.clone(),
        lower: image.clone(),
        root: image.clone(),
    });
    let merged = merged.iter().map(|HostPath { source, target, .. }| UpperLayer {
        target: target.clone(),
        dir: dirs.task.join(DIRECTORY).join(target.strip_prefix("/").unwrap_or(target)),
        // `follow` needs a path without links.
        lower: source.canonicalize().unwrap_or_else(|_| source.clone()),
        root: "/".into(),
    });
    root.into_iter().chain(merged).collect()
}

/// Resolves links in `path` below `root`, which they cannot leave.
fn follow(root: &Path, path: &Path) -> Result<PathBuf, Errno> {
    let reversed =
        |path: &Path| path.components().rev().map(|part| part.as_os_str().to_owned()).collect::<Vec<OsString>>();
    let mut ahead = reversed(path);
    let mut behind = PathBuf::new();
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        match Path::new(&name).components().next() {
            Some(Component::Normal(name)) => match root.join(&behind).join(name).read_link() {
                Ok(target) => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(Errno::ELOOP);
                    }
                    ahead.extend(reversed(&target));
                }
                Err(_) => behind.push(name),
            },
            Some(Component::ParentDir) => drop(behind.pop()),
            Some(Component::RootDir) => behind.clear(),
            Some(Component::CurDir | Component::Prefix(_)) | None => {}
        }
    }
    Ok(behind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_resolved_below_the_root_and_reported_if_they_leave_the_layer() {
        let root = tempfile::tempdir().unwrap();
        for directory in ["etc/pki/certs", "opt/app"] {
            std::fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        for (link, content) in [("certs", "pki/certs"), ("absolute", "/etc/pki"), ("out", "../opt/app"), ("a", "a")] {
            std::os::unix::fs::symlink(content, root.path().join("etc").join(link)).unwrap();
        }
        let upper = UpperLayer {
            target: "/etc".into(),
            dir: root.path().join("upper"),
            lower: root.path().join("etc"),
            root: root.path().into(),
        };
        let leads = |inside: &str| upper.follow(Path::new(inside));
        assert_eq!(leads("certs/new.pem"), Ok(Some("pki/certs/new.pem".into())));
        assert_eq!(leads("absolute/x"), Ok(Some("pki/x".into())));
        assert_eq!(leads("plain/x"), Ok(Some("plain/x".into())));
        assert_eq!(leads("out/x"), Ok(None));
        assert_eq!(leads("a"), Err(Errno::ELOOP));
    }

    #[test]
    fn an_upper_layer_is_empty_and_has_the_mode_of_the_lower_one() {
        let root = tempfile::tempdir().unwrap();
        let lower = root.path().join("lower");
        let dir = root.path().join("private/upper");
        std::fs::create_dir(&lower).unwrap();
        std::fs::set_permissions(&lower, PermissionsExt::from_mode(0o750)).unwrap();
        std::fs::create_dir_all(dir.join("stale")).unwrap();
        UpperLayer { target: "/etc".into(), dir: dir.clone(), lower, root: "/".into() }.clear().unwrap();
        assert_eq!(dir.metadata().unwrap().mode() & 0o7777, 0o750);
        assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0);
    }
}
