//! Images: directories whose files replace the host's.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};

use orch_driver::TaskDirs;
use orch_supervisor::Layers;

use crate::host_path::HostPath;
use crate::sandbox::KERNELS;

/// Parts of a task's directory that the task can write to, where it could create a link to any place.
const WRITABLE: [&str; 4] = ["local", "secrets", "tmp", "private"];
/// Files of the host that every task needs for its network.
const OF_HOST: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];

/// The reason why a task cannot have an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error(
        "image {0:?} must be a directory beside the task's local/, for example an artifact with the destination \
         \"rootfs\", or one in the node's image_dirs"
    )]
    Misplaced(String),
    #[error("image {0:?} does not exist or is not a directory")]
    Missing(String),
    #[error("the path of an image must not contain a colon, comma or backslash: {}", .0.display())]
    Name(PathBuf),
    #[error(
        "{0} in the image is a symbolic link: it must be a directory or missing, because the kernel's files go there"
    )]
    KernelLink(&'static str),
    #[error("cannot create {}", path.display())]
    Make { path: PathBuf, source: io::Error },
}

/// Finds the image `named` and creates the layer for the task's changes, which lasts as long as the allocation.
pub(crate) fn layers(named: &str, task_dir: &Path, image_dirs: &[PathBuf]) -> Result<Layers, ImageError> {
    let path = Path::new(named);
    let misplaced = || ImageError::Misplaced(named.to_owned());
    let (base, below) = match image_dirs.iter().find_map(|dir| Some((dir.as_path(), path.strip_prefix(dir).ok()?))) {
        Some(found) => found,
        None if path.is_relative() => (task_dir, path.strip_prefix(".").unwrap_or(path)),
        None => return Err(misplaced()),
    };
    let names: Vec<_> = below.components().collect();
    let first = names.first().and_then(|name| name.as_os_str().to_str());
    let is_own = base == task_dir;
    if !names.iter().all(|name| matches!(name, Component::Normal(_)))
        || is_own && first.is_none_or(|first| WRITABLE.contains(&first))
    {
        return Err(misplaced());
    }
    let mut image = base.to_owned();
    for name in names {
        image.push(name);
        // Symbolic links are not followed.
        if !image.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            return Err(ImageError::Missing(named.to_owned()));
        }
    }
    if let Some(link) = KERNELS.into_iter().find(|path| image.join(path.trim_start_matches('/')).is_symlink()) {
        return Err(ImageError::KernelLink(link));
    }
    let own = task_dir.join("private/image");
    let changes = own.join("changes");
    let work = own.join("work");
    if let Some(path) = [&image, &own].into_iter().find(|path| path.to_string_lossy().contains([':', ',', '\\'])) {
        return Err(ImageError::Name(path.clone()));
    }
    for path in [&changes, &work] {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o755).create(path);
        made.map_err(|source| ImageError::Make { path: path.clone(), source })?;
    }
    // The mode of this directory becomes the mode of the task's `/`.
    std::fs::set_permissions(&changes, std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .map_err(|source| ImageError::Make { path: changes.clone(), source })?;
    Ok(Layers { image, changes, work })
}

/// Files of the host that a task with an image sees, unless it has its own.
pub(crate) fn host_files(dirs: &TaskDirs) -> Vec<HostPath> {
    let is_own = |path: &Path| dirs.task.join(path.strip_prefix("/").unwrap_or(path)).is_file();
    let there = OF_HOST.into_iter().map(PathBuf::from).filter(|path| path.is_file() && !is_own(path));
    there.map(|path| HostPath { source: path.clone(), target: path, is_dir: false }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_accepted_only_where_no_task_can_create_a_link() {
        let root = tempfile::tempdir().unwrap();
        let task = root.path().join("task");
        let store = root.path().join("store");
        for path in
            ["task/x", "task/x,lowerdir=/etc", "task/rootfs/bin", "task/local/rootfs", "store/debian", "elsewhere"]
        {
            std::fs::create_dir_all(root.path().join(path)).unwrap();
        }
        std::os::unix::fs::symlink("/", task.join("link")).unwrap();
        std::fs::write(task.join("file"), "").unwrap();
        let of = |named: &str| layers(named, &task, std::slice::from_ref(&store));
        let found = of("rootfs").unwrap();
        assert_eq!(found.image, task.join("rootfs"));
        assert!(found.changes.is_dir() && found.work.is_dir());
        assert_eq!(of("./rootfs").unwrap().image, task.join("rootfs"));
        assert_eq!(of(store.join("debian").to_str().unwrap()).unwrap().image, store.join("debian"));
        for wrong in ["local/rootfs", ".", "", "../store/debian", "/", "/etc", "store/../../etc"] {
            assert!(matches!(of(wrong), Err(ImageError::Misplaced(_))), "{wrong}");
        }
        // Commas separate mount options, so this path could add one.
        assert!(matches!(of("x,lowerdir=/etc"), Err(ImageError::Name(_))));
        for wrong in ["link", "link/etc", "file", "nowhere"] {
            assert!(matches!(of(wrong), Err(ImageError::Missing(_))), "{wrong}");
        }
    }
}
