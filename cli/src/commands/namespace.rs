//! `orch namespace …`.

use std::path::Path;

use clap::Subcommand;
use orch_api::Namespace;
use orch_api::client::QueryOptions;
use orch_api::namespace::{NamespaceCapabilities, NamespaceQueue};
use orch_hcl::BodyReader;

use super::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, or_none};
use crate::{resolve, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NamespaceCommand {
    /// List namespaces
    List(NamespaceListArgs),
    /// Show the details of a namespace
    Status(NamespaceStatusArgs),
    /// Print a namespace as JSON
    Inspect(NamespaceStatusArgs),
    /// Create or update a namespace
    Apply(NamespaceApplyArgs),
    /// Delete a namespace; it must not have running jobs or volumes
    Delete(NamespaceNameArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NamespaceListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NamespaceStatusArgs {
    /// Name of the namespace, or a unique prefix of it
    name: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NamespaceNameArgs {
    /// Name of the namespace
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NamespaceApplyArgs {
    /// Name of the namespace, or a file with its specification (- for standard input)
    input: String,
    /// Description of the namespace
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Name of the quota that limits the namespace; "" for none
    #[arg(long, value_name = "name")]
    quota: Option<String>,
    /// Its claim to the cluster, relative to other namespaces whose jobs wait, up to 10000 [default: 1]
    #[arg(long, value_name = "n", value_parser = clap::value_parser!(u32).range(1..))]
    weight: Option<u32>,
    /// The most batch jobs that may wait in it [default: 100000]
    #[arg(long, value_name = "n", value_parser = clap::value_parser!(u32).range(1..))]
    max_waiting: Option<u32>,
    /// Read the file as JSON instead of HCL
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(context: &Context, command: NamespaceCommand) -> CommandResult {
    match command {
        NamespaceCommand::List(args) => {
            let (namespaces, _) = context.client.namespaces(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&namespaces)?
            } else {
                table(namespaces).render(context.style)
            });
        }
        NamespaceCommand::Status(args) => {
            let namespace = resolve::namespace(context, &args.name).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&namespace)?
            } else {
                detail(&namespace, context.style)
            });
        }
        NamespaceCommand::Inspect(args) => {
            let namespace = resolve::namespace(context, &args.name).await?;
            terminal::out(args.format.render(&namespace)?);
        }
        NamespaceCommand::Apply(args) => {
            let namespace = namespace_to_apply(context, args).await?;
            context.client.put_namespace(&namespace).await?;
            terminal::line(format!("Successfully applied namespace {:?}!", namespace.name));
        }
        NamespaceCommand::Delete(args) => {
            context.client.delete_namespace(&args.name).await?;
            terminal::line(format!("Successfully deleted namespace {:?}!", args.name));
        }
    }
    Ok(SUCCESS)
}

/// The namespace to write: from a file, or the stored one of that name.
async fn namespace_to_apply(context: &Context, args: NamespaceApplyArgs) -> anyhow::Result<Namespace> {
    let path = Path::new(&args.input);
    let mut namespace = if args.input == "-" || path.is_file() {
        let source = spec_file::read(path)?;
        if args.json { spec_file::decode_json(&source)? } else { spec_file::decode_hcl(source, decode)? }
    } else {
        match context.client.namespace(&args.input, &QueryOptions::default()).await {
            Ok((stored, _)) => stored,
            Err(error) if error.is_not_found() => Namespace { name: args.input, ..Namespace::default() },
            Err(error) => return Err(error.into()),
        }
    };
    if let Some(description) = args.description {
        namespace.description = description;
    }
    if let Some(quota) = args.quota {
        namespace.quota = quota;
    }
    if let Some(weight) = args.weight {
        namespace.queue.get_or_insert_default().weight = weight;
    }
    if let Some(max_waiting) = args.max_waiting {
        namespace.queue.get_or_insert_default().max_waiting = max_waiting;
    }
    Ok(namespace)
}

/// Decodes a namespace specification.
fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<Namespace> {
    let capabilities = body.at_most_one("capabilities").map(|block| {
        let mut inside = block.reader();
        let mut list = |key: &str| inside.opt_string_list(key).unwrap_or_default();
        let capabilities = NamespaceCapabilities {
            enabled_task_drivers: list("enabled_task_drivers"),
            disabled_task_drivers: list("disabled_task_drivers"),
            enabled_network_modes: list("enabled_network_modes"),
            disabled_network_modes: list("disabled_network_modes"),
        };
        inside.finish();
        capabilities
    });
    let queue = body.at_most_one("queue").map(|block| decode_queue(block.reader())).transpose()?;
    Ok(Namespace {
        queue,
        name: body.require_string("name").unwrap_or_default(),
        description: body.opt_string("description").unwrap_or_default(),
        quota: body.opt_string("quota").unwrap_or_default(),
        capabilities,
        meta: body.opt_string_map_or_block("meta").unwrap_or_default(),
        required_extra_claims: body.opt_string_map_or_block("required_extra_claims").unwrap_or_default(),
        optional_extra_claims: body.opt_string_map_or_block("optional_extra_claims").unwrap_or_default(),
        ..Namespace::default()
    })
}

fn decode_queue(mut inside: BodyReader<'_>) -> anyhow::Result<NamespaceQueue> {
    let [weight, max_waiting] = ["weight", "max_waiting"].map(|key| {
        let number = inside.opt_i64(key).unwrap_or(0);
        u32::try_from(number).map_err(|_| anyhow::anyhow!("`{key}` of `queue` is {number}, which is out of range"))
    });
    inside.finish();
    Ok(NamespaceQueue { weight: weight?, max_waiting: max_waiting? })
}

fn table(namespaces: Vec<Namespace>) -> Table {
    let mut table = Table::new(["Name", "Description"]);
    for namespace in namespaces {
        table.row([namespace.name, namespace.description]);
    }
    table
}

fn detail(namespace: &Namespace, style: Style) -> String {
    let limits = namespace.capabilities.clone().unwrap_or_default();
    let list = |names: &[String]| or_none(&names.join(",")).to_owned();
    let mut pairs = Pairs::new();
    pairs
        .add("Name", &namespace.name)
        .add("Description", or_none(&namespace.description))
        .add("Quota", or_none(&namespace.quota))
        .add("EnabledDrivers", list(&limits.enabled_task_drivers))
        .add("DisabledDrivers", list(&limits.disabled_task_drivers))
        .add("EnabledNetworkModes", list(&limits.enabled_network_modes))
        .add("DisabledNetworkModes", list(&limits.disabled_network_modes));
    if let Some(queue) = &namespace.queue {
        let or_default = |number: u32| if number == 0 { "default".to_owned() } else { number.to_string() };
        pairs.add("Weight", or_default(queue.weight)).add("MaxWaiting", or_default(queue.max_waiting));
    }
    let mut text = pairs.render();
    let maps = [
        ("Metadata", &namespace.meta),
        ("Required Extra Claims", &namespace.required_extra_claims),
        ("Optional Extra Claims", &namespace.optional_extra_claims),
    ];
    for (title, map) in maps.into_iter().filter(|(_, map)| !map.is_empty()) {
        let mut section = Pairs::new();
        for (key, value) in map {
            section.add(key, value);
        }
        text.push_str(&format!("\n{}\n{}", style.bold(title), section.render()));
    }
    text
}

#[cfg(test)]
mod tests {
    use orch_hcl::Source;

    use super::*;

    #[test]
    fn a_specification_is_decoded_and_its_errors_name_the_key() {
        let text = "name = \"apps\"\ndescription = \"what users see\"\ncapabilities {\n  disabled_task_drivers = \
                    [\"raw_exec\"]\n}\nmeta {\n  owner = \"ops\"\n}\n";
        let namespace = spec_file::decode_hcl(Source::new("apps.hcl", text), decode).unwrap();
        assert_eq!((namespace.name.as_str(), namespace.description.as_str()), ("apps", "what users see"));
        assert_eq!(namespace.capabilities.unwrap().disabled_task_drivers, ["raw_exec"]);
        assert_eq!(namespace.meta["owner"], "ops");
        for (text, key) in [("description = \"x\"", "name"), ("name = \"x\"\nnode_pool_config {}", "node_pool_config")]
        {
            let error = spec_file::decode_hcl(Source::new("x.hcl", text), decode).unwrap_err().to_string();
            assert!(error.contains(key), "{text}: {error}");
        }
    }
}
