//! Parser, evaluator and decoder for all HCL documents of orch: jobs, agent configuration, policies, variable files.
//!
//! It reads HCL 2, its JSON form and HCL 1. Callers decode a body by asking for typed attributes and blocks; errors are
//! collected as diagnostics with file, line, column and the source line. The meaning of documents is up to the callers.
//! [`write()`] makes documents from values, and [`format()`] lays out documents that people wrote.
//!
//! ```
//! use orch_hcl::{Diagnostics, FileAccess, Labels, Scope, Source, UnknownRoots, Value, parse};
//!
//! let text = r#"
//! group "web" {
//!   count   = var.n + 1
//!   timeout = "1m30s"
//!   host    = "${attr.unique.hostname}"
//!   meta { owner = "team" }
//! }
//! "#;
//! let document = parse(Source::new("web.hcl", text))?;
//! let vars = Value::Map([("n".to_owned(), Value::from(2))].into());
//! let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled).with("var", vars);
//!
//! let diagnostics = Diagnostics::new();
//! let mut top = document.reader(&scope, &diagnostics).with_dynamic_blocks();
//! for group in top.blocks_with("group", Labels::Exactly(&["name"])) {
//!     let mut body = group.reader();
//!     assert_eq!(group.label(0), "web");
//!     assert_eq!(body.opt_i64("count"), Some(3));
//!     assert_eq!(body.opt_duration_ns("timeout"), Some(90_000_000_000));
//!     assert_eq!(body.opt_string("host").as_deref(), Some("${attr.unique.hostname}"));
//!     assert_eq!(body.opt_string_map_or_block("meta").unwrap_or_default()["owner"], "team");
//!     body.finish(); // anything else in the group is an error
//! }
//! top.finish();
//! assert!(!diagnostics.has_errors(), "{diagnostics}");
//! # Ok::<(), Diagnostics>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod source;

mod diagnostics;

mod charset;

mod number;
pub mod size;
mod value;

mod confinement;
mod scope;
mod types;

mod eval;
mod functions;
mod suggest;

mod tree;

mod hcl1;
mod json;

mod repeated_keys;
mod scan;
mod syntax_errors;

mod expr;
mod references;

mod decode;

mod syntax;
mod variables;

mod format;
mod write;

pub use confinement::Confinement;
pub use decode::{Attribute, Block, BodyReader, Labels};
pub use diagnostics::{Diagnostic, Diagnostics, Severity};
pub use expr::Expr;
pub use format::format;
pub use functions::names as function_names;
pub use number::Number;
pub use orch_go_syntax::duration;
pub use scope::{FileAccess, Scope, UnknownRoots};
pub use source::{Position, Source, Span};
pub use suggest::did_you_mean;
pub use syntax::{Document, ParsedExpression, parse, parse_expression, parse_hcl1};
pub use tree::Label;
pub use types::{Field, Type};
pub use value::Value;
pub use variables::{VariableInputs, resolve_variables};
pub use write::{BodyWriter, write};
