//! `orch node upgrade` and `orch node upgrade-key`.

use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use orch_api::client::{DeregisterOptions, QueryOptions};
use orch_api::job::JobRegisterRequest;
use orch_api::{JobListStub, NodeListStub};
use orch_driver_upgrade::{Release, SigningKey, digest_of};
use orch_jobspec::{ParseOptions, Source, Variables};
use orch_model::Job;
use orch_model::allocation::ClientStatus;
use orch_model::node::Eligibility;

use crate::commands::job::follow;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::{retry, terminal};

/// The system job that brings a binary to the nodes.
const JOB: &str = include_str!("upgrade.hcl");

const JOB_PREFIX: &str = "orch-upgrade-";

/// A key of the job's `meta`. A change replaces the allocations, and so gives the nodes another trial.
const ATTEMPT: &str = "attempt";

/// Size limit of a key file: far more than a key in PEM has.
const KEY_BYTES: u64 = 16 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct NodeUpgradeArgs {
    /// The new binary, which is signed here
    binary: PathBuf,
    /// Its version, such as 0.3.0
    #[arg(long, value_name = "version")]
    version: String,
    /// Where the nodes download the same file: any source of an artifact
    #[arg(long, value_name = "url")]
    url: String,
    /// File with the private key, from `orch node upgrade-key`
    #[arg(long, value_name = "file")]
    key: PathBuf,
    /// Upgrade only this node pool
    #[arg(long, value_name = "name", default_value = "all")]
    pool: String,
    /// Number or share of nodes that upgrade at a time
    #[arg(long, value_name = "count", default_value = "10%")]
    max_parallel: String,
    /// Share of nodes that may fail before the rollout stops
    #[arg(long, value_name = "share", default_value = "0%")]
    max_failures: String,
    /// Time for which a confirmed binary must run before the next nodes follow
    #[arg(long, value_name = "duration", default_value = "1m")]
    min_healthy_time: String,
    /// Key of node metadata that divides the nodes into stages
    #[arg(long, value_name = "key", requires = "stages")]
    stage_label: Option<String>,
    /// Values of that key in the order of the stages, separated by commas; all other nodes follow
    #[arg(long, value_name = "values", value_delimiter = ',', requires = "stage_label")]
    stages: Vec<String>,
    /// Let nodes that have a newer version install this one
    #[arg(long)]
    allow_downgrade: bool,
    /// Do not wait for the rollout; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodeUpgradeKeyArgs {
    /// File for the private key; if it exists, only its public part is printed
    file: PathBuf,
}

pub(crate) async fn run(context: &Context, args: NodeUpgradeArgs) -> CommandResult {
    let mut job = job(&args)?;
    let id = job.id.clone();
    let attempt = attempt(context, id.as_str()).await.context("cannot read the last rollout")?;
    job.meta.insert(ATTEMPT.into(), attempt.to_string());
    let request = JobRegisterRequest { job: Some(Arc::new(job)), ..JobRegisterRequest::default() };
    let registered = retry::idempotent_write(async || context.client.register_job(&request).await).await;
    let response = registered.context("cannot start the rollout")?;
    terminal::line(format!(
        "Upgrading to {}: `{}` shows the progress",
        args.version,
        context.command("job status", &[id.as_str()])
    ));
    settle_overlaps(context, id.as_str(), &args.pool).await.context("cannot stop earlier rollouts")?;
    warn_of_nodes_left_out(context, &args.pool).await;
    follow(context, &response.eval_id, args.detach, args.verbose).await
}

/// The number of the job's last attempt, or the next number if that attempt has failed on a node.
async fn attempt(context: &Context, id: &str) -> anyhow::Result<u64> {
    let options = QueryOptions::default();
    let (last, _) = match context.client.job(id, &options).await {
        Err(error) if error.is_not_found() => return Ok(1),
        found => found?,
    };
    let (allocs, _) = context.client.job_allocations(id, false, &options).await?;
    let has_failed = allocs.iter().filter(|alloc| alloc.job_version == last.version).any(|alloc| {
        // The task of a withdrawn binary waits for its restart before it fails.
        let has_restarted = alloc.task_states.values().any(|task| task.restarts > 0);
        alloc.client_status == ClientStatus::Failed || alloc.client_status == ClientStatus::Pending && has_restarted
    });
    let number = last.meta.get(ATTEMPT).and_then(|number| number.parse().ok()).unwrap_or(1_u64);
    Ok(number.saturating_add(has_failed.into()))
}

/// Stops the rollouts of single pools that job `id` covers, or they would bring their binaries back.
async fn settle_overlaps(context: &Context, id: &str, pool: &str) -> anyhow::Result<()> {
    let (jobs, _) = context.client.jobs(&QueryOptions { prefix: JOB_PREFIX.into(), ..QueryOptions::default() }).await?;
    let arch = id.rsplit('-').next().unwrap_or_default();
    let is_other =
        |job: &&JobListStub| !job.stop && job.id != id && job.id == format!("{JOB_PREFIX}{}-{arch}", job.node_pool);
    for JobListStub { id: other, node_pool, .. } in jobs.iter().filter(is_other) {
        if pool == "all" {
            retry::idempotent_write(async || context.client.deregister_job(other, DeregisterOptions::default()).await)
                .await?;
            terminal::line(format!("Stopped the earlier rollout {other}"));
        } else if node_pool == "all" {
            terminal::err(format!(
                "An earlier rollout covers these nodes, too: `{}` ends it",
                context.command("job stop", &[&other])
            ));
        }
    }
    Ok(())
}

/// The rollout does not count these nodes. A token that may not list nodes gets no warning.
async fn warn_of_nodes_left_out(context: &Context, pool: &str) {
    if let Ok((nodes, _)) = context.client.nodes(&QueryOptions::default()).await {
        nodes_left_out(&nodes, pool).into_iter().for_each(terminal::err);
    }
}

/// A line for each reason that keeps nodes of the pool out of the rollout.
fn nodes_left_out(nodes: &[NodeListStub], pool: &str) -> Vec<String> {
    let in_pool = nodes.iter().filter(|node| pool == "all" || node.node_pool == pool);
    let (mut with_key, without_key): (Vec<_>, Vec<_>) =
        in_pool.partition(|node| node.drivers.contains_key(orch_driver_upgrade::NAME));
    with_key.retain(|node| node.scheduling_eligibility == Eligibility::Ineligible);
    let reasons = [
        ("accept no upgrades, for lack of `public_keys`", without_key),
        ("are ineligible, and upgrade only once they are eligible", with_key),
    ];
    let line = |(reason, nodes): &(&str, Vec<&NodeListStub>)| {
        Some(format!("Nodes that {reason}: {}, such as {:?}", nodes.len(), nodes.first()?.name))
    };
    reasons.iter().filter_map(line).collect()
}

pub(crate) fn create_key(NodeUpgradeKeyArgs { file }: &NodeUpgradeKeyArgs) -> CommandResult {
    if !file.exists() {
        let pem = SigningKey::generate_pem()?;
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
        let written = created.and_then(|mut created| created.write_all(pem.as_bytes()));
        written.with_context(|| format!("cannot write {}", file.display()))?;
    }
    terminal::line(read_key(file)?.public_key());
    Ok(SUCCESS)
}

fn read_key(path: &Path) -> anyhow::Result<SigningKey> {
    let mut pem = String::new();
    let read = File::open(path).and_then(|file| file.take(KEY_BYTES).read_to_string(&mut pem));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    SigningKey::from_pem(&pem).with_context(|| path.display().to_string())
}

fn job(args: &NodeUpgradeArgs) -> anyhow::Result<Job> {
    let unreadable = || format!("cannot read {}", args.binary.display());
    let sha256 = digest_of(&args.binary).with_context(unreadable)?;
    let release = Release::new(&args.version, &sha256, args.allow_downgrade)?;
    let arch = architecture(&args.binary).with_context(unreadable)?;
    let values = serde_json::json!({
        "pool": args.pool,
        "arch": arch,
        "url": args.url,
        "release": args.version,
        "sha256": sha256,
        "signature": read_key(&args.key)?.sign(&release),
        "allow_downgrade": args.allow_downgrade,
        "disk_mb": (fs::metadata(&args.binary).with_context(unreadable)?.len() >> 20) + 10,
        "max_parallel": args.max_parallel,
        "max_failures": args.max_failures,
        "stage_label": args.stage_label,
        "stages": args.stages,
        "min_healthy_time": args.min_healthy_time,
    });
    let variables = Variables { files: vec![Source::new("options.json", values.to_string())], ..Variables::default() };
    match orch_jobspec::parse(Source::new("upgrade.hcl", JOB), &ParseOptions { variables, ..ParseOptions::default() }) {
        Ok(parsed) => {
            let id = format!("{JOB_PREFIX}{}-{arch}", args.pool);
            Ok(Job { id: id.as_str().into(), name: id, ..parsed.job })
        }
        Err(diagnostics) => bail!("an option is invalid:\n\n{diagnostics}"),
    }
}

/// The value of `cpu.arch` on machines that can run the file; `any` for a script.
fn architecture(path: &Path) -> anyhow::Result<&'static str> {
    let mut header = Vec::new();
    File::open(path)?.take(20).read_to_end(&mut header)?;
    Ok(match header.as_slice() {
        [b'#', b'!', ..] => "any",
        [0x7f, b'E', b'L', b'F', .., machine, 0] if header.len() == 20 => match machine {
            0x03 => "386",
            0x28 => "arm",
            0x3e => "amd64",
            0xb7 => "arm64",
            0xf3 => "riscv64",
            other => bail!("it is a program for the unknown processor {other:#x}"),
        },
        _ => bail!("it is no Linux program: unpack the binary from its archive or package"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ineligible_node_of_the_pool_is_named() {
        let node = |name: &str, pool: &str, eligibility: &str| {
            let drivers = serde_json::json!({ orch_driver_upgrade::NAME: {} });
            serde_json::json!({"Name": name, "NodePool": pool, "SchedulingEligibility": eligibility, "Drivers": drivers})
        };
        let nodes = [node("a", "shops", "eligible"), node("b", "lab", "ineligible"), node("c", "shops", "ineligible")];
        let nodes = nodes.map(|node| serde_json::from_value(node).unwrap());
        let expected = r#"Nodes that are ineligible, and upgrade only once they are eligible: 1, such as "c""#;
        assert_eq!(nodes_left_out(&nodes, "shops"), [expected]);
    }
}
