//! The list of checks. A new check is a function in the file of its subject, and a line in [`CHECKS`].

use orch_acl::Acl;
use orch_model::Job;
use orch_model::admission::{FieldError, FieldPath, Report, Step};

use self::Check::{Always, IfValid, Permit, Rewrite, Warn};
use crate::inputs::Inputs;

mod agent_upgrade;
mod autoscaling;
mod canary_analysis;
mod csi;
mod dependencies;
mod host_volumes;
mod ingress_routes;
mod kill_timeout;
mod mesh;
mod multiregion;
mod namespace;
mod node_pool;
mod parent;
mod periodic;
mod permissions;
mod queue;
mod quota;
mod risks;
mod specification;
mod upstreams;
mod variables;

/// All checks, in the order in which they run. Users see errors and warnings in this order.
const CHECKS: &[Check] = &[
    Rewrite(multiregion::specialise),
    Rewrite(specification::fill_defaults),
    Rewrite(mesh::close_sidecar_ports),
    Rewrite(parent::keep_stored),
    Rewrite(specification::keep_stored_forms),
    Rewrite(variables::unpin_denied),
    Always(specification::check),
    // After the limits of the specification, which bound its work.
    IfValid(|inputs, job, _| permissions::bind(inputs, job)),
    Always(multiregion::check),
    Always(namespace::check),
    Always(node_pool::check),
    Always(queue::check),
    Always(mesh::check_network_keys),
    Always(quota::check_memory_limits),
    // Not `Warn`: `migrate -dry-run` must name open ports, although it has not created the job's namespace.
    Always(|inputs, job, report| report.warnings.extend(mesh::warnings(inputs, job))),
    IfValid(dependencies::check),
    IfValid(autoscaling::check),
    IfValid(mesh::check_addresses),
    IfValid(mesh::check_dotted_names),
    IfValid(mesh::check_standalone_services),
    IfValid(risks::check),
    // After the risks, which judge the modes that were sent.
    Rewrite(host_volumes::keep_stored_modes),
    Warn(mesh::reserved_port_warnings),
    Warn(mesh::condition_warnings),
    Warn(canary_analysis::warnings),
    Warn(host_volumes::warnings),
    Warn(ingress_routes::warnings),
    Warn(upstreams::warnings),
    Warn(csi::warnings),
    Warn(kill_timeout::warnings),
    Warn(variables::warnings),
    Always(periodic::check),
    Permit(agent_upgrade::permit),
    Permit(csi::permit),
    Permit(host_volumes::permit),
];

/// One step of admission. The variant says when it runs.
#[derive(Clone, Copy)]
enum Check {
    /// Changes the job, which may be invalid.
    Rewrite(fn(&Inputs<'_>, &mut Job)),
    /// Adds errors or warnings about a job that may be invalid.
    Always(fn(&Inputs<'_>, &Job, &mut Report)),
    /// Adds errors or warnings, and may change the job. Skipped if the job had errors after the last `Always` check.
    IfValid(fn(&Inputs<'_>, &mut Job, &mut Report)),
    /// Returns warnings. Skipped like `IfValid`.
    Warn(fn(&Inputs<'_>, &Job) -> Vec<String>),
    /// Checks that the submitter may use something on nodes. Skipped in a dry run.
    Permit(fn(&Acl, &Job) -> Result<(), Denial>),
}

/// The submitter lacks a permission that the job needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Denial {
    /// Names the missing permission, where a user could not guess it.
    pub hint: Option<&'static str>,
}

/// Fills in the job's defaults and reports its errors and warnings, for a dry run: `job validate`, `job plan`, a simulation.
pub fn examine(inputs: &Inputs<'_>, job: &mut Job) -> Report {
    let mut report = Report::default();
    let mut is_valid = true;
    for check in CHECKS {
        match *check {
            Rewrite(rewrite) => rewrite(inputs, job),
            Always(check) => {
                check(inputs, job, &mut report);
                is_valid = report.is_accepted();
            }
            IfValid(check) if is_valid => check(inputs, job, &mut report),
            Warn(warnings) if is_valid => report.warnings.extend(warnings(inputs, job)),
            IfValid(_) | Warn(_) | Permit(_) => {}
        }
    }
    report.limited()
}

/// Fails unless `submitter` may use what the job takes from nodes: their volumes, their CSI plugins, their agent's binary.
///
/// A revert needs only this, because the stored version was examined when it was registered.
pub fn permit_use_of_nodes(submitter: &Acl, job: &Job) -> Result<(), Denial> {
    CHECKS.iter().try_for_each(|check| if let Permit(permit) = check { permit(submitter, job) } else { Ok(()) })
}

/// An error in an attribute or block of the job.
fn field_error(field: &'static str, message: String) -> FieldError {
    FieldError { path: FieldPath(vec![Step::Attr(field)]), message }
}
