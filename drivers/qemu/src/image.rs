//! Which disk images a task may use.

use std::path::{Component, Path, PathBuf};

use orch_driver::{Error, TaskDirs};

/// The absolute path of a task's image, which QEMU cannot mistake for a protocol such as `nbd:`. Blocks on the disk.
///
/// Links in the allocation must not lead out of it. Links in `image_paths` are the operator's, as in `/dev/mapper`.
pub(crate) fn locate(image_path: &str, dirs: &TaskDirs, image_paths: &[PathBuf]) -> Result<PathBuf, Error> {
    let named = dirs.task.join(image_path);
    let is_below = |path: &Path, allowed: &[PathBuf]| allowed.iter().any(|directory| path.starts_with(directory));
    let refused = || {
        Error::permanent(format_args!(
            "image_path is not in the allowed paths: {image_path:?} must be in the allocation, or in the plugin's image_paths"
        ))
    };
    let missing = |error| Error::permanent(format_args!("image_path {image_path:?} cannot be opened: {error}"));
    if !is_below(&named, &[dirs.task.clone(), dirs.shared.clone()]) {
        let is_allowed = is_below(&named, image_paths) && !named.components().any(|part| part == Component::ParentDir);
        return if is_allowed { named.metadata().map(|_| named.clone()).map_err(missing) } else { Err(refused()) };
    }
    let resolved = named.canonicalize().map_err(missing)?;
    let own = [dirs.task.canonicalize().map_err(missing)?, dirs.shared.canonicalize().map_err(missing)?];
    // The agent keeps its own files there.
    let is_private = resolved.starts_with(own[0].join("private"));
    let is_allowed = is_below(&resolved, &own) || is_below(&resolved, image_paths);
    if is_allowed && !is_private { Ok(resolved) } else { Err(refused()) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn an_image_must_be_in_the_allocation_or_in_the_image_paths() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for name in ["a/web/local", "a/web/private", "a/alloc", "images", "images-old"] {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::write(root.join(name).join("disk"), "").unwrap();
        }
        symlink(root.join("images-old/disk"), root.join("a/web/local/link")).unwrap();
        symlink(root.join("images-old/disk"), root.join("images/link")).unwrap();
        let dirs = TaskDirs { task: root.join("a/web"), shared: root.join("a/alloc"), ..TaskDirs::default() };
        let locate = |path: &str| locate(&path.replace('~', root.to_str().unwrap()), &dirs, &[root.join("images")]);
        for (path, found) in [
            ("local/disk", "a/web/local/disk"),
            ("../alloc/disk", "a/alloc/disk"),
            ("~/a/alloc/disk", "a/alloc/disk"),
            ("~/images/disk", "images/disk"),
            ("~/images/link", "images/link"),
        ] {
            assert_eq!(locate(path).unwrap(), root.join(found));
        }
        for path in
            ["local/link", "private/disk", "../../images-old/disk", "~/images-old/disk", "~/images/../images-old/disk"]
        {
            let message = locate(path).unwrap_err().to_string();
            assert!(message.starts_with("image_path is not in the allowed paths"), "{path}: {message}");
        }
        assert!(locate("nbd:host:1").unwrap_err().to_string().contains("cannot be opened"));
    }
}
