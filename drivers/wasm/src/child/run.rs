//! Runs a task: maps its module, opens its files and ports, drops privileges, links the module and runs it.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use wasmtime::component::Component;
use wasmtime::{Engine, Module, PoolingAllocationConfig};

use super::confine::confine;
use super::grants::Grants;
use super::link::{LinkInputs, LinkedProgram};
use super::memory::PAGE_BYTES;
use super::status::{FaultReporter, failed, send};
use super::{program, server};
use crate::codegen::Codegen;
use crate::plan::{HttpPlan, ModuleKind, RunPlan};
use crate::run_dir::{ChildStatus, RunDir};

/// Maximum size of a table in a pool of instances.
const TABLE_ELEMENTS: usize = 100_000;
/// Memory of an instance that stays resident in the pool for the next instance.
const RESIDENT_BYTES: usize = 64 << 10;

/// A mapped module.
enum CompiledCode {
    Module(Module),
    Component(Component),
}

/// Runs the task with the run directory `dir`.
pub(super) fn run(dir: &Path) -> ExitCode {
    let dir = RunDir::at(dir.to_owned());
    // Opened before privileges are dropped, which makes the directory inaccessible.
    let files = dir.status_sender().and_then(|status| Ok((status, dir.create_exit_reason()?)));
    let (mut status, mut reason_file) = match files {
        Ok(files) => files,
        Err(error) => {
            super::write(std::io::stderr(), &format!("cannot open the files in the run directory: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let plan = dir.take_plan().map_err(|error| failed(format!("cannot read the plan: {error}")));
    let faults = status.try_clone().map_err(|error| failed(format!("cannot duplicate the status pipe: {error}")));
    let faults = faults.map(FaultReporter::new);
    match plan.and_then(|plan| prepare(plan, faults?)) {
        Ok((program, warnings)) => {
            send(&mut status, &ChildStatus::Ready { warnings });
            drop(status);
            let outcome = program();
            if let Some(reason) = &outcome.reason {
                super::write(std::io::stderr(), &reason.message);
                // If this fails, the agent still has the exit code.
                let json = serde_json::to_vec(reason).map_err(Into::into);
                let _written = json.and_then(|json| reason_file.write_all(&json));
            }
            ExitCode::from(outcome.code)
        }
        Err(failure) => {
            send(&mut status, &failure);
            ExitCode::FAILURE
        }
    }
}

/// Opens everything that needs the agent's privileges, drops these, and links the module. Returns warnings besides the
/// program.
fn prepare(plan: RunPlan, faults: FaultReporter) -> Result<(LinkedProgram, Vec<String>), ChildStatus> {
    let engine = engine(plan.codegen, plan.http.as_ref());
    let engine = engine.map_err(|error| failed(format!("cannot create the Wasm engine: {error:#}")))?;
    let code = map(&engine, &plan)?;
    let listen = plan.http.as_ref().map(|http| http.listen.as_slice()).unwrap_or_default();
    let listeners = listen.iter().map(bind).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let grants = Grants::open(&plan).map_err(failed)?;
    let warnings = confine(&plan, &grants.dirs).map_err(failed)?;
    check_memory(&code, plan.memory)?;
    let http = plan.http.clone();
    let inputs = LinkInputs { plan, engine, grants: Arc::new(grants), listeners, faults };
    let program = match (code, http) {
        (CompiledCode::Module(module), None) => program::link_module(inputs, &module)?,
        (CompiledCode::Component(component), None) => program::link_component(inputs, &component)?,
        (CompiledCode::Component(component), Some(http)) => server::link(inputs, &component, http.max_concurrency)?,
        (CompiledCode::Module(_), Some(_)) => {
            let message = "port is set, but the module is not a component that exports wasi:http/incoming-handler";
            return Err(failed(message.to_owned()));
        }
    };
    Ok((program, warnings))
}

/// Creates the engine. A server's engine allocates instances from a pool.
fn engine(codegen: Codegen, http: Option<&HttpPlan>) -> wasmtime::Result<Engine> {
    let Some(HttpPlan { listen: _, max_concurrency }) = http else { return Engine::new(&codegen.config()) };
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(*max_concurrency)
        .total_core_instances(max_concurrency.saturating_mul(16))
        .total_memories(max_concurrency.saturating_mul(4))
        .total_tables(max_concurrency.saturating_mul(16))
        .total_stacks(max_concurrency.saturating_mul(2))
        .total_gc_heaps(*max_concurrency)
        .table_elements(TABLE_ELEMENTS)
        .linear_memory_keep_resident(RESIDENT_BYTES)
        .table_keep_resident(RESIDENT_BYTES);
    let mut pooled = codegen.config();
    pooled.allocation_strategy(pool);
    // The pool reserves 4 GiB of address space per memory. Some arm64 kernels have too little; requests are slower
    // without a pool.
    Engine::new(&pooled).or_else(|_| Engine::new(&codegen.config()))
}

fn map(engine: &Engine, plan: &RunPlan) -> Result<CompiledCode, ChildStatus> {
    // SAFETY: the file is an entry of the agent's cache, written by `compile` from a valid module or from machine code
    // that the node's configuration allows. The agent has verified its hash. Only the agent's user can write to the
    // directory, and files in it are replaced but never modified, so the mapping cannot change. wasmtime rejects code
    // of other engine versions or CPUs by its header.
    let code = unsafe {
        match plan.kind {
            ModuleKind::Module => Module::deserialize_file(engine, &plan.artifact).map(CompiledCode::Module),
            ModuleKind::Component => Component::deserialize_file(engine, &plan.artifact).map(CompiledCode::Component),
        }
    };
    code.map_err(|error| ChildStatus::BadArtifact { message: format!("cannot map the compiled module: {error:#}") })
}

fn bind(address: &SocketAddr) -> Result<TcpListener, String> {
    let listener = TcpListener::bind(address).map_err(|error| format!("cannot listen on {address}: {error}"))?;
    listener.set_nonblocking(true).map_err(|error| format!("cannot listen on {address}: {error}"))?;
    Ok(listener)
}

/// Fails if the initial memory of the module exceeds the limit, for a clearer error than its first allocation would
/// give.
fn check_memory(code: &CompiledCode, limit: Option<u64>) -> Result<(), ChildStatus> {
    let needed = match code {
        CompiledCode::Module(module) => Some(module.resources_required()),
        CompiledCode::Component(component) => component.resources_required(),
    };
    let pages = needed.and_then(|needed| needed.max_initial_memory_size).unwrap_or(0);
    let bytes = pages.saturating_mul(PAGE_BYTES);
    match limit {
        Some(limit) if bytes > limit => {
            let bytes = bytes.div_ceil(1 << 20);
            let limit = limit >> 20;
            Err(failed(format!("the module needs {bytes} MiB of memory to start, but its resources allow {limit} MiB")))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};

    use super::*;

    #[test]
    fn a_server_runs_without_a_pool_if_the_address_space_is_too_small() {
        let http = HttpPlan { listen: Vec::new(), max_concurrency: 64 };
        let (soft, hard) = getrlimit(Resource::RLIMIT_AS).unwrap();
        // The address space of arm64 kernels with 39-bit addresses.
        setrlimit(Resource::RLIMIT_AS, 512 << 30, hard).unwrap();
        let engine = engine(Codegen { epochs: true, fuel: false }, Some(&http));
        setrlimit(Resource::RLIMIT_AS, soft, hard).unwrap();
        let module = Module::new(&engine.unwrap(), "(module (memory 1))").unwrap();
        wasmtime::Instance::new(&mut wasmtime::Store::new(module.engine(), ()), &module, &[]).unwrap();
    }
}
