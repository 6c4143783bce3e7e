//! Gets packs out of git repositories and folders.
//!
//! It runs the user's own `git`, whose credential helpers and SSH agent open private registries.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use orch_hcl::Confinement;
use orch_pack::{Host as _, MAX_BYTES, MAX_FILES, METADATA_FILE};
use orch_render::{ConfinedHost, Environment};
use tempfile::TempDir;

use super::cache::LATEST;

/// A source in the syntax of go-getter: `[git::]URL[//FOLDER][?ref=REF]`.
#[derive(Debug, PartialEq, Eq)]
struct Location<'a> {
    url: String,
    folder: &'a str,
    reference: Option<&'a str>,
}

impl<'a> Location<'a> {
    fn parse(source: &'a str) -> Self {
        let source = source.strip_prefix("git::").unwrap_or(source);
        let (source, query) = source.split_once('?').unwrap_or((source, ""));
        let after_scheme = source.find("://").map_or(0, |at| at + 3);
        let (url, folder) = match source[after_scheme..].find("//") {
            Some(at) => (&source[..after_scheme + at], &source[after_scheme + at + 2..]),
            None => (source, ""),
        };
        let host = url.split('/').next().unwrap_or_default();
        let lacks_scheme = host.contains('.') && !host.starts_with('.') && !host.contains(':');
        let url = if lacks_scheme { format!("https://{url}") } else { url.to_owned() };
        Self { url, folder, reference: query.split('&').find_map(|pair| pair.strip_prefix("ref=")) }
    }
}

/// The files of a source on this machine.
pub(super) struct Download {
    /// The folder that the source names.
    pub(super) folder: PathBuf,
    /// Empty for a folder of this machine.
    pub(super) commit: String,
    /// Links are followed below it.
    root: PathBuf,
    _clone: Option<TempDir>,
}

impl Download {
    pub(super) fn of_folder(folder: &Path) -> anyhow::Result<Self> {
        let root = folder.canonicalize().with_context(|| format!("cannot read {}", folder.display()))?;
        Ok(Self { folder: root.clone(), commit: String::new(), root, _clone: None })
    }

    pub(super) fn of_repository(source: &str, reference: &str) -> anyhow::Result<Self> {
        let location = Location::parse(source);
        let reference = Some(reference).filter(|given| !["", LATEST].contains(given)).or(location.reference);
        ensure!(!reference.is_some_and(|reference| reference.starts_with('-')), "a ref does not begin with `-`");
        let clone = tempfile::tempdir().context("cannot create a temporary directory")?;
        let root = clone.path().canonicalize()?;
        let target = root.to_string_lossy();
        // A ref may be any commit, which a shallow clone lacks.
        let depth = if reference.is_some() { "--no-single-branch" } else { "--depth=1" };
        git(&["clone", "--quiet", "--no-local", depth, "--", &location.url, &target])?;
        if let Some(reference) = reference {
            git(&["-C", &target, "checkout", "--quiet", reference, "--"])?;
        }
        let commit = git(&["-C", &target, "rev-parse", "HEAD"])?;
        Ok(Self { folder: root.join(location.folder), commit, root, _clone: Some(clone) })
    }

    /// Replaces `destination` by a copy of the pack in `pack`, in which links have become files.
    pub(super) fn copy(&self, pack: &Path, destination: &Path) -> anyhow::Result<()> {
        let roots = vec![self.root.clone()];
        let host = ConfinedHost(
            Confinement { base: pack.to_owned(), roots, description: "its source", is_repeatable: true },
            Environment::NONE,
        );
        let files = host.list(Path::new(""))?;
        ensure!(files.iter().any(|file| file == Path::new(METADATA_FILE)), "it has no {METADATA_FILE}");
        ensure!(files.len() <= MAX_FILES, "it has more than {MAX_FILES} files");
        let parent = destination.parent().unwrap_or(destination);
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        // The former copy stays until the new one is complete.
        let staging = tempfile::tempdir_in(parent)?;
        let copy = staging.path().join("pack");
        let mut size = 0;
        for file in files {
            let bytes = host.read(&file).with_context(|| format!("cannot read {}", file.display()))?;
            size += bytes.len();
            ensure!(size <= MAX_BYTES, "it has more than {} MiB", MAX_BYTES >> 20);
            let path = copy.join(file);
            fs::create_dir_all(path.parent().unwrap_or(&copy))?;
            fs::write(path, bytes)?;
        }
        if destination.symlink_metadata().is_ok() {
            fs::rename(destination, staging.path().join("former"))?;
        }
        fs::rename(copy, destination).with_context(|| format!("cannot write {}", destination.display()))
    }
}

/// Returns what git has printed.
fn git(arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("git");
    // A pack chooses the sources of its dependencies, and other transports run programs.
    command.env("GIT_ALLOW_PROTOCOL", "https:http:ssh:git:file").args(arguments).stdin(Stdio::null());
    let output = match command.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => bail!("git is not installed"),
        output => output.context("cannot start git")?,
    };
    ensure!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_has_a_url_a_folder_and_a_ref() {
        for (source, url, folder, reference) in [
            ("github.com/a/b", "https://github.com/a/b", "", None),
            (
                "git::https://example.com/a.git//packs/web?depth=1&ref=v1",
                "https://example.com/a.git",
                "packs/web",
                Some("v1"),
            ),
            ("git@example.com:a/b.git//web", "git@example.com:a/b.git", "web", None),
            ("../registry", "../registry", "", None),
            ("file:///srv/a.git", "file:///srv/a.git", "", None),
        ] {
            assert_eq!(Location::parse(source), Location { url: url.to_owned(), folder, reference });
        }
    }
}
