//! Gives a task its Consul token.

use async_trait::async_trait;
use orch_model::identity::ConsulIdentities;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, identity};
use crate::node::consul::TokenHolder;

pub(super) struct ConsulHook;

#[async_trait]
impl TaskHook for ConsulHook {
    fn name(&self) -> &'static str {
        "consul"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let task = setup.task()?;
        if !ConsulIdentities::is_wanted(setup.group()?, task) {
            return Ok(());
        }
        let token = crate::services::consul::token(&setup.context, setup.alloc.id, TokenHolder::Task(&task.name)).await;
        if let Some(token) = token.map_err(|error| PrepareError::Setup(format!("cannot log in to Consul: {error}")))? {
            identity::write_token(setup, "secrets/consul_token", &token).await?;
        }
        add_env(setup, prepared)
    }
}

/// Adds the token of a task that has logged in, unless its job sets these variables.
pub(super) fn add_env(setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
    if let Some(token) = setup.context.consul.token(setup.alloc.id, TokenHolder::Task(&setup.task()?.name)).flatten() {
        for name in ["CONSUL_TOKEN", "CONSUL_HTTP_TOKEN"] {
            prepared.variables.env.entry(name.to_owned()).or_insert_with(|| token.reveal().clone());
        }
    }
    Ok(())
}
