//! Resources that a program may use: opened once per process, and passed to each instance.

use std::fs::File;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;

use orch_host::memory::take_thread_growth;
use wasmtime::component::ResourceTable;
use wasmtime::{Engine, Store};
use wasmtime_wasi::cli::OutputFile;
use wasmtime_wasi::filesystem::WasiFilesystemCtx;
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::sockets::WasiSocketsCtxView;
use wasmtime_wasi::{FsPerms, WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use super::agent_socket::AgentSocket;
use super::egress::{OutgoingHttp, OutgoingHttpHooks};
use super::keyvalue::{KeyStore, KeyView};
use super::memory::{MemoryBudget, MemoryMeter, OutOfMemory};
use super::settings::Settings;
use super::sockets::{NameLookupView, NetworkPolicy};
use crate::plan::{Preopen, RunPlan};

/// Files, sockets, streams and other resources that one instance of a server may have open.
pub(super) const MAX_HANDLES: usize = 10_000;
/// Bytes that one call of such an instance may copy to the host, or draw at random.
const MAX_CALL_BYTES: u32 = 16 << 20;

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
    /// The same directories, as instances of a component share them.
    filesystem: WasiFilesystemCtx,
    is_server: bool,
    /// Whether an instance may block its thread in system calls. That is faster, but delays others and its own timeout.
    may_block: bool,
    fuel: Option<u64>,
    settings: Arc<Settings>,
    keys: Arc<KeyStore>,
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
        let may_block = plan.timeout.is_none();
        let mut builder = WasiCtx::builder();
        builder.allow_blocking_current_thread(may_block);
        preopen(&mut builder, &dirs).map_err(|error| format!("cannot open the task's directories: {error:#}"))?;
        let agent = AgentSocket::new(&plan.secrets)?;
        Ok(Self {
            args: plan.args.clone(),
            env: plan.env.clone(),
            dirs,
            filesystem: builder.build().filesystem().clone(),
            is_server: plan.code.requests.is_some(),
            may_block,
            fuel: plan.fuel,
            settings: Arc::new(Settings::new(&plan.env, agent.clone())),
            keys: Arc::new(KeyStore::new(agent)),
            stdout: output(std::io::stdout().as_fd())?,
            stderr: output(std::io::stderr().as_fd())?,
            http: OutgoingHttp::new(Arc::clone(&network), &plan.authorities)?,
            network,
            memory: MemoryBudget::new(&plan.code),
        })
    }

    /// The WASI context of a new instance, without directories.
    fn context(&self) -> WasiCtxBuilder {
        let mut builder = WasiCtx::builder();
        builder.allow_blocking_current_thread(self.may_block).args(&self.args).envs(&self.env).initial_cwd("/local");
        builder.stdout(self.stdout.clone()).stderr(self.stderr.clone());
        if self.is_server {
            builder.max_random_size(MAX_CALL_BYTES.into());
        }
        builder.allow_tcp(true).allow_udp(true).allow_ip_name_lookup(self.network.allows_any());
        let network = Arc::clone(&self.network);
        builder.socket_addr_check(move |address, operation| {
            let network = Arc::clone(&network);
            Box::pin(async move { network.allows_socket(address, operation).await })
        });
        builder
    }

    /// The store for an instance of a module.
    pub(super) fn module_store(&self, engine: &Engine, memory: MemoryMeter) -> wasmtime::Result<Store<ModuleState>> {
        let mut builder = self.context();
        preopen(&mut builder, &self.dirs)?;
        let mut store = Store::new(engine, ModuleState { wasi: builder.build_p1(), memory });
        store.limiter_async(|state| &mut state.memory);
        Ok(store)
    }

    /// The store for a new instance of a component.
    pub(super) fn component_store(&self, engine: &Engine, memory: MemoryMeter) -> Store<ComponentState> {
        let mut wasi = self.context().build();
        wasi.filesystem().clone_from(&self.filesystem);
        let state = ComponentState {
            wasi,
            table: ResourceTable::new(),
            http: WasiHttpCtx::new(),
            hooks: OutgoingHttpHooks::new(Arc::clone(&self.http), memory.0.clone()),
            network: Arc::clone(&self.network),
            settings: Arc::clone(&self.settings),
            keys: Arc::clone(&self.keys),
            memory,
            out_of_memory: None,
        };
        let mut store = Store::new(engine, state);
        store.limiter_async(|state| &mut state.memory);
        if self.is_server {
            store.data_mut().table.set_max_capacity(MAX_HANDLES);
            store.set_hostcall_fuel(MAX_CALL_BYTES as usize);
        }
        store
    }

    /// Gives a program or a request its fuel, if the task limits that.
    pub(super) fn refuel<T>(&self, store: &mut Store<T>) -> wasmtime::Result<()> {
        self.fuel.map_or(Ok(()), |fuel| store.set_fuel(fuel))
    }
}

fn preopen(builder: &mut WasiCtxBuilder, dirs: &[OpenDir]) -> wasmtime::Result<()> {
    for dir in dirs {
        let perms = if dir.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
        builder.preopened_dir(format!("/proc/self/fd/{}", dir.fd.as_raw_fd()), &dir.guest, perms)?;
    }
    Ok(())
}

/// Store data of a module's instance.
pub(super) struct ModuleState {
    pub(super) wasi: WasiP1Ctx,
    memory: MemoryMeter,
}

/// Store data of a component's instance.
pub(super) struct ComponentState {
    wasi: WasiCtx,
    table: ResourceTable,
    http: WasiHttpCtx,
    pub(super) hooks: OutgoingHttpHooks,
    pub(super) network: Arc<NetworkPolicy>,
    pub(super) settings: Arc<Settings>,
    keys: Arc<KeyStore>,
    memory: MemoryMeter,
    /// Why the instance gets no further handles.
    pub(super) out_of_memory: Option<OutOfMemory>,
}

impl WasiView for ComponentState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.charge_handles();
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for ComponentState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.charge_handles();
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.hooks }
    }
}

impl KeyView for ComponentState {
    fn keys(&mut self) -> (&Arc<KeyStore>, &mut ResourceTable) {
        (&self.keys, &mut self.table)
    }
}

impl ComponentState {
    /// Runs at each call of WASI, because a guest can fill the heap without ever yielding.
    fn charge_handles(&mut self) {
        if let Err(error) = self.memory.0.charge_heap(take_thread_growth()) {
            // This call cannot fail, so the next one that needs a handle does.
            self.table.set_max_capacity(0);
            self.out_of_memory = Some(error);
        }
    }

    /// Breaks off each body that the guest has neither finished nor dropped, of a response or of an outgoing request.
    /// Returns whether there was one.
    ///
    /// wasmtime takes a body that is dropped with its store for complete.
    pub(super) fn abort_bodies(&mut self) -> bool {
        let mut has_aborted = false;
        for body in self.table.iter_mut().filter_map(|entry| entry.downcast_mut::<HostOutgoingBody>()) {
            let (unconnected, _) = HostOutgoingBody::new(StreamContext::Response, None, 1, 1);
            std::mem::replace(body, unconnected).abort();
            has_aborted = true;
        }
        has_aborted
    }

    pub(super) fn lookup(&mut self) -> NameLookupView<'_> {
        // Borrows the fields separately.
        let Self { wasi, table, network, .. } = self;
        NameLookupView { inner: WasiSocketsCtxView { ctx: wasi.sockets(), table }, policy: network }
    }
}

impl Drop for ComponentState {
    fn drop(&mut self) {
        self.abort_bodies();
    }
}
