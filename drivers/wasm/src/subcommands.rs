//! Hidden subcommands of the agent's program that compile and run modules.
//!
//! - `orch __wasm run <run directory>`
//! - `orch __wasm compile <Codegen>`
//! - `orch __wasm check <CodePlan>`
//! - `orch __wasm identify <Codegen>`

/// First argument of the agent's program in a process that compiles or runs a module.
pub const CHILD: &str = "__wasm";
/// Runs a task.
pub(crate) const RUN: &str = "run";
/// Compiles the module on standard input. Writes the bytes of its initial memory as a little-endian `u64`, then its code.
pub(crate) const COMPILE: &str = "compile";
/// Links compiled code without running it.
pub(crate) const CHECK: &str = "check";
/// Prints the hash that identifies the engine.
pub(crate) const IDENTIFY: &str = "identify";

/// Exit code of a subcommand that has found a fault in the module. Its standard error says which.
pub(crate) const REFUSED: u8 = 2;

/// Maximum size of a module in bytes.
pub(crate) const MAX_MODULE_BYTES: u64 = 512 << 20;
