//! `orch node pool …`.

use std::path::PathBuf;

use clap::Subcommand;
use orch_api::NodePool;
use orch_api::namespace::NodePoolSchedulerConfiguration;
use orch_api::scaling::PoolScaling;
use orch_hcl::{BodyReader, Labels};

use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Paging, Pairs, Table, Verbose, announce_next_page, or_none};
use crate::views::{jobs, nodes};
use crate::{resolve, terminal};

const EXAMPLE: &str = r#"# A node pool. Nodes join the pool that `node_pool` in the `client` block of their agent names. They run only jobs
# with the same `node_pool`. Create it with `orch node pool apply pool.nomad.hcl`.
node_pool "example" {
  description = "Example node pool"

  meta {
    environment = "production"
  }

  # Keeps nodes that are down for a year, instead of the servers' `node_gc_threshold`.
  # node_gc_threshold = "8760h"

  # Overrides the settings of the scheduler for this pool.
  scheduler_config {
    scheduler_algorithm             = "spread"
    memory_oversubscription_enabled = true
  }
}
"#;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NodePoolCommand {
    /// List node pools
    List(NodePoolListArgs),
    /// Show the details of a node pool
    Info(NodePoolArgs),
    /// List the nodes of a pool
    Nodes(NodePoolMembersArgs),
    /// List the jobs of a pool
    Jobs(NodePoolMembersArgs),
    /// Create or update a node pool
    Apply(NodePoolApplyArgs),
    /// Delete a node pool; it must not have nodes or running jobs
    Delete(NodePoolDeleteArgs),
    /// Write an example specification of a node pool
    Init(NodePoolInitArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolListArgs {
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolArgs {
    /// Name of the node pool, or a unique prefix of it
    pool: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolMembersArgs {
    #[command(flatten)]
    args: NodePoolArgs,
    #[command(flatten)]
    paging: Paging,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolApplyArgs {
    /// File with the specification (- for standard input)
    path: PathBuf,
    /// Read the file as JSON instead of HCL
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolDeleteArgs {
    /// Name of the node pool
    pool: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodePoolInitArgs {
    /// File to write; it must not exist [default: pool.nomad.hcl, or pool.nomad.json]
    path: Option<PathBuf>,
    /// Format of the file
    #[arg(long, value_name = "format", default_value = "hcl", value_parser = ["hcl", "json"])]
    out: String,
    /// Print nothing
    #[arg(long)]
    quiet: bool,
}

pub(super) async fn run(context: &Context, command: NodePoolCommand) -> CommandResult {
    match command {
        NodePoolCommand::List(args) => {
            let (pools, meta) = context.client.node_pools(&args.paging.options()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&pools)?
            } else {
                table(pools).render(context.style)
            });
            announce_next_page(&meta);
        }
        NodePoolCommand::Info(args) => {
            let pool = resolve::node_pool(context, &args.pool).await?;
            terminal::out(if args.format.is_requested() { args.format.render(&pool)? } else { detail(&pool) });
            // Servers without a leader cannot tell.
            if !args.format.is_requested()
                && let Ok(Some(scaling)) = context.client.node_pool_scaling(&pool.name).await
            {
                terminal::out(format!("\n{}\n{}", context.style.bold("Autoscaling"), autoscaling(&scaling)));
            }
        }
        NodePoolCommand::Nodes(NodePoolMembersArgs { args, paging }) => {
            let pool = resolve::node_pool(context, &args.pool).await?;
            let (nodes, meta) = context.client.node_pool_nodes(&pool.name, &paging.options()).await?;
            let table = || nodes::table(&nodes, false, args.verbose, None).render(context.style);
            terminal::out(if args.format.is_requested() { args.format.render(&nodes)? } else { table() });
            announce_next_page(&meta);
        }
        NodePoolCommand::Jobs(NodePoolMembersArgs { args, paging }) => {
            let pool = resolve::node_pool(context, &args.pool).await?;
            let (jobs, meta) = context.client.node_pool_jobs(&pool.name, &paging.options()).await?;
            let table = || jobs::table(&jobs, context.all_namespaces(), &Default::default()).render(context.style);
            terminal::out(if args.format.is_requested() { args.format.render(&jobs)? } else { table() });
            announce_next_page(&meta);
        }
        NodePoolCommand::Apply(args) => {
            let source = spec_file::read(&args.path)?;
            let pool =
                if args.json { spec_file::decode_json(&source)? } else { spec_file::decode_hcl(source, decode)? };
            context.client.put_node_pool(&pool).await?;
            terminal::line(format!("Successfully applied node pool {:?}!", pool.name));
        }
        NodePoolCommand::Delete(args) => {
            context.client.delete_node_pool(&args.pool).await?;
            terminal::line(format!("Successfully deleted node pool {:?}!", args.pool));
        }
        NodePoolCommand::Init(args) => {
            let path = args.path.unwrap_or_else(|| format!("pool.nomad.{}", args.out).into());
            let text = if args.out == "json" { &spec_file::example_as_json(EXAMPLE, decode)? } else { EXAMPLE };
            spec_file::write_example(&path, text)?;
            if !args.quiet {
                terminal::line(format!("Example node pool specification written to {}", path.display()));
            }
        }
    }
    Ok(SUCCESS)
}

/// Decodes a node pool specification.
fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<NodePool> {
    let Some(block) = body.at_most_one_with("node_pool", Labels::Exactly(&["name"])) else {
        body.require("node_pool");
        return Ok(NodePool::default());
    };
    let mut inside = block.reader();
    let scheduler_configuration = inside.at_most_one("scheduler_config").map(|block| {
        let mut settings = block.reader();
        let configuration = NodePoolSchedulerConfiguration {
            scheduler_algorithm: settings.opt_string("scheduler_algorithm").unwrap_or_default(),
            memory_oversubscription_enabled: settings.opt_bool("memory_oversubscription_enabled"),
        };
        settings.finish();
        configuration
    });
    let pool = NodePool {
        name: block.label(0).to_owned(),
        description: inside.opt_string("description").unwrap_or_default(),
        meta: inside.opt_string_map_or_block("meta").unwrap_or_default(),
        scheduler_configuration,
        node_gc_threshold: inside.opt_duration_ns("node_gc_threshold").map(orch_model::Nanos),
        ..NodePool::default()
    };
    inside.finish();
    Ok(pool)
}

fn table(pools: Vec<NodePool>) -> Table {
    let mut table = Table::new(["Name", "Description"]);
    for pool in pools {
        table.row([pool.name, pool.description]);
    }
    table
}

fn detail(pool: &NodePool) -> String {
    let settings = pool.scheduler_configuration.clone().unwrap_or_default();
    let mut pairs = Pairs::new();
    pairs.add("Name", &pool.name).add("Description", or_none(&pool.description));
    pairs.add_some("Scheduler Algorithm", &settings.scheduler_algorithm);
    if let Some(is_enabled) = settings.memory_oversubscription_enabled {
        pairs.add("Memory Oversubscription", is_enabled);
    }
    if let Some(threshold) = pool.node_gc_threshold {
        pairs.add("Node GC Threshold", threshold);
    }
    for (key, value) in &pool.meta {
        pairs.add(format!("Meta {key}"), value);
    }
    pairs.render()
}

fn autoscaling(scaling: &PoolScaling) -> String {
    let PoolScaling { min, max, size, activity, problem } = scaling;
    let mut pairs = Pairs::new();
    pairs.add("Nodes", format!("{size} (from {min} to {max})")).add("Activity", activity).add_some("Problem", problem);
    pairs.render()
}

#[cfg(test)]
mod tests {
    use orch_hcl::Source;

    use super::*;

    #[test]
    fn the_example_is_a_valid_node_pool() {
        let pool = spec_file::decode_hcl(Source::new("pool.nomad.hcl", EXAMPLE), decode).unwrap();
        assert_eq!((pool.name.as_str(), pool.description.as_str()), ("example", "Example node pool"));
        assert_eq!(pool.meta["environment"], "production");
        assert_eq!(pool.to_model().unwrap().algorithm, Some(orch_model::operator::Algorithm::Spread));
        let error = spec_file::decode_hcl(Source::new("x.hcl", "name = \"x\""), decode).unwrap_err().to_string();
        assert!(error.contains("node_pool"), "{error}");
    }
}
