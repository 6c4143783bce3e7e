//! Lets one command at a time change the objects of a namespace.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use orch_api::Variable;
use orch_api::client::{LockOperation, VariableWritten};
use orch_api::variable::VariableLock;
use orch_model::Nanos;
use tokio::signal::unix::{SignalKind, signal};

use crate::context::Context;
use crate::{retry, terminal};

const PATH: &str = "kube-lock";
/// For how long a killed command holds up the next.
const LIFETIME: Nanos = Nanos::from_secs(15);
const RENEWAL: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

async fn request(context: &Context, lock: &VariableLock, operation: LockOperation) -> anyhow::Result<VariableWritten> {
    let variable = Variable { path: PATH.to_owned(), lock: Some(lock.clone()), ..Variable::default() };
    let written = retry::idempotent_write(async || context.client.lock_variable(&variable, operation).await).await;
    written.with_context(|| format!("cannot lock the variable {PATH} of namespace {:?}", context.namespace()))
}

async fn acquire(context: &Context) -> anyhow::Result<VariableLock> {
    let wanted = VariableLock { id: String::new(), ttl: LIFETIME, lock_delay: Nanos::from_secs(1) };
    let mut is_reported = false;
    loop {
        if let VariableWritten::Done(variable) = request(context, &wanted, LockOperation::Acquire).await? {
            return variable.lock.context("the server returned no lock");
        }
        if !std::mem::replace(&mut is_reported, true) {
            terminal::err(format!("Waiting for another command that changes namespace {:?}", context.namespace()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns only if the lock is lost.
async fn renew(context: &Context, lock: &VariableLock) -> anyhow::Error {
    loop {
        tokio::time::sleep(RENEWAL).await;
        match request(context, lock, LockOperation::Renew).await {
            Ok(VariableWritten::Done(_)) => {}
            Ok(VariableWritten::Conflict(_)) => return anyhow!("another command has the lock"),
            Err(error) => return error,
        }
    }
}

/// The variable goes too, because it would keep the namespace from being deleted.
async fn release(context: &Context, lock: &VariableLock) -> anyhow::Result<()> {
    if let VariableWritten::Done(released) = request(context, lock, LockOperation::Release).await? {
        // It fails if another command has locked it since.
        drop(context.client.delete_variable(PATH, Some(released.modify_index)).await);
    }
    Ok(())
}

/// Returns at SIGINT or SIGTERM. From its first call on, those no longer end the process.
pub(super) async fn interruption() {
    let terminated = async { signal(SignalKind::terminate()).ok()?.recv().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        Some(()) = terminated => {}
    }
}

/// Does `work` with the locks of the namespaces of `contexts`. Those are sorted, so that two commands cannot wait for each other.
pub(super) async fn hold<T>(contexts: &[Context], work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let Some((context, others)) = contexts.split_first() else { return work.await };
    let lock = acquire(context).await?;
    let result = tokio::select! {
        result = Box::pin(hold(others, work)) => result,
        error = renew(context, &lock) => Err(error.context("the lock was lost: the same command again finishes the work")),
        () = interruption() => Err(anyhow!("interrupted: the same command again finishes the work")),
    };
    if let Err(error) = release(context, &lock).await {
        terminal::err(format!("the lock was not released, and will expire: {}", terminal::describe(&error)));
    }
    result
}
