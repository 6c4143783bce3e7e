//! The `wasm` driver: runs WebAssembly modules and components with wasmtime, each task in a supervised process of its
//! own.
//!
//! `docs/wasm.md` describes what guests see, and `docs/drivers.md` the options.
//!
//! # Processes
//!
//! Tasks run in processes of the agent's own program, started with a hidden subcommand ([`CHILD`], [`child_main`]).
//! Another such process compiles modules for a cache that all tasks share ([`Config::cache_dir`]); tasks only map the
//! compiled code. The supervisor starts the processes of tasks, writes their log files and waits for their exit.
//!
//! Suggested reading order: `config`, `codegen`, `hosts`, `files`, `plan`, `limits`, `run_dir`, `compiler`, `cache` and
//! `driver`, which run in the agent; then `child`.

#![allow(unsafe_code, reason = "maps compiled modules from the agent's own cache")]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod cache;
mod child;
mod codegen;
mod compiler;
mod config;
mod driver;
mod files;
mod hosts;
mod limits;
mod plan;
mod run_dir;
mod subcommands;

pub use child::{child_main, precompile};
pub use config::{Config, OPTIONS};
pub use driver::{WasmDriver, WasmPaths};
pub use subcommands::CHILD;
