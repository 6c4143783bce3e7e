//! The parts that a binary may be built without.
//!
//! Only these constants name their code, so the linker drops what the binary's edition leaves out. A closure in
//! a constant is compiled in the crate that uses the constant, for size. So they name functions.

use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;

use orch_driver::Driver;
use orch_driver_wasm::{WasmDriver, WasmPaths};
use orch_http::{ControlPlane, Routers};
use orch_server::Server;
use orch_server::control_plane::JobSummaries;
use orch_server::server::StartError;
use orch_telemetry::Readings;

type ServerStart = Pin<Box<dyn Future<Output = Result<Server, StartError>> + Send>>;

/// Adds the gauges of a server.
pub(crate) type ServerMetrics = Arc<dyn Fn(JobSummaries, &mut Readings) + Send + Sync>;

/// The optional parts that a binary has.
#[derive(Debug, Clone, Copy)]
pub struct Edition {
    pub server: Option<ServerPart>,
    pub wasm: Option<WasmPart>,
}

/// The server, with its routes of the API.
#[derive(Debug, Clone, Copy)]
pub struct ServerPart {
    pub(crate) start: fn(orch_server::Config) -> ServerStart,
    pub(crate) control: fn(&Server) -> Arc<dyn ControlPlane>,
    pub(crate) routers: fn(orch_http::Agent) -> Routers,
    pub(crate) metrics: fn(&Server) -> ServerMetrics,
}

impl ServerPart {
    pub const LINKED: Self =
        Self { start: Server::start, control: Server::handle, routers: orch_http::routers, metrics: server_metrics };
}

fn server_metrics(server: &Server) -> ServerMetrics {
    let plane = server.control_plane();
    Arc::new(move |summaries, readings| plane.read_metrics(summaries, readings))
}

/// The driver `wasm`, with its compiler.
#[derive(Debug, Clone, Copy)]
pub struct WasmPart {
    pub(crate) driver: fn(orch_driver_wasm::Config, orch_supervisor::Handle, WasmPaths) -> Arc<dyn Driver>,
    pub(crate) task_main: fn() -> ExitCode,
    /// Compiles a module ahead, with fuel or without.
    pub precompile: fn(&mut dyn std::io::Read, bool) -> Result<Vec<u8>, String>,
}

impl WasmPart {
    pub const LINKED: Self =
        Self { driver: wasm_driver, task_main: orch_driver_wasm::child_main, precompile: orch_driver_wasm::precompile };
}

fn wasm_driver(
    config: orch_driver_wasm::Config,
    supervisor: orch_supervisor::Handle,
    paths: WasmPaths,
) -> Arc<dyn Driver> {
    Arc::new(WasmDriver::new(config, supervisor, paths))
}
