//! The programs that `.ci/setup` installs for tests, in `tools` below the target directory of the Makefile.

#![allow(clippy::unwrap_used, reason = "a test without its tools fails")]

use std::env;
use std::path::{Path, PathBuf};

fn directory() -> PathBuf {
    let default = || env::home_dir().unwrap().join(".cache/orch-target");
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(default, PathBuf::from);
    // A relative path begins at the checkout, but a test runs in the directory of its crate.
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(target).join("tools")
}

/// The path of a file or directory of a tool, such as `traefik/bin/traefik`. Panics if it is missing.
pub fn installed(name: &str) -> PathBuf {
    let path = directory().join(name);
    assert!(path.exists(), "{} is missing: run `make setup-system`", path.display());
    path
}

/// The Python that has the packages of `tests/requirements.txt`, such as moto and grpcio.
pub fn python() -> String {
    installed("python/bin/python3").display().to_string()
}

/// A `PATH` on which `python3` is [`python`], and `node` is new enough for the tests of the web UI.
pub fn search_path() -> String {
    let inherited = env::var_os("PATH").unwrap().into_string().unwrap();
    format!("{}:{}:{inherited}", installed("python/bin").display(), directory().join("bin").display())
}
