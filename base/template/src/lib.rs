//! The language of Go's `text/template`, with the functions of Go, Sprig and consul-template that only compute.
//!
//! Each kind of template brings its own [`FunctionTable`](functions::FunctionTable) to [`parse()`]. A function that
//! needs data of the caller is marked as [external](functions::Callee::External) there, and [`execute()`] hands its
//! calls back. So the crate reads no file, environment or network, and knows nothing of jobs and agents.
//!
//! ```text
//! text + function table ── parse ──▶ ParsedTemplate + dot + external calls ── execute ──▶ bytes
//! ```
//!
//! Templates are parsed by the `gotmpl` crate but executed here: errors must name the line of the template, and no
//! template may run forever or exhaust memory or the stack (see [`Limits`]).
//!
//! Begin with `document`, the smallest user of `parse` and `execute`. [`functions`] has one file for each group of
//! functions.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod context;
mod display;
mod document;
mod error;
mod execute;
pub mod functions;
mod inner_declaration;
mod parse;
mod stack;
#[cfg(test)]
mod tests;
mod time_layout;
mod value;

pub use context::{Limits, RenderContext};
pub use display::to_text;
pub use document::{check_document_template, format_document};
pub use error::{Error, LineError};
pub use execute::{ExternalCall, Options, execute};
pub use parse::{ParsedTemplate, SharedDefinitions, parse};
pub use value::{Entries, EvalError, Item, List, Map, ObjectFields, Record, Value};
