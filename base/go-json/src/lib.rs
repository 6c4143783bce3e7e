//! JSON as Go reads and writes it, which is what clients of Nomad's API expect.
//!
//! [`GoJson`] derives `Default`, `Serialize`, `Deserialize` and `JsonSchema` for a struct. Names are PascalCase, and read
//! in any letter case. An empty list or map is written as `null`, unless its field or struct has the option `never_null`.
//! A field that is missing or `null` takes its default.
//!
//! ```
//! use orch_go_json::{GoJson, Layout};
//!
//! #[derive(Debug, PartialEq, GoJson)]
//! struct Group {
//!     #[json(rename = "ID")]
//!     id: String,
//!     #[json(default = 1)]
//!     count: i64,
//!     task_names: Vec<String>,
//!     // On the struct, this option applies to all fields without `keep_empty`.
//!     #[json(omit_empty)]
//!     note: String,
//! }
//!
//! let group: Group = serde_json::from_str(r#"{"ID": "web", "Count": null}"#)?;
//! assert_eq!(orch_go_json::to_vec(&group, Layout::Compact)?, br#"{"ID":"web","Count":1,"TaskNames":null}"#);
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! The derives of serde and schemars can do the same, with a type and several functions for each field. `GoJson` emits
//! tables and a call for each field, so code is compiled once for each type of field instead.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

#[cfg(test)]
extern crate self as orch_go_json;

#[doc(hidden)]
pub mod derived;
mod field;
mod layout;

pub use field::Field;
pub use layout::{Layout, to_vec};
pub use orch_go_json_derive::GoJson;

#[cfg(test)]
mod tests;
