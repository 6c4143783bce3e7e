//! Admission of a job before it is logged: [`canonicalize`] fills in the defaults, [`validate`] checks every rule.
//!
//! Pure functions. Servers run them on every submitted job, the command line before it sends one. All errors are
//! collected, each with its field path. [`gates`] is the table of features that jobs can ask for and that are not
//! implemented yet.

mod context;
mod report;
mod task_reads;
mod template_calls;

mod canonicalize;
mod derived_ports;
mod implied;
mod read_back;
mod validate;

pub mod gates;

pub use canonicalize::canonicalize;
pub use context::{AdmissionContext, VaultCluster};
pub use derived_ports::move_task_ports;
pub use read_back::{close_sidecar_ports, keep_stored_forms, read_back, remove_derived};
pub use report::{FieldError, FieldPath, Report, Step};
pub use task_reads::{TaskRead, reads_of_task};
pub use template_calls::{CONSUL_FUNCTIONS, VAULT_FUNCTIONS, reads_remote_data};
pub use validate::{check_change, validate, validate_host_volume};

#[cfg(test)]
mod tests;
