//! Installs the libraries of the lock file, and runs `bundle.js`, which writes what `src/lib.rs` includes.

#![allow(clippy::print_stdout, reason = "Cargo reads instructions from standard output")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    for input in ["web", "bundle.js", "package.json", "package-lock.json"] {
        println!("cargo::rerun-if-changed={input}");
    }
    println!("cargo::rerun-if-env-changed=ORCH_UI");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let Err(error) = install(&out).and_then(|()| run(Command::new("node").arg("bundle.js").arg(&out))) else {
        return Ok(());
    };
    if env::var_os("ORCH_UI").is_some_and(|value| value == "required") {
        return Err(io::Error::other(format!("cannot build the web UI: {error}")));
    }
    let cause = error.to_string().replace('\n', " ");
    println!("cargo::warning=building without the web UI, which needs Node.js 18 or later and npm: {cause}");
    // Cargo takes a missing file for a changed one, so the next build tries again.
    println!("cargo::rerun-if-changed={}", out.join("missing").display());
    fs::write(out.join("files.rs"), "[]")?;
    fs::write(out.join("hash"), "")
}

/// Installs the libraries into `out`, unless those of this lock file are there.
fn install(out: &Path) -> io::Result<()> {
    let installed = out.join("node_modules/installed-lock.json");
    let lock = fs::read("package-lock.json")?;
    if fs::read(&installed).is_ok_and(|known| known == lock) {
        return Ok(());
    }
    fs::write(out.join("package-lock.json"), &lock)?;
    fs::write(out.join("package.json"), fs::read("package.json")?)?;
    let arguments = ["ci", "--ignore-scripts", "--omit=dev", "--prefer-offline", "--no-audit", "--no-fund"];
    run(Command::new("npm").args(arguments).current_dir(out))?;
    fs::write(installed, lock)
}

fn run(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{program} failed: {}", String::from_utf8_lossy(&output.stderr).trim())))
}
