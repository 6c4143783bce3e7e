//! Resources that a program may use: opened once per process, and passed to each instance.

use std::fs::File;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;

use wasmtime::component::{Linker, ResourceTable};
use wasmtime_wasi::cli::OutputFile;
use wasmtime_wasi::sockets::WasiSocketsCtxView;
use wasmtime_wasi::{FsPerms, WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use super::egress::{OutgoingHttp, OutgoingHttpHooks};
use super::memory::{MemoryBudget, MemoryMeter};
use super::sockets::{NameLookup, NameLookupView, NetworkPolicy};
use crate::plan::{Preopen, RunPlan};

/// An open [`Preopen`](crate::plan::Preopen).
#[derive(Debug)]
pub(super) struct OpenDir {
    pub(super) fd: OwnedFd,
    /// Path in the program.
    pub(super) guest: String,
    pub(super) read_only: bool,
}

/// Resources of the process, from which the resources of its instances are derived.
pub(super) struct Grants {
    args: Vec<String>,
    env: Vec<(String, String)>,
    pub(super) dirs: Vec<OpenDir>,
    stdout: OutputFile,
    stderr: OutputFile,
    network: Arc<NetworkPolicy>,
    http: Arc<OutgoingHttp>,
    pub(super) memory: Arc<MemoryBudget>,
}

impl Grants {
    /// Opens the directories of `plan`.
    pub(super) fn open(plan: &RunPlan) -> Result<Self, String> {
        let mut dirs = Vec::with_capacity(plan.dirs.len());
        for Preopen { path, guest, read_only } in &plan.dirs {
            let fd = path.open_directory().map_err(|error| format!("cannot open directory {path}: {error}"))?;
            dirs.push(OpenDir { fd, guest: guest.clone(), read_only: *read_only });
        }
        let output = |fd: BorrowedFd<'_>| {
            let copy =
                fd.try_clone_to_owned().map_err(|error| format!("cannot duplicate the task's output: {error}"))?;
            Ok::<_, String>(OutputFile::new(File::from(copy)))
        };
        let network = Arc::new(NetworkPolicy::new(plan.allowed_hosts.clone(), plan.ports.clone()));
        Ok(Self {
            args: plan.args.clone(),
            env: plan.env.clone(),
            dirs,
            stdout: output(std::io::stdout().as_fd())?,
            stderr: output(std::io::stderr().as_fd())?,
            http: OutgoingHttp::new(Arc::clone(&network)),
            network,
            memory: MemoryBudget::new(plan.memory),
        })
    }

    /// The WASI context of a new instance.
    ///
    /// `may_block` lets it block its thread in system calls, which is faster but delays other instances and its own
    /// timeout.
    pub(super) fn context(&self, may_block: bool) -> wasmtime::Result<WasiCtxBuilder> {
        let mut builder = WasiCtx::builder();
        builder.allow_blocking_current_thread(may_block).args(&self.args).envs(&self.env);
        builder.stdout(self.stdout.clone()).stderr(self.stderr.clone());
        for dir in &self.dirs {
            let perms = if dir.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
            builder.preopened_dir(format!("/proc/self/fd/{}", dir.fd.as_raw_fd()), &dir.guest, perms)?;
        }
        builder.allow_tcp(true).allow_udp(true).allow_ip_name_lookup(self.network.allows_any());
        let network = Arc::clone(&self.network);
        builder.socket_addr_check(move |address, operation| {
            let network = Arc::clone(&network);
            Box::pin(async move { network.allows_socket(address, operation).await })
        });
        Ok(builder)
    }

    /// Store data for a new instance of a component; `may_block` as in [`context`](Self::context).
    pub(super) fn state(&self, may_block: bool) -> wasmtime::Result<ComponentState> {
        Ok(ComponentState {
            wasi: self.context(may_block)?.build(),
            table: ResourceTable::new(),
            http: WasiHttpCtx::new(),
            hooks: OutgoingHttpHooks(Arc::clone(&self.http)),
            network: Arc::clone(&self.network),
            memory: MemoryMeter::new(&self.memory),
        })
    }
}

/// Store data of a component's instance.
pub(super) struct ComponentState {
    wasi: WasiCtx,
    table: ResourceTable,
    http: WasiHttpCtx,
    hooks: OutgoingHttpHooks,
    network: Arc<NetworkPolicy>,
    pub(super) memory: MemoryMeter,
}

impl WasiView for ComponentState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for ComponentState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.hooks }
    }
}

impl ComponentState {
    fn lookup(&mut self) -> NameLookupView<'_> {
        // Borrows the fields separately.
        let Self { wasi, table, network, .. } = self;
        NameLookupView { inner: WasiSocketsCtxView { ctx: wasi.sockets(), table }, policy: network }
    }
}

/// Adds the interfaces that components may import: WASI preview 2 and `wasi:http`.
pub(super) fn add_to_linker(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    wasmtime_wasi::p2::add_to_linker_async(linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(linker)?;
    // Replaces the lookup of host names by one that checks the policy.
    linker.allow_shadowing(true);
    wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::add_to_linker::<ComponentState, NameLookup>(
        linker,
        ComponentState::lookup,
    )?;
    linker.allow_shadowing(false);
    Ok(())
}
