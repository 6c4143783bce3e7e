//! `secret` blocks: values that are read before a task starts, and used as `${secret.NAME.KEY}`.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::job::Secret;
use orch_template::{Variable, VariablePath};

use super::private_file::PrivateFile;
use super::variables::{VariableQuery, VariableReader};
use super::{PrepareError, TaskSetup, vault};
use crate::alloc::hooks::interpolate::Variables;
use crate::session::ServerError;

/// Pause before the servers are asked again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

const KEPT: &str = "secrets.json";

/// Seals the task's values for a start without a server, if the node keeps secrets.
pub(super) async fn keep(setup: &TaskSetup) -> Result<(), PrepareError> {
    let Some((values, file)) = setup.identity.secrets().zip(PrivateFile::sealed(setup, KEPT)?) else { return Ok(()) };
    file.write(&*values).await.map_err(|error| PrepareError::Setup(format!("cannot keep the task's secrets: {error}")))
}

/// The values by `secret.NAME.KEY`. Waits for variables that do not exist yet. Without a server, the last values count.
pub(super) async fn read(setup: &TaskSetup, variables: &Variables) -> Result<BTreeMap<String, String>, PrepareError> {
    if setup.is_cut_off() {
        if let Some(last) = setup.identity.secrets() {
            return Ok(BTreeMap::clone(&last));
        }
        if let Some(file) = PrivateFile::sealed(setup, KEPT)?
            && let Some(kept) = file.read().await
        {
            return Ok(kept);
        }
    }
    let mut values = vault::read_blocks(setup, variables).await?;
    if setup.task()?.secrets.iter().any(|secret| secret.provider == "nomad") {
        values.extend(read_variables(setup, variables).await?);
    }
    Ok(values)
}

async fn read_variables(setup: &TaskSetup, variables: &Variables) -> Result<BTreeMap<String, String>, PrepareError> {
    let blocks = setup.task()?.secrets.iter().filter(|secret| secret.provider == "nomad");
    let reader = VariableReader::new(setup)?;
    let paths: BTreeMap<_, _> =
        blocks.map(|secret| (&secret.name, reader.full_path(&variable_path(secret, variables)))).collect();
    let wanted = VariableQuery { paths: paths.values().cloned().collect(), ..VariableQuery::default() };
    let mut index = 0;
    let mut told = String::new();
    loop {
        let waits_for = match reader.read(&wanted, index).await {
            Ok((known, newest)) => {
                if let Some(denied) = wanted.paths.iter().find(|path| known.denied.contains(path)) {
                    return Err(PrepareError::Invalid(format!(
                        "this task may not read the secret {denied}: {}",
                        reader.advice(denied)
                    )));
                }
                let Some(missing) = wanted.paths.iter().find(|path| !known.found.contains_key(path)) else {
                    return Ok(values(&paths, &known.found));
                };
                index = newest;
                format!("the variable {missing} does not exist yet")
            }
            Err(error @ ServerError::NotFound) => {
                return Err(PrepareError::Setup(format!("cannot read secrets: {error}")));
            }
            Err(ServerError::Failed(reason)) => {
                tokio::time::sleep(RETRY_DELAY).await;
                reason
            }
        };
        if told != waits_for {
            setup.reporter.wait(Diagnosis::new(EventCode::AwaitsSecrets, "secrets").because(waits_for.to_string()));
            told = waits_for;
        }
    }
}

fn variable_path(secret: &Secret, variables: &Variables) -> VariablePath {
    let namespace = secret.config.get("namespace").and_then(serde_json::Value::as_str).unwrap_or_default();
    VariablePath { namespace: variables.interpolate(namespace), path: variables.interpolate(&secret.path) }
}

fn values(
    paths: &BTreeMap<&String, VariablePath>,
    known: &BTreeMap<VariablePath, Variable>,
) -> BTreeMap<String, String> {
    let items = paths.iter().filter_map(|(name, path)| Some((name, &known.get(path)?.items)));
    let named = items.flat_map(|(name, items)| {
        items.iter().map(move |(key, value)| (format!("secret.{name}.{key}"), value.clone()))
    });
    named.collect()
}
