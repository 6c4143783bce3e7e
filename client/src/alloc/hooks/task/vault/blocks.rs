//! `secret` blocks with the provider `vault`.

use std::collections::BTreeMap;

use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::ids::Secret as Hidden;
use orch_model::job::Secret;
use orch_template::VaultRequest;
use orch_vault::VaultError;
use serde_json::Value;

use super::login::{REFUSALS, retry_delay, token_to_start};
use super::responses::{self, KeptResponse};
use super::{PrepareError, TaskSetup, TaskVault, client};
use crate::alloc::hooks::interpolate::Variables;

/// The values by `secret.NAME.KEY`. Waits for secrets that do not exist yet.
pub(in super::super) async fn read(
    setup: &TaskSetup,
    variables: &Variables,
) -> Result<BTreeMap<String, String>, PrepareError> {
    let mut values = BTreeMap::new();
    let blocks: Vec<_> = setup.task()?.secrets.iter().filter(|secret| secret.provider == "vault").collect();
    let Some(vault) = setup.vault.as_ref().filter(|_| !blocks.is_empty()) else { return Ok(values) };
    vault.state.load(setup).await?;
    for block in blocks {
        let request = VaultRequest::Read(variables.interpolate(&block.path));
        let response = response(setup, vault, &request).await?;
        for (key, value) in items(block, response.reveal()).into_iter().flatten() {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            values.insert(format!("secret.{}.{key}", block.name), value);
        }
    }
    Ok(values)
}

async fn response(setup: &TaskSetup, vault: &TaskVault, request: &VaultRequest) -> Result<Hidden<Value>, PrepareError> {
    let is_of_this_run = |kept: &&KeptResponse| kept.request == *request && kept.run == setup.run;
    // The task runs on after a restart of the agent, whatever Vault says now.
    if let Some(kept) = vault.state.responses.lock().iter().find(is_of_this_run) {
        return Ok(kept.current.response.clone());
    }
    let mut told = String::new();
    let mut failures = 0;
    loop {
        let token = token_to_start(setup, vault).await?;
        let waits_for = match responses::ask(&client(setup)?, request, token, setup.context.clock.now()).await {
            Ok(Some(current)) => {
                let response = current.response.clone();
                vault.state.keep(setup, KeptResponse { request: request.clone(), current, run: setup.run }).await;
                return Ok(response);
            }
            Ok(None) => format!("{request} does not exist yet"),
            Err(VaultError::Refused { message, .. }) if failures >= REFUSALS => {
                return Err(PrepareError::Setup(format!("Vault has refused {request}: {message}")));
            }
            Err(error) => error.to_string(),
        };
        if told != waits_for {
            setup.reporter.wait(Diagnosis::new(EventCode::AwaitsSecrets, "secrets").because(waits_for.to_string()));
            told = waits_for;
        }
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
}

/// The keys and values of a secret. Version 2 key-value engines put them one level deeper.
fn items<'a>(block: &Secret, response: &'a Value) -> Option<&'a serde_json::Map<String, Value>> {
    let data = response.get("data")?;
    let is_versioned = match block.config.get("engine").and_then(Value::as_str) {
        Some(engine) => engine == "kv_v2",
        None => data.get("data").is_some_and(Value::is_object) && data.get("metadata").is_some_and(Value::is_object),
    };
    if is_versioned { data.get("data")?.as_object() } else { data.as_object() }
}
