//! Gives a task its Consul token, and another one before that expires.

use async_trait::async_trait;
use orch_model::identity::ConsulIdentities;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::{Changed, Effects, PrepareError, PreparedTask, TaskHook, TaskReport, TaskSetup, identity};
use crate::node::consul::TokenHolder;
use crate::services::consul::{REPLACEMENT_PAUSE, next_token};

const TOKEN_FILE: &str = "secrets/consul_token";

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
        // The replacement of the last run must not race with this login.
        setup.identity.set_consul_replacement(None);
        let token =
            crate::services::consul::token(&setup.context.services, setup.alloc.id, TokenHolder::Task(&task.name))
                .await;
        if let Some(token) = token.map_err(|error| PrepareError::Setup(format!("cannot log in to Consul: {error}")))? {
            identity::write_token(setup, TOKEN_FILE, &token).await?;
        }
        start_replacement(setup)?;
        self.env(setup, prepared).await
    }

    /// Adds the token of a task that has logged in, unless its job sets these variables.
    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        if let Some(token) =
            setup.context.services.consul.token(setup.alloc.id, TokenHolder::Task(&setup.task()?.name)).flatten()
        {
            for name in ["CONSUL_TOKEN", "CONSUL_HTTP_TOKEN"] {
                prepared.variables.env.entry(name.to_owned()).or_insert_with(|| token.reveal().clone());
            }
        }
        Ok(())
    }

    async fn resume(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        start_replacement(setup)
    }
}

/// Keeps the token of a running task valid, if it has one.
fn start_replacement(setup: &TaskSetup) -> Result<(), PrepareError> {
    let task = setup.task()?;
    if setup.context.services.consul.token(setup.alloc.id, TokenHolder::Task(&task.name)).flatten().is_none() {
        return Ok(());
    }
    let mut effects = Effects::default();
    match ConsulIdentities::default().of_task(setup.group()?, task) {
        Some(identity) if identity.change_mode == "restart" => effects.restart = true,
        Some(identity) if identity.change_mode == "signal" => effects.signals.extend([identity.change_signal]),
        Some(_) | None => {}
    }
    let replacement = tokio::spawn(keep_token(setup.for_background(), task.name.clone(), effects));
    setup.identity.set_consul_replacement(Some(AbortOnDropHandle::new(replacement)));
    Ok(())
}

async fn keep_token(setup: TaskSetup, task: String, effects: Effects) {
    loop {
        let token = next_token(&setup.context.services, setup.alloc.id, TokenHolder::Task(&task)).await;
        if let Err(error) = identity::write_token(&setup, TOKEN_FILE, &token).await {
            warn!(alloc_id = %setup.alloc.id, task, error = error.into_message(), "cannot give a task its new consul token");
        }
        if !effects.is_empty() {
            setup.reporter.send(TaskReport::Changed(Changed::ConsulToken, effects.clone())).await;
        }
        tokio::time::sleep(REPLACEMENT_PAUSE).await;
    }
}
