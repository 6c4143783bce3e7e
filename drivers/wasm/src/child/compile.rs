//! Compiles and checks modules. A confined process of its own keeps the compiler's faults and memory out of the agent and
//! the task.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrusage, setrlimit};
use wasmtime::component::Component;
use wasmtime::{Engine, Module, Precompiled};

use super::code::{CodeFile, CompiledCode};
use super::confine::confine_compiler;
use super::link::link;
use super::status::log;
use crate::codegen::Codegen;
use crate::plan::CodePlan;
use crate::subcommands::{MAX_MODULE_BYTES, REFUSED};

/// Limit of the compiler's memory, and of its output.
const MAX_BYTES: u64 = 4 << 30;
/// How often the compiler's memory is measured.
const MEASURING_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum CompilerError {
    /// The module cannot run on any attempt.
    Module(String),
    /// The cause is on this node.
    Local(String),
}

fn local(error: impl std::fmt::Display) -> CompilerError {
    CompilerError::Local(format!("{error:#}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ModuleKind {
    Module,
    Component,
}

/// Prints the hash of the engine in hexadecimal. `codegen` is a [`Codegen`] as JSON.
pub(super) fn identify(codegen: &str) -> Result<(), CompilerError> {
    let codegen: Codegen = serde_json::from_str(codegen).map_err(local)?;
    writeln!(io::stdout(), "{:016x}", codegen.engine_hash().map_err(local)?).map_err(local)
}

/// Runs [`COMPILE`](crate::subcommands::COMPILE). `codegen` is a [`Codegen`] as JSON.
pub(super) fn compile(codegen: &str) -> Result<(), CompilerError> {
    let codegen: Codegen = serde_json::from_str(codegen).map_err(local)?;
    let engine = Engine::new(&codegen.config()).map_err(local)?;
    limit_resources()?;
    confine_compiler().map_err(local)?;
    std::thread::Builder::new().spawn(watch_memory).map_err(local)?;

    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes).map_err(local)?;
    let code = if Engine::detect_precompiled(&bytes).is_some() {
        bytes
    } else {
        translate(&engine, &bytes).map_err(CompilerError::Module)?
    };
    let initial_memory = load(&engine, &code).map_err(CompilerError::Module)?.initial_memory();
    let mut output = io::stdout().lock();
    output.write_all(&initial_memory.to_le_bytes()).map_err(local)?;
    output.write_all(&code).and_then(|()| output.flush()).map_err(local)
}

/// Runs [`CHECK`](crate::subcommands::CHECK). `plan` is a [`CodePlan`] as JSON.
pub(super) fn check(plan: &str) -> Result<(), CompilerError> {
    let plan: CodePlan = serde_json::from_str(plan).map_err(local)?;
    let code = CodeFile::open(&plan).and_then(|file| file.load()).map_err(local)?;
    confine_compiler().map_err(local)?;
    link(&code, &plan).map(drop).map_err(CompilerError::Module)
}

/// Compiles a module for nodes with `allow_precompiled`: for this build of the engine, and any CPU of this architecture.
///
/// `counts_fuel` is for tasks that set `fuel`.
///
/// # Errors
/// The module is invalid.
pub fn precompile(module: &mut dyn io::Read, counts_fuel: bool) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let length = module.take(MAX_MODULE_BYTES + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if length as u64 > MAX_MODULE_BYTES {
        return Err(format!("the module is larger than {} MiB", MAX_MODULE_BYTES >> 20));
    }
    let mut config = Codegen { epochs: true, fuel: counts_fuel }.config();
    // With a target, the compiler assumes none of the extensions that this CPU has.
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let engine = config.target(&target).and_then(|config| Engine::new(config)).map_err(|error| format!("{error:#}"))?;
    translate(&engine, &bytes)
}

/// Makes the compiler yield to the agent and to tasks, in CPU and in memory.
fn limit_resources() -> Result<(), CompilerError> {
    orch_host::oom::set_own(*orch_host::oom::RANGE.end()).map_err(local)?;
    rustix::process::nice(5).map_err(local)?;
    // Fails only if the limit is lower already.
    let _lower = setrlimit(Resource::RLIMIT_FSIZE, MAX_BYTES, MAX_BYTES);
    Ok(())
}

/// Ends the process at the limit of its memory. The kernel's limits count address space, of which the allocator reserves
/// far more than it uses.
fn watch_memory() {
    let is_beyond =
        || getrusage(UsageWho::RUSAGE_SELF).is_ok_and(|used| used.max_rss().unsigned_abs() << 10 > MAX_BYTES);
    while !is_beyond() {
        std::thread::sleep(MEASURING_INTERVAL);
    }
    log(&format!("compiling the module needs more than {} GiB of memory", MAX_BYTES >> 30));
    #[expect(clippy::disallowed_methods, reason = "a compilation cannot be interrupted")]
    std::process::exit(REFUSED.into());
}

fn translate(engine: &Engine, bytes: &[u8]) -> Result<Vec<u8>, String> {
    let compiled = match detect_kind(bytes)? {
        ModuleKind::Module => engine.precompile_module(bytes),
        ModuleKind::Component => engine.precompile_component(bytes),
    };
    compiled.map_err(|error| format!("the module is not valid WebAssembly: {error:#}"))
}

fn load(engine: &Engine, code: &[u8]) -> Result<CompiledCode, String> {
    // SAFETY: the code is the output of this engine, or machine code that the node's configuration allows: the agent
    // passes no other ELF file. It is not run.
    let loaded = unsafe {
        match Engine::detect_precompiled(code) {
            Some(Precompiled::Component) => Component::deserialize(engine, code).map(CompiledCode::Component),
            Some(Precompiled::Module) | None => Module::deserialize(engine, code).map(CompiledCode::Module),
        }
    };
    loaded.map_err(|error| {
        format!(
            "the compiled module does not fit this node or task: compile it with `orch wasm compile` of the node's \
             version, with -fuel if the task sets fuel: {error:#}"
        )
    })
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
    fn precompiled_code_loads_only_with_the_fuel_that_it_was_compiled_for() {
        let code = precompile(&mut &b"(module (memory 2))"[..], false).unwrap();
        let engine = |fuel| Engine::new(&Codegen { epochs: true, fuel }.config()).unwrap();
        assert_eq!(load(&engine(false), &code).unwrap().initial_memory(), 128 << 10);
        assert!(load(&engine(true), &code).is_err_and(|text| text.contains("-fuel")));
        let invalid = precompile(&mut &b"(module (func unknown))"[..], false).unwrap_err();
        assert!(invalid.contains("not valid WebAssembly"), "{invalid}");
    }
}
