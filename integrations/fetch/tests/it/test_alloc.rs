//! An allocation directory and a fetcher for it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch_fetch::{Config, Error, Fetcher, Mode, Request, destination};
use tempfile::TempDir;

pub(crate) struct TestAlloc {
    dir: TempDir,
    pub(crate) config: Config,
}

impl TestAlloc {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        // The child runs as `nobody` if the tests run as root.
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        fs::create_dir_all(dir.path().join("alloc/web/local")).unwrap();
        let mut config = Config::new(env!("CARGO_BIN_EXE_orch-fetch-test-child"), dir.path().join("scratch"));
        config.backoff = Duration::from_millis(1);
        Self { dir, config }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.path("alloc")
    }

    /// A path in `local/`, the default destination.
    pub(crate) fn local(&self, name: &str) -> PathBuf {
        self.path("alloc/web/local").join(name)
    }

    pub(crate) fn request(&self, source: impl Into<String>) -> Request {
        Request { source: source.into(), destination: self.at("local/"), root: self.root(), ..Request::default() }
    }

    pub(crate) fn at(&self, relative: &str) -> PathBuf {
        destination(&self.path("alloc/web"), &self.root(), relative).unwrap()
    }

    pub(crate) async fn fetch(&self, request: Request) -> Result<(), Error> {
        let result = Fetcher::new(self.config.clone()).fetch(request).await;
        self.assert_scratch_is_empty();
        result
    }

    /// Fetches an artifact that must fail, and returns the error.
    pub(crate) async fn fetch_error(&self, request: Request) -> Error {
        let source = request.source.clone();
        let error = self.fetch(request).await.err().unwrap_or_else(|| panic!("{source} was fetched"));
        assert!(files(&self.root()).is_empty(), "{source} left {:?} behind after {error}", files(&self.root()));
        error
    }

    pub(crate) fn assert_scratch_is_empty(&self) {
        let scratch = self.path("scratch");
        let left: Vec<_> =
            fs::read_dir(scratch).map(|entries| entries.flatten().map(|e| e.path()).collect()).unwrap_or_default();
        assert!(left.is_empty(), "left behind: {left:?}");
    }
}

/// The sorted relative paths of all files and links below a directory.
pub(crate) fn files(root: &Path) -> Vec<String> {
    fn walk(root: &Path, at: &Path, found: &mut Vec<String>) {
        for entry in fs::read_dir(at).unwrap() {
            let path = entry.unwrap().path();
            if fs::symlink_metadata(&path).unwrap().is_dir() {
                walk(root, &path, found);
            } else {
                found.push(path.strip_prefix(root).unwrap().display().to_string());
            }
        }
    }
    let mut found = Vec::new();
    walk(root, root, &mut found);
    found.sort();
    found
}

pub(crate) fn options(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

pub(crate) fn as_file(alloc: &TestAlloc, source: impl Into<String>, relative: &str) -> Request {
    Request { mode: Mode::File, destination: alloc.at(relative), ..alloc.request(source) }
}
