//! The JSON of a job that was parsed and not stored. Clients tell by `null` what its file leaves to the cluster.

use orch_model::Job;
use serde_json::Value;

use crate::error::Error;
use crate::list::to_value;

/// Fields that only a registration fills.
const OF_REGISTRATION: [&str; 2] = ["DispatchIdempotencyToken", "SubmitTime"];

/// Further fields that are `null` while they have their default, unless the job is canonical.
const OPTIONAL: [&str; 18] = [
    "AllAtOnce",
    "ConsulNamespace",
    "CreateIndex",
    "JobModifyIndex",
    "ModifyIndex",
    "Namespace",
    "NodePool",
    "ParentID",
    "Priority",
    "Region",
    "Stable",
    "Status",
    "StatusDescription",
    "Stop",
    "Type",
    "Update",
    "VaultNamespace",
    "Version",
];

pub(crate) fn render(job: &Job, is_canonical: bool) -> Result<Value, Error> {
    let mut shown = to_value(job)?;
    let unset = to_value(&Job::default())?;
    for &name in OF_REGISTRATION.iter().chain(OPTIONAL.iter().filter(|_| !is_canonical)) {
        if shown[name] == unset[name] {
            shown[name] = Value::Null;
        }
    }
    Ok(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unset_is_null_and_is_read_as_the_same_job() {
        let job = Job { priority: 70, ..Job::default() };
        let shown = render(&job, false).unwrap();
        assert_eq!((&shown["Priority"], &shown["Type"]), (&70.into(), &Value::Null));
        assert_eq!(serde_json::from_value::<Job>(shown).unwrap(), job);
    }
}
