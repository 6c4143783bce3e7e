//! The checks that the jobs of each revision pass, and that each write repeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_acl::NamespaceCapability;
use orch_admission::AdmittedJob;
use orch_model::admission::check_change;
use orch_model::apps::{MAX_DATA_USES, MAX_JOBS, Rendering};
use orch_state::State;
use orch_state::commands::{Rejection, check_room_for_intentions};

use crate::data::{DataSurvey, Giver, has_volume, is_registered};
use crate::intentions;
use crate::rights::{Rights, invalid};

const MAX_WARNINGS: usize = 20;
const MAX_WARNING_BYTES: usize = 1000;
const MAX_SUBJECT_BYTES: usize = 200;

/// What can be told without the cluster.
pub(crate) fn check_files(renderings: &[Arc<Rendering>]) -> Result<(), String> {
    if renderings.len() > MAX_JOBS {
        return Err(format!("an application can have {MAX_JOBS} jobs: give a part of them to another"));
    }
    if renderings.iter().flat_map(|rendering| rendering.job.data_uses()).nth(MAX_DATA_USES).is_some() {
        return Err(format!("an application can have {MAX_DATA_USES} mounts that its tasks can write to"));
    }
    if let Some(odd) = renderings.iter().find(|rendering| rendering.file.contains(char::is_control)) {
        return Err(format!("the name of the file {:?} has a control character", odd.file));
    }
    Ok(())
}

pub(crate) fn check_twins(renderings: &[Arc<Rendering>]) -> Result<(), String> {
    let mut jobs = BTreeMap::new();
    let mut intentions = BTreeMap::new();
    for Rendering { job, file, intentions: own, .. } in renderings.iter().map(Arc::as_ref) {
        if let Some(other) = jobs.insert(job.key(), file) {
            return Err(format!("{file}: the job {:?} is also in {other}", job.id.as_str()));
        }
        for intention in own {
            if let Some(other) = intentions.insert(intention.key(), file) {
                return Err(format!("{file}: the intention {intention} is also one of {other}"));
            }
        }
    }
    Ok(())
}

/// Admission of a [localized](DataSurvey::localized) rendering, and what an application adds to it.
pub(crate) fn admit(
    state: &State,
    rights: &Rights<'_>,
    data: &DataSurvey<'_>,
    rendering: &Rendering,
) -> Result<AdmittedJob, Rejection> {
    let job = &rendering.job;
    let admitted = rights.admit(&Giver::assume_stopped(state, &data.givers_of(job)), job)?;
    intentions::check_namespace(&rendering.intentions, job.namespace.as_str()).map_err(invalid)?;
    check_room_for_intentions(state, job.namespace.as_str(), &rendering.intentions).map_err(invalid)?;
    for volume in rendering.volumes.iter().filter(|volume| !has_volume(state, &job.namespace, &volume.name)) {
        let is_registered = is_registered(volume);
        let right =
            if is_registered { NamespaceCapability::HostVolumeRegister } else { NamespaceCapability::HostVolumeCreate };
        rights.permit(&job.namespace, &[right])?;
    }
    // The job of somebody else is a conflict, which holds up no other job.
    let is_own = state.ownership(&job.key()).is_some_and(|owned| owned.app == rights.app.key);
    if is_own && let Some(stored) = state.job(&job.key()) {
        let change = check_change(stored, admitted.job());
        if !change.is_accepted() {
            return Err(invalid(format!("{change}: purge the job first, or give it another name")));
        }
    }
    Ok(admitted)
}

pub(crate) fn limited(mut warnings: Vec<String>) -> Vec<String> {
    let more = warnings.len().saturating_sub(MAX_WARNINGS);
    warnings.truncate(MAX_WARNINGS);
    warnings.iter_mut().for_each(|warning| warning.truncate(warning.floor_char_boundary(MAX_WARNING_BYTES)));
    warnings.extend((more > 0).then(|| format!("and {more} more warnings")));
    warnings
}

/// The subject or author of a revision, as it is stored.
pub(crate) fn one_short_line(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(MAX_SUBJECT_BYTES)];
    text.replace(char::is_control, " ").trim().to_owned()
}
