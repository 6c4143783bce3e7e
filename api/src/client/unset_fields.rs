//! Writes the unset fields of a job as `null`. orch reads `""` and 0 alike, but Nomad gives a default only to `null`.

use serde::Serialize;
use serde_json::Value;

use super::Error;

/// The blocks with fields that can be unset, and the blocks that contain them. Maps of the user, such as `Env`, must
/// keep their empty values.
const BLOCKS: [&str; 14] = [
    "Artifacts",
    "Disconnect",
    "Job",
    "Migrate",
    "Periodic",
    "ReschedulePolicy",
    "Resources",
    "RestartPolicy",
    "TaskGroups",
    "Tasks",
    "Templates",
    "Update",
    "Vault",
    "VolumeMounts",
];

/// The JSON of a request that has a job in its field `Job`.
pub(super) fn as_null(request: &impl Serialize) -> Result<Value, Error> {
    let text = orch_go_json::to_vec(request, orch_go_json::Layout::Compact).map_err(Error::Encode)?;
    let mut request = serde_json::from_slice(&text).map_err(Error::Encode)?;
    clear(&mut request);
    // Unlike a group, a job always has this block here.
    if let Some(update) = request.pointer_mut("/Job/Update")
        && update.as_object().is_some_and(|fields| fields.values().all(Value::is_null))
    {
        *update = Value::Null;
    }
    Ok(request)
}

fn clear(block: &mut Value) {
    block.as_array_mut().into_iter().flatten().for_each(clear);
    for (name, field) in block.as_object_mut().into_iter().flatten() {
        if BLOCKS.contains(&name.as_str()) {
            clear(field);
        } else if *field == "" || *field == 0 && ["Priority", "CPU", "Cores"].contains(&name.as_str()) {
            *field = Value::Null;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job::JobValidateRequest;

    #[test]
    fn unset_fields_are_null_and_the_job_stays_the_same() {
        let group = json!({"Count": 0, "Update": {}, "Tasks": [{"Env": {"Mode": ""}, "Resources": {"MemoryMB": 0}}]});
        let request: JobValidateRequest = serde_json::from_value(json!({"Job": {"TaskGroups": [group]}})).unwrap();
        let sent = as_null(&request).unwrap();
        for field in ["Type", "Priority", "Update", "TaskGroups/0/Update/HealthCheck"] {
            assert_eq!(sent["Job"].pointer(&format!("/{field}")), Some(&Value::Null), "{field}");
        }
        assert_eq!(serde_json::from_value::<JobValidateRequest>(sent).unwrap(), request);
    }
}
