//! Wasm programs for the tests. clang compiles them on first use; their file names contain a hash of the source.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use wasi_preview1_component_adapter_provider as adapters;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// Directory of the programs, for the node's `module_dirs`.
pub(crate) fn dir() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("wasm-guests");
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

/// `program.c` as a WASI preview 1 module.
pub(crate) fn program() -> PathBuf {
    let flags = ["--target=wasm32-wasi", "-Os", "-s"];
    build_once("program", include_str!("program.c"), |source, to| clang(&flags, source, to))
}

/// `program.c` as a component.
pub(crate) fn component() -> PathBuf {
    build_once("component", include_str!("program.c"), |_, to| {
        let adapter = adapters::WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER;
        let module = std::fs::read(program()).unwrap();
        let encoder = ComponentEncoder::default().module(&module).unwrap();
        let bytes = encoder.adapter(adapters::WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, adapter).unwrap().encode().unwrap();
        std::fs::write(to, bytes).unwrap();
    })
}

/// `service.c`, a component that serves HTTP requests.
pub(crate) fn service() -> PathBuf {
    let wit = include_str!("service.wit");
    build_once("service", &[include_str!("service.c"), wit].join("\n// "), |_, to| {
        let flags = ["--target=wasm32", "-O2", "-nostdlib", "-Wl,--no-entry"];
        let source = to.with_extension("core.c");
        std::fs::write(&source, include_str!("service.c")).unwrap();
        clang(&flags, &source, to);
        let mut module = std::fs::read(to).unwrap();
        let mut resolve = Resolve::default();
        let package = resolve.push_str("service.wit", wit).unwrap();
        let world = resolve.select_world(&[package], Some("service")).unwrap();
        embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8).unwrap();
        let bytes = ComponentEncoder::default().module(&module).unwrap().validate(true).encode().unwrap();
        std::fs::write(to, bytes).unwrap();
        std::fs::remove_file(source).unwrap();
    })
}

/// A file with the content `text`, for example a module in text format.
pub(crate) fn text(name: &str, text: &str) -> PathBuf {
    build_once(name, text, |source, to| assert!(std::fs::copy(source, to).is_ok()))
}

/// Builds a program unless it exists.
fn build_once(name: &str, source: &str, build: impl FnOnce(&Path, &Path)) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    source.hash(&mut hasher);
    let path = dir().join(format!("{name}-{:016x}.wasm", hasher.finish()));
    if !path.exists() {
        // Other tests may build the same program at this time. Renaming replaces the file atomically.
        let temporary = tempfile::tempdir_in(dir()).unwrap();
        let input = temporary.path().join("in.c");
        let output = temporary.path().join("out.wasm");
        std::fs::write(&input, source).unwrap();
        build(&input, &output);
        std::fs::rename(output, &path).unwrap();
    }
    path
}

fn clang(flags: &[&str], source: &Path, to: &Path) {
    let output = Command::new("clang").args(flags).arg("-o").args([to, source]).output();
    let output = output.expect("clang is needed: install clang, lld, wasi-libc and libclang-rt-dev-wasm32");
    assert!(output.status.success(), "clang failed: {}", String::from_utf8_lossy(&output.stderr));
}
