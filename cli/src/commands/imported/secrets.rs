//! The variables from which tasks get their secrets.

use anyhow::{Context as _, bail};
use orch_api::Variable;
use orch_api::client::QueryOptions;
use orch_import::Secrets;

use crate::context::Context;
use crate::retry;

/// The variables that differ from the stored ones, each with the stored index. Fails if an external secret is missing.
pub(crate) async fn find_changed(context: &Context, wanted: &[Secrets]) -> anyhow::Result<Vec<Variable>> {
    let mut changed = Vec::new();
    for Secrets { path, items, external } in wanted {
        let stored = read(context, path).await?;
        if let Some(key) = external.iter().find(|key| !stored.items.contains_key(*key)) {
            let put = context.command("var put", &["-merge", path, &format!("{key}=@FILE")]);
            bail!("the external secret {key:?} is missing: {put}");
        }
        // Items of secrets that the file has dropped stay, for the instances that still run.
        let mut merged = stored.items.clone();
        merged.extend(items.clone());
        if merged != stored.items {
            let modify_index = stored.modify_index;
            changed.push(Variable { path: path.clone(), items: merged, modify_index, ..Variable::default() });
        }
    }
    Ok(changed)
}

pub(crate) async fn write(context: &Context, variables: &[Variable]) -> anyhow::Result<()> {
    for variable in variables {
        let written = retry::idempotent_write(async || context.client.put_variable(variable, None).await).await;
        written.with_context(|| format!("cannot write the variable {}", variable.path))?;
    }
    Ok(())
}

/// Removes these items of each variable, and the variable if it has no others.
pub(crate) async fn delete(context: &Context, items: Vec<(String, Vec<String>)>) -> anyhow::Result<()> {
    for (path, keys) in items {
        let mut variable = read(context, &path).await?;
        if variable.items.extract_if(.., |key, _| keys.contains(key)).count() == 0 {
            continue;
        }
        if variable.items.is_empty() {
            let deleted = retry::idempotent_write(async || context.client.delete_variable(&path, None).await).await;
            deleted.with_context(|| format!("cannot delete the variable {path}"))?;
        } else {
            write(context, &[variable]).await?;
        }
    }
    Ok(())
}

/// A missing variable has no items.
pub(crate) async fn read(context: &Context, path: &str) -> anyhow::Result<Variable> {
    match context.client.variable(path, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => Ok(Variable::default()),
        found => Ok(found.with_context(|| format!("cannot read the variable {path}"))?.0),
    }
}
