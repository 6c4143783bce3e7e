//! `orch node meta …`.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Subcommand;
use orch_api::NodeMetadata;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, or_none};
use crate::{resolve, retry, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NodeMetaCommand {
    /// Set or remove metadata of a running node
    Apply(NodeMetaApplyArgs),
    /// Show the metadata of a node, and where it comes from
    Read(NodeMetaReadArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodeMetaApplyArgs {
    /// The keys to set
    #[arg(value_name = "key=value")]
    pairs: Vec<String>,
    /// Keys to remove, separated by commas
    #[arg(long, value_name = "keys", value_delimiter = ',')]
    unset: Vec<String>,
    /// ID of the node, or a unique prefix of it [default: the agent's own]
    #[arg(long, value_name = "id")]
    node_id: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodeMetaReadArgs {
    /// ID of the node, or a unique prefix of it [default: the agent's own]
    #[arg(long, value_name = "id")]
    node_id: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn run(context: &Context, command: NodeMetaCommand) -> CommandResult {
    match command {
        NodeMetaCommand::Apply(args) => {
            let changes = changes(&args.pairs, &args.unset);
            ensure!(!changes.is_empty(), "This command needs -unset, or at least one key=value");
            let node = node_id(context, args.node_id.as_deref()).await?;
            retry::idempotent_write(async || context.client.apply_node_metadata(&node, changes.clone()).await).await?;
        }
        NodeMetaCommand::Read(args) => {
            let node = node_id(context, args.node_id.as_deref()).await?;
            let metadata = context.client.node_metadata(&node).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&metadata)?
            } else {
                render(&metadata, context.style)
            });
        }
    }
    Ok(SUCCESS)
}

/// The complete ID; empty for the agent's own node.
async fn node_id(context: &Context, given: Option<&str>) -> anyhow::Result<String> {
    match given {
        Some(given) => Ok(resolve::node(context, given).await?.id),
        None => Ok(String::new()),
    }
}

/// A key without `=` gets an empty value, as in Nomad.
fn changes(pairs: &[String], unset: &[String]) -> BTreeMap<String, Option<String>> {
    let set = pairs.iter().map(|pair| pair.split_once('=').unwrap_or((pair.as_str(), "")));
    let unset = unset.iter().filter(|key| !key.is_empty()).map(|key| (key.clone(), None));
    set.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).chain(unset).collect()
}

fn render(metadata: &NodeMetadata, style: Style) -> String {
    let section = |title: &str, values: &BTreeMap<String, String>| {
        let mut pairs = Pairs::new();
        for (key, value) in values {
            pairs.add(key, or_none(value));
        }
        format!("{}\n{}", style.bold(title), pairs.render())
    };
    let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "<unset>".to_owned());
    let dynamic = metadata.dynamic.iter().map(|(key, value)| (key.clone(), shown(value))).collect();
    let sections = [("All Meta", &metadata.meta), ("Dynamic Meta", &dynamic), ("Static Meta", &metadata.r#static)];
    sections.map(|(title, values)| section(title, values)).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_shown_by_source() {
        let metadata = NodeMetadata {
            meta: [("a".into(), "x=y".into())].into(),
            dynamic: changes(&["a=x=y".into()], &["rack".into()]),
            r#static: [("rack".into(), "r1".into())].into(),
        };
        let expected = "All Meta\na = x=y\n\nDynamic Meta\na    = x=y\nrack = <unset>\n\nStatic Meta\nrack = r1\n";
        assert_eq!(render(&metadata, Style::Plain), expected);
    }
}
