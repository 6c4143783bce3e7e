//! Jobs that replace the binary of agents.

use orch_acl::{Acl, Level};
use orch_model::Job;
use orch_model::driver::Trait;

use super::Denial;

/// A signature names no nodes, so a job with a copied one would reach nodes that the operator has left out.
pub(super) fn permit(submitter: &Acl, job: &Job) -> Result<(), Denial> {
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    if tasks.any(|task| task.driver_has(Trait::ReplacesAgent)) && !submitter.allows_node(Level::Write) {
        let hint = r#"the driver agent_upgrade needs a policy with `node { policy = "write" }`"#;
        return Err(Denial { hint: Some(hint) });
    }
    Ok(())
}
