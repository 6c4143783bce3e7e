//! `orch intention …`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::mesh::{Intention, IntentionAction, MeshName};

use super::spec_file;
use crate::context::Context;
use crate::exit::{CALL_FAILS, CommandResult, SUCCESS};
use crate::output::{DataFormat, Table};
use crate::terminal;

const MAX_FILE_MIB: u64 = 1;
/// The intentions of a file whose names are looked up. Each takes a request.
const MAX_CHECKED: usize = 100;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum IntentionCommand {
    /// Allow or deny the calls from a source to a destination
    Create(IntentionCreateArgs),
    /// Show whether a call would be allowed, and by which rule; exits with 2 if it is denied
    Check(IntentionCheckArgs),
    /// List the intentions whose destination is in the namespace
    List(IntentionListArgs),
    /// Delete an intention of a source and a destination
    Delete(IntentionDeleteArgs),
    /// Replace all intentions of a destination by a service-intentions entry of Consul
    Apply(IntentionApplyArgs),
}

#[derive(Debug, clap::Args)]
struct PairArgs {
    /// The caller: a service, job:ID or *, each also after NAMESPACE/; or @ingress
    source: String,
    /// The callee: a service, job:ID or *, each also after NAMESPACE/
    destination: String,
}

impl PairArgs {
    fn names(&self, context: &Context) -> (MeshName, MeshName) {
        let namespace = context.namespace();
        (MeshName::source(&self.source, namespace), MeshName::destination(&self.destination, namespace))
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct IntentionCreateArgs {
    #[command(flatten)]
    pair: PairArgs,
    /// Allow the calls (default)
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Deny the calls
    #[arg(long)]
    deny: bool,
    /// Only calls to this port, at which the callee listens; may be repeated
    #[arg(long, value_name = "port", value_delimiter = ',')]
    port: Vec<u16>,
    /// Replace an intention with the same names and ports, but the other action
    #[arg(long)]
    replace: bool,
    /// A note that `intention list` shows
    #[arg(long, value_name = "text")]
    description: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IntentionCheckArgs {
    #[command(flatten)]
    pair: PairArgs,
    /// The port that is called; default: that of the destination's service
    #[arg(long, value_name = "port")]
    port: Option<u16>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IntentionListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IntentionDeleteArgs {
    #[command(flatten)]
    pair: PairArgs,
    /// The ports of the intention; may be repeated; default: the intention for all ports
    #[arg(long, value_name = "port", value_delimiter = ',')]
    port: Vec<u16>,
    /// Delete every intention of the source and the destination, whatever its ports
    #[arg(long, conflicts_with = "port")]
    all: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IntentionApplyArgs {
    /// The entry in HCL or JSON; - reads standard input
    file: PathBuf,
}

pub(crate) async fn run(context: &Context, command: IntentionCommand) -> CommandResult {
    match command {
        IntentionCommand::Create(args) => create(context, args).await,
        IntentionCommand::Check(args) => check(context, args).await,
        IntentionCommand::List(args) => list(context, args).await,
        IntentionCommand::Delete(args) => delete(context, args).await,
        IntentionCommand::Apply(args) => apply(context, args).await,
    }
}

async fn create(context: &Context, args: IntentionCreateArgs) -> CommandResult {
    let (source, destination) = args.pair.names(context);
    let action = if args.deny { IntentionAction::Deny } else { IntentionAction::Allow };
    let description = args.description.unwrap_or_default();
    let intention = Intention { ports: args.port, description, ..Intention::new(action, source, destination) };
    let intention = intention.canonical().map_err(|problem| anyhow!(problem))?;
    if args.replace {
        context.client.put_intention(&intention).await?;
    } else {
        context.client.create_intention(&intention).await?;
    }
    terminal::line(format!("Created: {intention}"));
    warn_of_unknown(&unknown_names(context, std::slice::from_ref(&intention)).await);
    Ok(SUCCESS)
}

/// The names in stored intentions that no group has. A token that may only write intentions learns of none.
async fn unknown_names(context: &Context, intentions: &[Intention]) -> BTreeSet<MeshName> {
    let mut unknown = BTreeSet::new();
    for Intention { source, destination, .. } in intentions.iter().take(MAX_CHECKED) {
        if let Ok(check) = context.client.check_intention(source, destination, None).await {
            unknown.extend(check.unknown_names);
        }
    }
    unknown
}

fn warn_of_unknown<'a>(names: impl IntoIterator<Item = &'a MeshName>) {
    for name in names {
        terminal::err(format!("Warning: no group in the mesh is named {name}, so its intentions have no effect yet"));
    }
}

async fn check(context: &Context, args: IntentionCheckArgs) -> CommandResult {
    let (source, destination) = args.pair.names(context);
    let check = context.client.check_intention(&source, &destination, args.port).await?;
    // The first line is that of Consul.
    terminal::line(if check.allowed { "Allowed" } else { "Denied" });
    terminal::line(format!("The call is {}", check.reason));
    warn_of_unknown(&check.unknown_names);
    Ok(if check.allowed { SUCCESS } else { CALL_FAILS })
}

async fn list(context: &Context, args: IntentionListArgs) -> CommandResult {
    let (intentions, _) = context.client.intentions(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&intentions)?);
    } else if intentions.is_empty() {
        terminal::line("No intentions found");
    } else {
        let mut table = Table::new(["Source", "Action", "Destination", "Ports", "Description"]);
        for Intention { source, action, destination, ports, description, .. } in intentions {
            let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
            let ports = if ports.is_empty() { "all".to_owned() } else { ports.join(",") };
            table.row([source.to_string(), action.to_string(), destination.to_string(), ports, description]);
        }
        terminal::out(table.render(context.style));
    }
    Ok(SUCCESS)
}

async fn delete(context: &Context, args: IntentionDeleteArgs) -> CommandResult {
    let (source, destination) = args.pair.names(context);
    if args.all {
        context.client.delete_intentions(&source, &destination).await?;
        terminal::line("Intentions deleted.");
        return Ok(SUCCESS);
    }
    context.client.delete_intention(&source, &destination, &args.port).await?;
    terminal::line("Intention deleted.");
    // A token may write intentions without the right to list them.
    let listed = context.client.in_namespace(destination.namespace.as_str()).intentions(&QueryOptions::default()).await;
    let stored = listed.map(|(stored, _)| stored).unwrap_or_default();
    for other in stored.iter().filter(|other| other.source == source && other.destination == destination) {
        terminal::line(format!("Still in force: {other}"));
    }
    Ok(SUCCESS)
}

async fn apply(context: &Context, args: IntentionApplyArgs) -> CommandResult {
    let entry =
        orch_render::intentions_file::decode(spec_file::read_at_most(&args.file, MAX_FILE_MIB)?, context.namespace())?;
    context.client.replace_intentions(&entry).await?;
    terminal::line(format!("Replaced the intentions of {}: it now has {}", entry.destination, entry.intentions.len()));
    warn_of_unknown(&unknown_names(context, &entry.intentions).await);
    Ok(SUCCESS)
}
