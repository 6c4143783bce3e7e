//! The variables of a submission, as the commands that change them.

use std::collections::BTreeSet;

use orch_acl::VariableCapability::{self, Destroy, Read, Write};
use orch_api::apps::SubmittedVariable;
use orch_model::variable::{self, Items};
use orch_state::State;
use orch_state::commands::{ChangeVariable, VariableChange};

use crate::call::Call;
use crate::error::{Error, Kind};
use crate::routes::variables::{opened_items, sealed};

/// Of one submission.
const MAX_VARIABLES: usize = 1000;

/// Leaves out the variables that are as wanted. Each change is rejected if another write comes first.
pub(super) fn changes(call: &Call, state: &State, sent: Vec<SubmittedVariable>) -> Result<Vec<ChangeVariable>, Error> {
    let paths: BTreeSet<&str> = sent.iter().map(|variable| variable.path.as_str()).collect();
    if paths.len() < sent.len() || sent.len() > MAX_VARIABLES {
        return Err(Error::invalid(format!("a submission has at most {MAX_VARIABLES} variables, and each only once")));
    }
    let mut changes = Vec::new();
    for variable in sent {
        changes.extend(change(call, state, variable)?);
    }
    Ok(changes)
}

fn change(call: &Call, state: &State, sent: SubmittedVariable) -> Result<Option<ChangeVariable>, Error> {
    let SubmittedVariable { path, items, external, removed } = sent;
    variable::check_path(&path).map_err(Error::invalid)?;
    // The answer tells whether the items are the same.
    permit(call, &path, Read)?;
    let namespace = call.params.namespace();
    let control = call.agent.control()?;
    let stored = state.variable(&namespace, &path);
    let before = match stored {
        Some(stored) => opened_items(&**control, &namespace, &path, &stored.items)?,
        None => Items::default(),
    };
    if let Some(key) = external.iter().find(|key| !before.contains_key(*key)) {
        let command = orch_explain::command("var put -merge", &namespace, &[&path, &format!("{key}=@FILE")]);
        return Err(Error::invalid(format!("the external secret {key:?} is missing: {command}")));
    }
    // Items that the files have dropped stay, for the instances that still run.
    let mut after = before.clone();
    after.extend(items);
    after.retain(|key, _| !removed.contains(key));
    if after == before {
        return Ok(None);
    }
    let check_index = Some(stored.map(|stored| stored.modify_index).unwrap_or_default());
    let change = if after.is_empty() {
        permit(call, &path, Destroy)?;
        VariableChange::Delete { check_index, lock: None }
    } else {
        permit(call, &path, Write)?;
        variable::check_items(&after).map_err(Error::invalid)?;
        let items = sealed(&**control, &namespace, &path, &after)?;
        VariableChange::Put { items, check_index, lock: None, same_since: None, readers: None }
    };
    Ok(Some(ChangeVariable { namespace, path, change }))
}

fn permit(call: &Call, path: &str, capability: VariableCapability) -> Result<(), Error> {
    if call.acl().allows_variable(call.params.namespace().as_str(), path, capability) {
        return Ok(());
    }
    let right = orch_acl::Capability::name(capability);
    Err(Error::new(
        Kind::Forbidden,
        format!("Permission denied: the token's policies lack `{right}` for the variable {path}"),
    ))
}
