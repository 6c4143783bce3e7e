//! The packs of registries on this machine, where Nomad Pack has them: `~/.cache/nomad/packs/REGISTRY/REF/NAME@REF`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

pub(super) const DEFAULT_REGISTRY: &str = "default";
/// Stands for the repository's default branch.
pub(super) const LATEST: &str = "latest";

const RECORD_FILE: &str = "metadata.json";

/// A registry at one ref.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Registry {
    pub(super) name: String,
    pub(super) source: String,
    #[serde(rename = "ref")]
    pub(super) reference: String,
    /// The commit.
    pub(super) local_ref: String,
}

impl Registry {
    /// Fails for a name or ref that would lead out of the cache.
    pub(super) fn new(name: &str, reference: &str) -> anyhow::Result<Self> {
        check_name("registry", name)?;
        check_name("ref", &escaped_ref(reference))?;
        Ok(Self { name: name.to_owned(), reference: reference.to_owned(), ..Self::default() })
    }

    /// Those in the cache, by name and ref.
    pub(super) fn all() -> anyhow::Result<Vec<Self>> {
        let read = |directory: PathBuf| {
            let stored: Self = serde_json::from_slice(&fs::read(directory.join(RECORD_FILE)).ok()?).ok()?;
            // By the folders, so that a command deletes what it has listed.
            let name = file_name(directory.parent()?)?;
            Some(Self { name, reference: file_name(&directory)?.replace("!_", "/"), ..stored })
        };
        Ok(folders(&root()?).iter().flat_map(|registry| folders(registry)).filter_map(read).collect())
    }

    pub(super) fn directory(&self) -> anyhow::Result<PathBuf> {
        Ok(root()?.join(&self.name).join(escaped_ref(&self.reference)))
    }

    pub(super) fn pack_directory(&self, pack: &str) -> anyhow::Result<PathBuf> {
        check_name("pack", pack)?;
        // As in Go's module cache, for file systems that ignore case.
        let escape = |letter: char| match letter {
            'A'..='Z' => format!("!{}", letter.to_ascii_lowercase()),
            _ => letter.to_string(),
        };
        let name: String = pack.chars().map(escape).collect();
        Ok(self.directory()?.join(format!("{name}@{}", escaped_ref(&self.reference))))
    }

    /// The names of its packs.
    pub(super) fn packs(&self) -> anyhow::Result<Vec<String>> {
        let suffix = format!("@{}", escaped_ref(&self.reference));
        let unescaped = |folder: String| {
            let mut parts = folder.strip_suffix(&suffix)?.split('!');
            let mut name = parts.next()?.to_owned();
            for part in parts {
                let (first, rest) = part.split_at_checked(1)?;
                name.extend([&first.to_ascii_uppercase(), rest]);
            }
            Some(name)
        };
        Ok(folders(&self.directory()?).iter().filter_map(|path| file_name(path)).filter_map(unescaped).collect())
    }

    pub(super) fn save(&self) -> anyhow::Result<()> {
        let path = self.directory()?.join(RECORD_FILE);
        fs::write(&path, serde_json::to_vec_pretty(self)?).with_context(|| format!("cannot write {}", path.display()))
    }
}

fn root() -> anyhow::Result<PathBuf> {
    let chosen = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = chosen.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    Ok(cache.context("the cache of packs has no place: set HOME")?.join("nomad/packs"))
}

fn escaped_ref(reference: &str) -> String {
    reference.replace('/', "!_")
}

fn check_name(kind: &str, name: &str) -> anyhow::Result<()> {
    let is_plain = !name.is_empty() && !name.starts_with(['.', '-']) && !name.contains('/');
    ensure!(
        is_plain,
        "{name:?} is not the name of a {kind}: it must not be empty, have a `/`, or begin with `.` or `-`"
    );
    Ok(())
}

fn file_name(path: &Path) -> Option<String> {
    path.file_name()?.to_str().map(str::to_owned)
}

/// The directories in a directory, sorted. A missing one has none.
pub(super) fn folders(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut folders: Vec<_> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    folders.sort();
    folders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pack_is_where_nomad_pack_has_it_and_no_name_leads_elsewhere() {
        let registry = Registry::new("team", "release/1").unwrap();
        assert!(registry.pack_directory("myApp").unwrap().ends_with("nomad/packs/team/release!_1/my!app@release!_1"));
        assert!(registry.pack_directory("../web").is_err());
        for (name, reference) in [("..", "a"), ("a/b", "a"), ("a", ".."), ("a", "--upload-pack=x"), ("", "a")] {
            assert!(Registry::new(name, reference).is_err(), "{name} {reference}");
        }
    }
}
