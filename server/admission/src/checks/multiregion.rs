//! Jobs with a `multiregion` block.

use orch_model::Job;
use orch_model::admission::Report;

use super::field_error;
use crate::inputs::Inputs;

/// Turns a multiregion job into the copy for this region, or for its first one if it does not run here.
pub(super) fn specialise(inputs: &Inputs<'_>, job: &mut Job) {
    let Some(first) = job.regions().next() else { return };
    let own = inputs.context().region;
    let region = job.regions().find(|name| *name == own).unwrap_or(first).to_owned();
    job.specialise_for(&region);
}

/// Refuses each region that is not joined: this region could not wait for its turn.
pub(super) fn check(inputs: &Inputs<'_>, job: &Job, report: &mut Report) {
    let own = inputs.context().region;
    for name in job.regions().filter(|name| *name != own && inputs.state.region(name).is_none()) {
        let message = format!("region {name:?} is not joined to region {own:?}: see `orch region list`");
        report.errors.push(field_error("multiregion", message));
    }
}
