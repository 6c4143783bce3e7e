//! `orch kv …`.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Subcommand;
use orch_api::Variable;
use orch_api::client::{QueryOptions, VariableWritten};
use orch_model::kv;
use orch_model::variable::{MAX_ITEMS_BYTES, MAX_PATH, check_items, check_path};
use serde::Deserialize;

use super::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::printable;
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum KvCommand {
    /// Write a key, which all tasks of the namespace may read
    Put {
        /// Name of the key, with slashes between folders
        key: String,
        /// Its text; @file reads a file, and - standard input
        #[arg(default_value = "", hide_default_value = true, allow_negative_numbers = true)]
        value: String,
    },
    /// Print the value of a key, or all keys of a folder
    Get(KeyArgs),
    /// Delete a key, or all keys of a folder
    Delete(KeyArgs),
    /// Write the keys that `consul kv export` has printed
    Import {
        /// The file, with or without @ before it; - reads standard input
        file: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct KeyArgs {
    /// Name of the key, or of the folder; / is the root
    key: String,
    /// Include all keys below it
    #[arg(long)]
    recurse: bool,
}

/// An element of Consul's export.
#[derive(Deserialize)]
struct ExportedKey {
    key: String,
    /// Base64.
    value: Option<String>,
}

pub(crate) async fn run(context: &Context, command: KvCommand) -> CommandResult {
    ensure!(!context.all_namespaces(), "keys are in one namespace, not in \"*\"");
    match command {
        KvCommand::Put { key, value } => write_all(context, vec![(key, read_value(value)?)]).await?,
        KvCommand::Import { file } => write_all(context, read_export(&file)?).await?,
        KvCommand::Get(args) => {
            for (key, variable) in args.find(context).await? {
                let value = variable.items.get(kv::VALUE).cloned().unwrap_or_default();
                if args.recurse {
                    terminal::line(format!("{}:{value}", printable(key)));
                } else {
                    terminal::raw(value + "\n");
                }
            }
        }
        KvCommand::Delete(args) => {
            for (key, variable) in args.find(context).await? {
                let conflict = context.client.delete_variable(&variable.path, Some(variable.modify_index)).await?;
                ensure!(conflict.is_none(), "key {key:?} is locked, or has just changed");
                terminal::line(format!("Deleted {}", printable(key)));
            }
        }
    }
    Ok(SUCCESS)
}

impl KeyArgs {
    /// The keys with their variables. Other variables below `kv/` are left out.
    async fn find(&self, context: &Context) -> anyhow::Result<Vec<(String, Variable)>> {
        let mut paths = vec![kv::path_of(self.key.trim_end_matches('/'))];
        if self.recurse {
            let prefix = format!("{}/", paths[0].trim_end_matches('/'));
            let (below, _) = context.client.variables(&QueryOptions { prefix, ..QueryOptions::default() }).await?;
            paths.extend(below.into_iter().map(|variable| variable.path));
        }
        let mut found = Vec::new();
        for path in paths {
            found.extend(
                kv::key_of(&path).zip(stored(context, &path).await?.filter(|variable| kv::is_key(&variable.items))),
            );
        }
        ensure!(self.recurse || !found.is_empty(), "key {:?} not found: `orch kv get -recurse /` shows all", self.key);
        Ok(found)
    }
}

async fn stored(context: &Context, path: &str) -> anyhow::Result<Option<Variable>> {
    match context.client.variable(path, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found.with_context(|| format!("cannot read the variable {path}"))?.0)),
    }
}

fn read_value(given: String) -> anyhow::Result<Vec<u8>> {
    let reader: Box<dyn std::io::Read> = match given.strip_prefix('@') {
        Some(path) => Box::new(std::fs::File::open(path).with_context(|| format!("cannot read {path}"))?),
        None if given == "-" => Box::new(std::io::stdin()),
        None => return Ok(given.into_bytes()),
    };
    let mut value = Vec::new();
    reader.take(u64::try_from(MAX_ITEMS_BYTES)?).read_to_end(&mut value).context("cannot read the value")?;
    ensure!(value.len() < MAX_ITEMS_BYTES, "the value exceeds the {} KiB of a variable", MAX_ITEMS_BYTES >> 10);
    Ok(value)
}

fn read_export(file: &str) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    let source = spec_file::read(Path::new(file.strip_prefix('@').unwrap_or(file)))?;
    let mut keys: Vec<ExportedKey> = serde_json::from_str(source.text())
        .with_context(|| format!("{} is not the JSON of `consul kv export`", source.name()))?;
    // Consul's UI stores an empty key for each folder.
    keys.retain(|entry| !entry.key.ends_with('/') || entry.value.as_ref().is_some_and(|value| !value.is_empty()));
    let decode = |ExportedKey { key, value }| match BASE64_STANDARD.decode(value.unwrap_or_default()) {
        Ok(value) => Ok((key, value)),
        Err(_) => bail!("the value of key {key:?} is not Base64"),
    };
    keys.into_iter().map(decode).collect()
}

/// Checks all keys before it writes the first.
async fn write_all(context: &Context, pairs: Vec<(String, Vec<u8>)>) -> anyhow::Result<()> {
    let mut checked = Vec::new();
    for (key, value) in pairs {
        let variable = variable_of(context, &key, value).await;
        checked.push((variable.with_context(|| format!("nothing was written: key {key:?}"))?, key));
    }
    for (variable, key) in checked {
        match context.client.put_variable(&variable, None).await.with_context(|| format!("cannot write key {key:?}"))? {
            VariableWritten::Done(_) => terminal::line(format!("Wrote {key}")),
            VariableWritten::Conflict(_) => bail!("cannot write key {key:?}: its variable is locked"),
        }
    }
    Ok(())
}

async fn variable_of(context: &Context, key: &str, value: Vec<u8>) -> anyhow::Result<Variable> {
    ensure!(!key.is_empty() && !key.ends_with('/'), "it names a folder");
    let value = String::from_utf8(value).map_err(|_| anyhow!("its value is not UTF-8 text: store it as Base64"))?;
    let path = kv::path_of(key);
    let items = kv::items_of(value);
    ensure!(
        path.len() <= MAX_PATH,
        "it is too long: the path of its variable has {} characters, at most {MAX_PATH} are allowed. Each byte other than an \
         ASCII letter, a digit, -, _ and / takes three",
        path.len()
    );
    check_path(&path).and(check_items(&items)).map_err(anyhow::Error::msg)?;
    let is_free = stored(context, &path).await?.is_none_or(|stored| kv::is_key(&stored.items));
    ensure!(is_free, "it would replace the variable {path}, which is no key");
    Ok(Variable { path, items, ..Variable::default() })
}
