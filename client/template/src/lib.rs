//! Renders the templates of tasks, in the language of Go's `text/template` with the functions of consul-template.
//!
//! [`render`] renders a [`Template`] once. A [`Manager`] keeps the rendered files of a task current while it runs, and
//! reports each change as an [`Update`].
//!
//! ```no_run
//! # use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
//! # use orch_template::{Config, Local, Manager, Sandbox, Source, Template, Update};
//! # async fn example(task_dir: PathBuf, alloc_dir: PathBuf, env: BTreeMap<String, String>) {
//! let sandbox = Sandbox::new(task_dir, alloc_dir);
//! let template = Template::new(Source::Inline("{{ env \"NOMAD_ALLOC_ID\" }}".into()), "local/id.txt");
//! let (manager, mut updates) = Manager::new(vec![template], Arc::new(Local { env }), Config::new(sandbox));
//! let shutdown = tokio_util::sync::CancellationToken::new();
//! let running = manager.run(shutdown); // a future to spawn
//! # drop(running);
//! while let Some(update) = updates.recv().await {
//!     match update {
//!         Update::Missing(_text, _awaited) => { /* show it as a task event and go on waiting */ }
//!         Update::Ready(_change) => { /* all files are written: start the task with `change.env` */ }
//!         Update::Changed(_change) => { /* apply the change modes of `change.templates` */ }
//!         Update::Postponed(_text) => { /* show it as a task event; the task goes on with its old file */ }
//!         Update::Failed(_error) => { /* fail the task */ }
//!     }
//! }
//! # }
//! ```
//!
//! Begin with `render` and `manager`. [`orch_go_template`] implements the language and the functions that only
//! compute; `functions` adds those that read the environment, files, services, variables, keys and Vault.
//!
//! The crate knows nothing of jobs, allocations or agents. Values come from a [`DataSource`], files from a
//! [`Sandbox`], and the caller applies the change modes.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod context;
mod data;
mod env_file;
mod functions;
mod manager;
mod markers;
mod missing;
mod render;
mod sandbox;
mod template;

pub use data::{
    DataSource, Dependency, Local, Lookup, ServiceScope, Variable, VariablePath, VariableRevision, VaultRequest,
};
pub use manager::{Change, Config, Manager, RenderingStore, Update};
pub use markers::ChangeMarkers;
pub use render::{Rendered, render};
pub use sandbox::Sandbox;
pub use template::{Source, Template, Wait};
