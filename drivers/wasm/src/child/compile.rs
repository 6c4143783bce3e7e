//! Compiles modules into the cache. A process of its own keeps the memory that this needs out of the agent and the
//! task.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use orch_host::files::{self, Durability, Mode};
use wasmtime::{Engine, Precompiled};

use crate::cache::{self, CacheEntry};
use crate::codegen::Codegen;
use crate::plan::ModuleKind;
use crate::subcommands::{CompileRequest, CompileResult};

/// Maximum size of a module in bytes.
const MAX_BYTES: u64 = 512 << 20;

/// Returns the hash of the engine in hexadecimal. `codegen` is a [`Codegen`] as JSON.
pub(super) fn identify(codegen: &str) -> Result<String, String> {
    let codegen: Codegen = serde_json::from_str(codegen).map_err(|error| error.to_string())?;
    let hash = codegen.engine_hash().map_err(|error| format!("cannot create the Wasm engine: {error:#}"))?;
    Ok(format!("{hash:016x}"))
}

/// Compiles the module on standard input unless it is in the cache. `request` is a [`CompileRequest`] as JSON.
///
/// Returns a [`CompileResult`] as JSON, which reports an invalid module. An error is one of the compiler itself.
pub(super) fn compile(request: &str) -> Result<String, String> {
    let request: CompileRequest = serde_json::from_str(request).map_err(|error| error.to_string())?;
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot read the module: {error}"))?;
    let result: CompileResult = if u64::try_from(bytes.len()).is_ok_and(|length| length > MAX_BYTES) {
        Err(format!("the module is larger than {} MiB", MAX_BYTES >> 20))
    } else {
        compile_into_cache(&request, &bytes)?
    };
    serde_json::to_string(&result).map_err(|error| error.to_string())
}

fn compile_into_cache(request: &CompileRequest, bytes: &[u8]) -> Result<CompileResult, String> {
    let dir = &request.cache;
    let failed = |error: io::Error| format!("cannot write to the cache {}: {error}", dir.display());
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
    let engine = request.codegen.engine_hash().map_err(|error| format!("cannot create the Wasm engine: {error:#}"))?;
    let content = orch_host::checksum::sha256(&mut &bytes[..]).map_err(failed)?;
    let key = cache::key_of(engine, &content);
    let lock_file = cache::lock_file(dir, &key);
    let _lock = lock(&lock_file).map_err(failed)?;
    // Another agent or an earlier request may have compiled the module while this process waited for the lock.
    if cache::exists(dir, &key) {
        return Ok(Ok(key));
    }
    let (kind, code) = match translate(request, bytes) {
        Ok(compiled) => compiled,
        Err(reason) => return Ok(Err(reason)),
    };
    let entry = CacheEntry {
        kind,
        bytes: u64::try_from(code.len()).map_err(|error| error.to_string())?,
        sha256: orch_host::checksum::sha256(&mut &code[..]).map_err(failed)?,
    };
    let entry = serde_json::to_vec(&entry).map_err(|error| error.to_string())?;
    // The entry last: if it exists, the code is complete.
    write_file(&cache::code_file(dir, &key), &code).map_err(failed)?;
    write_file(&cache::entry_file(dir, &key), &entry).map_err(failed)?;
    Ok(Ok(key))
}

/// A locked lock file, which is removed on drop.
struct EntryLock<'a> {
    path: &'a Path,
    _file: File,
}

impl Drop for EntryLock<'_> {
    fn drop(&mut self) {
        let _absent = std::fs::remove_file(self.path);
    }
}

fn lock(path: &Path) -> io::Result<EntryLock<'_>> {
    loop {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.lock()?;
        // The previous holder removed the file, so this may be the lock of a deleted file while another process holds a
        // new one.
        let locked = file.metadata()?.ino();
        if std::fs::metadata(path).is_ok_and(|current| current.ino() == locked) {
            return Ok(EntryLock { path, _file: file });
        }
    }
}

/// Creates or replaces a file atomically.
fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    files::replace(path, bytes, Mode::OwnerOnly, Durability::Synced)
}

/// Compiles a module. The error says why it is invalid.
fn translate(request: &CompileRequest, bytes: &[u8]) -> Result<(ModuleKind, Vec<u8>), String> {
    if let Some(precompiled) = Engine::detect_precompiled(bytes) {
        if !request.allow_precompiled {
            return Err(cache::PRECOMPILED_REFUSED.to_owned());
        }
        let kind = match precompiled {
            Precompiled::Module => ModuleKind::Module,
            Precompiled::Component => ModuleKind::Component,
        };
        return Ok((kind, bytes.to_owned()));
    }
    let engine =
        Engine::new(&request.codegen.config()).map_err(|error| format!("cannot create the Wasm engine: {error:#}"))?;
    let kind = detect_kind(bytes)?;
    let compiled = match kind {
        ModuleKind::Module => engine.precompile_module(bytes),
        ModuleKind::Component => engine.precompile_component(bytes),
    };
    compiled.map(|code| (kind, code)).map_err(|error| format!("the module is not valid WebAssembly: {error:#}"))
}

/// Detects whether a binary or text file is a module or a component. Does not validate it.
fn detect_kind(bytes: &[u8]) -> Result<ModuleKind, String> {
    if bytes.starts_with(b"\0asm") {
        // The magic number is followed by a version and a layer of two bytes each. Modules are in layer 0, components
        // in layer 1.
        return Ok(if bytes.get(6) == Some(&1) { ModuleKind::Component } else { ModuleKind::Module });
    }
    let text =
        std::str::from_utf8(bytes).map_err(|_| "the module is neither WebAssembly nor its text form".to_owned())?;
    match first_keyword(text) {
        Some("component") => Ok(ModuleKind::Component),
        Some("module") => Ok(ModuleKind::Module),
        Some(_) | None => {
            Err("the module is neither WebAssembly nor its text form, which begins with (module or (component"
                .to_owned())
        }
    }
}

/// The keyword after the first parenthesis of a text file, which can start with comments.
fn first_keyword(mut text: &str) -> Option<&str> {
    loop {
        text = text.trim_start();
        if let Some(comment) = text.strip_prefix(";;") {
            text = comment.split_once('\n')?.1;
        } else if let Some(comment) = text.strip_prefix("(;") {
            text = comment.split_once(";)")?.1;
        } else {
            let rest = text.strip_prefix('(')?.trim_start();
            return rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(dir: &Path) -> CompileRequest {
        CompileRequest {
            cache: dir.to_owned(),
            codegen: Codegen { epochs: false, fuel: false },
            allow_precompiled: false,
        }
    }

    #[test]
    fn modules_and_components_are_detected_in_binary_and_text_files() {
        assert_eq!(detect_kind(b"\0asm\x01\0\0\0"), Ok(ModuleKind::Module));
        assert_eq!(detect_kind(b"\0asm\x0d\0\x01\0"), Ok(ModuleKind::Component));
        assert_eq!(detect_kind(b" ;; a\n(; (component) ;)( module)"), Ok(ModuleKind::Module));
        assert_eq!(detect_kind(b"(component $x)"), Ok(ModuleKind::Component));
        for other in [&b""[..], b"#!/bin/sh\n", b"\x7fELF\xff", b"(func)", b";; module"] {
            assert!(detect_kind(other).unwrap_err().contains("neither WebAssembly"), "{other:?}");
        }
    }

    #[test]
    fn a_module_is_compiled_once_and_an_invalid_one_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let request = request(root.path());
        let compile = |bytes: &[u8]| compile_into_cache(&request, bytes).unwrap();
        let key = compile(b"(module)").unwrap();
        let file = cache::code_file(root.path(), &key);
        let inode = std::fs::metadata(&file).unwrap().ino();
        assert_eq!(compile(b"(module)").unwrap(), key);
        assert_eq!(std::fs::metadata(&file).unwrap().ino(), inode);
        let invalid = compile(b"(module (func unknown))").unwrap_err();
        assert!(invalid.contains("not valid WebAssembly"), "{invalid}");
        let code = std::fs::read(&file).unwrap();
        let refused = compile(&code).unwrap_err();
        assert!(refused.contains("allow_precompiled"), "{refused}");
        let allowing = CompileRequest { allow_precompiled: true, ..request };
        let accepted = compile_into_cache(&allowing, &code).unwrap().unwrap();
        assert_eq!(std::fs::read(cache::code_file(root.path(), &accepted)).unwrap(), code);
        let files = std::fs::read_dir(root.path()).unwrap().count();
        assert_eq!(files, 4, "locks or temporary files are left");
    }
}
