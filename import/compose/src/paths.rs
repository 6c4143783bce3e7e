//! Paths in Compose files. They are resolved by their text, without following links.

use std::path::{Component, Path, PathBuf};

/// What the relative paths of a file refer to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Base<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) home: Option<&'a str>,
}

impl Base<'_> {
    pub(crate) fn resolve(self, path: &str) -> String {
        let joined = match path.strip_prefix('~').zip(self.home) {
            Some((rest, home)) => PathBuf::from(format!("{home}/{rest}")),
            None if path.is_empty() || path.starts_with('/') || is_of_windows(path) => return path.to_owned(),
            None => self.directory.join(path),
        };
        clean(&joined).display().to_string()
    }
}

/// Whether the path begins with a drive or a server, as on Windows.
pub(crate) fn is_of_windows(path: &str) -> bool {
    path.starts_with(r"\\") || matches!(path.as_bytes(), [drive, b':', b'/' | b'\\', ..] if drive.is_ascii_alphabetic())
}

/// Removes `.`, `..` and needless slashes.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match (component, cleaned.components().next_back()) {
            (Component::CurDir, _) | (Component::ParentDir, Some(Component::RootDir)) => {}
            (Component::ParentDir, Some(Component::Normal(_))) => drop(cleaned.pop()),
            _ => cleaned.push(component),
        }
    }
    if cleaned.as_os_str().is_empty() { PathBuf::from(".") } else { cleaned }
}
