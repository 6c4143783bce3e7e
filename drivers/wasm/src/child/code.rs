//! Maps compiled code into an engine.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

use wasmtime::component::Component;
use wasmtime::{Enabled, Engine, Module, PoolingAllocationConfig, Precompiled};

use crate::limits;
use crate::plan::CodePlan;

/// Size of a page of Wasm memory.
const PAGE_BYTES: u64 = 64 << 10;
/// Maximum size of a table in a pool of instances.
const TABLE_ELEMENTS: usize = 100_000;
/// Memory that stays resident for the next instance if the kernel cannot tell which pages are dirty. All of it is reset.
const BLINDLY_RESET_BYTES: usize = 64 << 10;
/// Instances for health checks, beyond `max_concurrency`.
pub(super) const CHECK_SLOTS: u32 = 2;

pub(super) enum CompiledCode {
    Module(Module),
    Component(Component),
}

impl CompiledCode {
    /// Bytes of memory with which an instance starts.
    pub(super) fn initial_memory(&self) -> u64 {
        let needed = match self {
            Self::Module(module) => Some(module.resources_required()),
            Self::Component(component) => component.resources_required(),
        };
        needed.and_then(|needed| needed.max_initial_memory_size).unwrap_or(0).saturating_mul(PAGE_BYTES)
    }
}

/// An open entry of the agent's cache. It stays usable when the cache removes it.
#[derive(Debug)]
pub(super) struct CodeFile {
    file: File,
    pub(super) plan: CodePlan,
}

impl AsFd for CodeFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl CodeFile {
    pub(super) fn open(plan: &CodePlan) -> wasmtime::Result<Self> {
        Ok(Self { file: File::open(&plan.path)?, plan: plan.clone() })
    }

    /// Maps the code into a new engine.
    pub(super) fn load(&self) -> wasmtime::Result<CompiledCode> {
        let engine = engine(&self.plan)?;
        let path = self.path();
        // SAFETY: the file is an entry of the agent's cache, compiled from a valid module or machine code that the node's
        // configuration allows. The agent has verified its hash. Only the agent's user can write to the directory, and
        // files in it are replaced but never modified, so the mapping cannot change. wasmtime rejects code of other engine
        // versions or CPUs by its header.
        unsafe {
            match Engine::detect_precompiled_file(&path)? {
                Some(Precompiled::Component) => Component::deserialize_file(&engine, path).map(CompiledCode::Component),
                Some(Precompiled::Module) | None => Module::deserialize_file(&engine, path).map(CompiledCode::Module),
            }
        }
    }

    /// Whether [`Self::load`] still works. The user that a task names may not read the file.
    pub(super) fn is_readable(&self) -> bool {
        File::open(self.path()).is_ok()
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.file.as_raw_fd())
    }
}

/// Creates the engine. A server's engine allocates instances from a pool.
fn engine(plan: &CodePlan) -> wasmtime::Result<Engine> {
    let Some(requests) = plan.requests else { return Engine::new(&plan.codegen.config()) };
    let instances = requests.max_concurrency + CHECK_SLOTS;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(instances)
        .total_core_instances(instances * 1024)
        .total_memories(instances * 4)
        .total_tables(instances * 16)
        .total_stacks(instances * 2)
        .total_gc_heaps(instances)
        .table_elements(TABLE_ELEMENTS)
        .table_keep_resident(BLINDLY_RESET_BYTES)
        .linear_memory_keep_resident(BLINDLY_RESET_BYTES);
    if PoolingAllocationConfig::is_pagemap_scan_available() {
        // Copying back the pages that a request has written costs far less than the page faults of the next request.
        pool.pagemap_scan(Enabled::Yes).linear_memory_keep_resident(resident_per_instance(plan, instances));
    }
    let mut pooled = plan.codegen.config();
    pooled.allocation_strategy(pool);
    // The pool reserves 4 GiB of address space per memory. Some arm64 kernels have too little; requests are slower
    // without a pool.
    Engine::new(&pooled).or_else(|_| Engine::new(&plan.codegen.config()))
}

/// Each slot that was ever in use keeps its pages, so the allowance is divided by the instances that can run at once.
fn resident_per_instance(plan: &CodePlan, instances: u32) -> usize {
    let fitting = plan.memory.and_then(|memory| memory.checked_div(plan.initial_memory)).unwrap_or(u64::MAX);
    let slots = fitting.saturating_add(CHECK_SLOTS.into()).min(instances.into());
    usize::try_from(limits::resident_bytes(plan.memory) / slots).unwrap_or(BLINDLY_RESET_BYTES)
}

#[cfg(test)]
mod tests {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};

    use super::*;
    use crate::codegen::Codegen;
    use crate::config::RequestLimits;

    #[test]
    fn a_server_runs_without_a_pool_if_the_address_space_is_too_small() {
        let plan = CodePlan {
            path: "unused".into(),
            codegen: Codegen { epochs: true, fuel: false },
            initial_memory: 0,
            memory: None,
            requests: Some(RequestLimits { max_concurrency: 64, per_instance: 1, memory: None }),
        };
        let (soft, hard) = getrlimit(Resource::RLIMIT_AS).unwrap();
        // The address space of arm64 kernels with 39-bit addresses.
        setrlimit(Resource::RLIMIT_AS, 512 << 30, hard).unwrap();
        let engine = engine(&plan);
        setrlimit(Resource::RLIMIT_AS, soft, hard).unwrap();
        let module = Module::new(&engine.unwrap(), "(module (memory 1))").unwrap();
        wasmtime::Instance::new(&mut wasmtime::Store::new(module.engine(), ()), &module, &[]).unwrap();
    }
}
