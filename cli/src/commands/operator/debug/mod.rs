//! `orch operator debug`.

mod capture;
mod redact;

use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::{OptionFuture, join_all};
use orch_api::AgentMembers;
use orch_api::client::{LogExportRequest, MonitorRequest, QueryOptions};
use tokio::signal::unix::{SignalKind, signal};

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};
use capture::{AgentCaptureOptions, Capture, Target};

#[derive(Debug, clap::Args)]
pub(crate) struct OperatorDebugArgs {
    /// How long to follow the logs; Ctrl-C ends it sooner
    #[arg(long, value_name = "duration", default_value = "5m", value_parser = parse_duration)]
    duration: Duration,
    /// Time between two records of the cluster's state
    #[arg(long, value_name = "duration", default_value = "30s", value_parser = parse_duration)]
    interval: Duration,
    /// Level of the logs
    #[arg(long, value_name = "level", default_value = "debug", ignore_case = true)]
    #[arg(value_parser = ["trace", "debug", "info", "warn", "error"])]
    log_level: String,
    /// Name the source file and line of each message
    #[arg(long)]
    log_include_location: bool,
    /// Add the log_file of each agent
    #[arg(long)]
    log_file_export: bool,
    /// Add this much of the journal of each agent's service orch
    #[arg(long, value_name = "duration", value_parser = parse_duration, conflicts_with = "log_file_export")]
    log_lookback: Option<Duration>,
    /// Add a CPU profile of each agent that is this long
    #[arg(long, value_name = "duration", value_parser = parse_duration)]
    pprof_duration: Option<Duration>,
    /// IDs of nodes or their prefixes, comma-separated, or all
    #[arg(long, value_name = "ids", default_value = "all")]
    node_id: String,
    /// With all nodes: only those of this class
    #[arg(long, value_name = "class")]
    node_class: Option<String>,
    /// With all nodes: at most so many; 0 is no limit
    #[arg(long, value_name = "n", default_value_t = 10)]
    max_nodes: usize,
    /// Names of servers or leader, comma-separated, or all
    #[arg(long, value_name = "names", default_value = "all")]
    server_id: String,
    /// Read the state of the agent's own server, which works without a leader
    #[arg(long)]
    stale: bool,
    /// Write the files below this directory, instead of an archive into the current one
    #[arg(long, value_name = "path")]
    output: Option<PathBuf>,
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let nanos = orch_hcl::duration::parse(text).ok().and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).filter(|duration| duration.as_secs() > 0).ok_or("must be a duration of at least 1s")
}

pub(crate) async fn run(context: &Context, args: OperatorDebugArgs) -> CommandResult {
    // Without the agent or a valid token, the archive would hold only errors.
    context.client.agent_self().await.context("cannot read the agent's configuration")?;
    let name = jiff::Timestamp::now().strftime("orch-debug-%F-%H%M%SZ").to_string();
    let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
    let directory = args.output.as_deref().unwrap_or(scratch.path()).join(&name);
    ensure!(!directory.exists(), "{} exists already", directory.display());
    let targets = [args.servers(context).await, args.nodes(context).await?].concat();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;
    terminal::line(format!("Recording the cluster and {} log(s) for {:?}", targets.len(), args.duration));
    let capture = Capture::new(&context.client, &directory, args.stale);
    let mut terminations = signal(SignalKind::terminate()).context("cannot handle signals")?;
    tokio::select! {
        recorded = args.record(&capture, &targets) => recorded?,
        _interrupt = tokio::signal::ctrl_c() => {}
        _ = terminations.recv() => {}
    }
    let failures = capture.finish()?;
    if failures > 0 {
        terminal::err(format!("{failures} request(s) failed: errors.txt has the reasons"));
    }
    if args.output.is_some() {
        terminal::line(format!("Created debug directory: {}", directory.display()));
    } else {
        pack(&directory, &name).with_context(|| format!("cannot write {name}.tar.gz"))?;
        terminal::line(format!("Created debug archive: {name}.tar.gz"));
    }
    Ok(SUCCESS)
}

impl OperatorDebugArgs {
    async fn record(&self, capture: &Capture<'_>, targets: &[Target]) -> anyhow::Result<()> {
        let end = tokio::time::Instant::now() + self.duration;
        let journal = self.log_lookback.map(|age| LogExportRequest {
            service_name: "orch".to_owned(),
            since: format!("{}s", age.as_secs()),
            ..LogExportRequest::default()
        });
        let wanted = AgentCaptureOptions {
            log: MonitorRequest {
                level: self.log_level.to_lowercase(),
                with_location: self.log_include_location,
                ..MonitorRequest::default()
            },
            past_log: journal.or_else(|| self.log_file_export.then(LogExportRequest::default)),
        };
        let logs = join_all(targets.iter().map(|target| capture.agent(target, &wanted, end)));
        let states = async {
            capture.cluster().await?;
            for number in 0.. {
                capture.state(number).await?;
                if tokio::time::timeout_at(end, tokio::time::sleep(self.interval)).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        let profiles = OptionFuture::from(
            self.pprof_duration.map(|duration| capture.profiles(targets, duration.min(self.duration))),
        );
        let (logs, states, _) = tokio::join!(logs, states, profiles);
        logs.into_iter().chain([states]).collect()
    }

    /// If the members cannot be listed, the result is empty, and the members' file in the archive has the error.
    async fn servers(&self, context: &Context) -> Vec<Target> {
        if self.server_id != "all" {
            return items(&self.server_id).map(|name| Target::Server(name.to_owned())).collect();
        }
        let AgentMembers { members, server_region, .. } = context.client.agent_members().await.unwrap_or_default();
        let own = members.into_iter().filter(|member| member.tags.get("region") == Some(&server_region));
        own.map(|member| Target::Server(member.name)).collect()
    }

    /// Fails only for a node that the user has named.
    async fn nodes(&self, context: &Context) -> anyhow::Result<Vec<Target>> {
        if self.node_id != "all" {
            let found = join_all(items(&self.node_id).map(|prefix| resolve::node(context, prefix))).await;
            return found.into_iter().map(|node| Ok(Target::Client(node?.id))).collect();
        }
        let listed = context.client.nodes(&QueryOptions { stale: true, ..QueryOptions::default() }).await;
        let mut nodes = listed.map(|(nodes, _)| nodes).unwrap_or_default();
        nodes.retain(|node| self.node_class.as_ref().is_none_or(|class| node.node_class == *class));
        nodes.sort_by_key(|node| node.status != orch_model::node::NodeStatus::Ready);
        let limit = if self.max_nodes == 0 { usize::MAX } else { self.max_nodes };
        Ok(nodes.into_iter().take(limit).map(|node| Target::Client(node.id)).collect())
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn pack(directory: &Path, name: &str) -> std::io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(format!("{name}.tar.gz"))?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    archive.append_dir_all(name, directory)?;
    archive.into_inner()?.finish().map(drop)
}
