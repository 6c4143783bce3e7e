//! `orch quota …`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::quota::{QuotaDevice, QuotaLimit, QuotaResources, QuotaSpec, QuotaStorage, QuotaUsage};
use orch_hcl::{BodyReader, Labels};

use super::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, or_none};
use crate::{resolve, terminal};

const EXAMPLE: &str = r#"# Limits for what the namespaces with this quota use together.
# Create it with `orch quota apply quota.hcl`, then `orch namespace apply -quota example NAMESPACE`.
name        = "example"
description = "Limits of a small team"

# A limit of 0 is none, and -1 forbids the resource.
limit {
  region = "global"
  region_limit {
    cpu        = 2500
    cores      = 0
    memory     = 1000
    memory_max = 2000
    device "nvidia/gpu" {
      count = 1
    }
    storage {
      variables    = 10
      host_volumes = 1000
    }
  }
}
"#;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum QuotaCommand {
    /// List quotas
    List(ListArgs),
    /// Show the limits of a quota and what is in use
    Status(QuotaArgs),
    /// Print a quota as JSON
    Inspect(QuotaArgs),
    /// Create or update a quota
    Apply(ApplyArgs),
    /// Delete a quota; no namespace may use it
    Delete(QuotaNameArgs),
    /// Write an example specification
    Init(InitArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct QuotaArgs {
    /// Name of the quota, or a unique prefix of it
    name: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct QuotaNameArgs {
    /// Name of the quota
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// File with the specification (- for standard input)
    input: PathBuf,
    /// Read the file as JSON instead of HCL
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// File to write; it must not exist
    #[arg(default_value = "quota.hcl", default_value_if("json", "true", "spec.json"))]
    path: PathBuf,
    /// Write JSON, by default to spec.json
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(context: &Context, command: QuotaCommand) -> CommandResult {
    let client = &context.client;
    match command {
        QuotaCommand::List(args) => {
            let (quotas, _) = client.quotas(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&quotas)?
            } else {
                table(quotas).render(context.style)
            });
        }
        QuotaCommand::Status(args) => {
            let quota = resolve::quota(context, &args.name).await?;
            let (usage, _) = client.quota_usage(&quota.name, &QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&quota)?
            } else {
                detail(&quota, &usage, context.style)
            });
        }
        QuotaCommand::Inspect(args) => {
            let quota = resolve::quota(context, &args.name).await?;
            terminal::out(args.format.render(&quota)?);
        }
        QuotaCommand::Apply(args) => {
            let source = spec_file::read(Path::new(&args.input))?;
            let quota =
                if args.json { spec_file::decode_json(&source)? } else { spec_file::decode_hcl(source, decode)? };
            client.put_quota(&quota).await?;
            let regions = client.regions().await?;
            for limit in quota.limits.iter().filter(|limit| !regions.contains(&limit.region)) {
                terminal::err(format!("No server is in region {:?}, so its limit has no effect", limit.region));
            }
            terminal::line(format!("Successfully applied quota specification {:?}!", quota.name));
        }
        QuotaCommand::Delete(args) => {
            client.delete_quota(&args.name).await?;
            terminal::line(format!("Successfully deleted quota {:?}!", args.name));
        }
        QuotaCommand::Init(args) => {
            let text = if args.json { &spec_file::example_as_json(EXAMPLE, decode)? } else { EXAMPLE };
            spec_file::write_example(&args.path, text)?;
            terminal::line(format!("Example quota specification written to {}", args.path.display()));
        }
    }
    Ok(SUCCESS)
}

/// Decodes a quota specification.
fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<QuotaSpec> {
    let limits = body.blocks("limit").into_iter().map(|block| {
        let mut limit = block.reader();
        let decoded = QuotaLimit {
            region: limit.require_string("region").unwrap_or_default(),
            region_limit: limit.at_most_one("region_limit").map(|block| {
                let mut body = block.reader();
                let resources = resources(&mut body);
                body.finish();
                resources
            }),
            variables_limit: limit.opt_i64("variables_limit"),
            ..QuotaLimit::default()
        };
        limit.finish();
        decoded
    });
    let limits = limits.collect();
    Ok(QuotaSpec {
        name: body.require_string("name").unwrap_or_default(),
        description: body.opt_string("description").unwrap_or_default(),
        limits,
        ..QuotaSpec::default()
    })
}

fn resources(body: &mut BodyReader<'_>) -> QuotaResources {
    let devices = body.blocks_with("device", Labels::Exactly(&["name"])).into_iter().map(|block| {
        let mut device = block.reader();
        let decoded = QuotaDevice { name: block.label(0).to_owned(), count: device.opt_i64("count") };
        device.finish();
        decoded
    });
    let devices = devices.collect();
    let storage = body.at_most_one("storage").map(|block| {
        let mut storage = block.reader();
        let decoded = QuotaStorage {
            variables_mb: storage.opt_i64("variables").unwrap_or_default(),
            host_volumes_mb: storage.opt_i64("host_volumes").unwrap_or_default(),
        };
        storage.finish();
        decoded
    });
    let mut amount = |key: &str| body.opt_i64(key).unwrap_or_default();
    QuotaResources {
        cpu: amount("cpu"),
        cores: amount("cores"),
        memory_mb: amount("memory"),
        memory_max_mb: amount("memory_max"),
        devices,
        storage,
    }
}

fn table(quotas: Vec<QuotaSpec>) -> Table {
    let mut table = Table::new(["Name", "Description"]);
    for quota in quotas {
        table.row([quota.name, quota.description]);
    }
    table
}

fn detail(quota: &QuotaSpec, usage: &QuotaUsage, style: Style) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("Name", &quota.name)
        .add("Description", or_none(&quota.description))
        .add("Limits", quota.limits.len().to_string());
    let mut table = Table::new(["Region", "Resource", "In Use", "Limit"]);
    for limit in &quota.limits {
        // The usage of other regions is not known here.
        let used = usage.used.get(&limit.hash.to_string()).and_then(|used| used.region_limit.clone());
        let in_use = used.map(|used| amounts(&used));
        for (at, (resource, limited)) in amounts(&limit.region_limit.clone().unwrap_or_default()).iter().enumerate() {
            let used =
                in_use.as_ref().and_then(|in_use| in_use.get(at)).map_or("-".to_owned(), |(_, used)| used.to_string());
            let limited = match limited {
                0 => "none".to_owned(),
                ..0 => "0".to_owned(),
                limit => limit.to_string(),
            };
            table.row([limit.region.clone(), resource.clone(), used, limited]);
        }
    }
    format!("{}\n{}\n{}", pairs.render(), style.bold("Quota Limits"), table.render(style))
}

/// The amounts of all resources with their names, in the same order for limits and usage.
fn amounts(resources: &QuotaResources) -> Vec<(String, i64)> {
    let storage = resources.storage.clone().unwrap_or_default();
    let named = [
        ("CPU (MHz)", resources.cpu),
        ("Cores", resources.cores),
        ("Memory (MiB)", resources.memory_mb),
        ("Memory Max (MiB)", resources.memory_max_mb),
        ("Variables (MiB)", storage.variables_mb),
        ("Host Volumes (MiB)", storage.host_volumes_mb),
    ];
    let devices = resources.devices.iter().map(|device| (device.name.clone(), device.count.unwrap_or_default()));
    named.into_iter().map(|(name, amount)| (name.to_owned(), amount)).chain(devices).collect()
}

#[cfg(test)]
mod tests {
    use orch_hcl::Source;

    use super::*;

    #[test]
    fn the_example_is_a_valid_specification() {
        let quota = spec_file::decode_hcl(Source::new("quota.hcl", EXAMPLE), decode).unwrap();
        assert_eq!(quota.limits[0].region, "global");
        let limits = quota.limits[0].region_limit.clone().unwrap();
        assert_eq!((limits.cpu, limits.memory_mb, limits.memory_max_mb), (2_500, 1_000, 2_000));
        assert_eq!((limits.devices[0].name.as_str(), limits.devices[0].count), ("nvidia/gpu", Some(1)));
        assert_eq!(limits.storage.unwrap().variables_mb, 10);
        let text = "name = \"x\"\nlimit {\n  region = \"global\"\n  region_limit {\n    disk = 1\n  }\n}\n";
        let error = spec_file::decode_hcl(Source::new("x.hcl", text), decode).unwrap_err().to_string();
        assert!(error.contains("disk") && error.contains("x.hcl:5"), "{error}");
    }
}
