//! Parser of job files: turns text into a [`Job`](orch_model::Job), or into diagnostics with file, line and column.
//!
//! It reads HCL, its JSON syntax, and the JSON of the API. This crate alone maps the blocks and attributes of the job
//! specification to fields of the model. It works offline, and leaves most defaults to admission.
//! [`write()`] goes the other way, by the same tables in `blocks`.
//!
//! ```
//! use orch_jobspec::{ParseOptions, Source, check, parse};
//! use orch_model::admission::AdmissionContext;
//!
//! let text = r#"
//! job "web" {
//!   group "app" {
//!     task "server" {
//!       driver = "raw_exec"
//!       config { command = "/bin/server" }
//!     }
//!   }
//! }
//! "#;
//! let parsed = parse(Source::new("web.hcl", text), &ParseOptions::default())?;
//! assert_eq!(parsed.job.task_groups[0].tasks[0].driver, "raw_exec");
//!
//! let wrong = text.replace("raw_exec", "rawexec");
//! let checked = check(Source::new("web.hcl", wrong), &ParseOptions::default(), &AdmissionContext::new(&["raw_exec"]));
//! let message = checked.diagnostics.to_string();
//! assert!(message.starts_with("web.hcl:5:16: error: group \"app\" > task \"server\" > driver: there is no driver"), "{message}");
//! # Ok::<(), orch_jobspec::Diagnostics>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod parse;
mod write;

mod admission;
mod api_json;
mod keys;
mod places;

mod blocks;

pub use admission::{Checked, admission_diagnostics, check};
pub use api_json::parse_api_json;
pub use keys::{KeyKind, SupportedKey};
pub use orch_hcl::{Diagnostic, Diagnostics, FileAccess, Severity, Source, Span};
pub use parse::{ParseOptions, Parsed, Partial, Variables, parse, parse_lenient, supported_keys};
pub use places::Places;
pub use write::{NotWritable, write};
