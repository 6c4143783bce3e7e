//! Projects in memory, in the directory `/srv/My.App_1`, with `SET=x` and `EMPTY=` in the shell.

mod converting;
mod keys;
mod limits;
mod loading;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;

use crate::{Conversion, ConvertOptions, Files, Format, ListedFile, LoadOptions, Project};

const DIRECTORY: &str = "/srv/My.App_1";

struct Folder(BTreeMap<PathBuf, Vec<u8>>);

impl Files for Folder {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        let bytes = self.0.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(bytes[..bytes.len().min(max_bytes)].to_vec())
    }

    fn list(&self, path: &Path, _: &Path, max_files: usize) -> io::Result<Vec<ListedFile>> {
        let below = self.0.keys().filter(|file| file.starts_with(path)).take(max_files);
        let listed = |path: &PathBuf| {
            let mode = [("run", 0o755), ("private", 0o600)].into_iter().find(|(name, _)| path.ends_with(name));
            ListedFile { path: path.clone(), mode: mode.map_or(0o644, |(_, mode)| mode), uid: 1000, gid: 100 }
        };
        Ok(below.map(listed).collect())
    }
}

impl Folder {
    fn new(compose: impl AsRef<[u8]>) -> Self {
        Self(BTreeMap::new()).with("compose.yaml", compose)
    }

    /// A project whose only service `web` has an image and `keys`, in YAML's flow style.
    fn of_service(keys: &str) -> Self {
        Self::new(format!("services:\n  web: {{image: nginx, {keys}}}\n"))
    }

    fn with(mut self, name: &str, content: impl AsRef<[u8]>) -> Self {
        self.0.insert(Path::new(DIRECTORY).join(name), content.as_ref().to_vec());
        self
    }

    fn load_with(&self, change: impl FnOnce(&mut LoadOptions)) -> Result<Project, String> {
        let environment = [("SET", "x"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut options =
            LoadOptions { working_directory: DIRECTORY.into(), environment: environment.into(), ..Default::default() };
        change(&mut options);
        crate::load(self, &options).map_err(|error| error.to_string())
    }

    fn load(&self) -> Result<Project, String> {
        self.load_with(|_| {})
    }

    /// What `config --format json` prints.
    fn config(&self) -> Json {
        serde_json::from_str(&self.load().unwrap().print(Format::Json)).unwrap()
    }

    fn convert(&self, options: &ConvertOptions) -> Result<Conversion, String> {
        let converted = self.load()?.convert(self, options);
        converted.map_err(|messages| messages.iter().map(ToString::to_string).collect())
    }
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, parts: &[&str]) {
    let error = result.unwrap_err();
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} are not all in {error:.2000}");
}

/// `UPDATE_GOLDEN=1` writes the file of the repository instead.
#[track_caller]
fn assert_file_has(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == text,
        "{name} is out of date: run this test with UPDATE_GOLDEN=1"
    );
}
