//! `orch volume create` and `orch volume register`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::QueryOptions;
use orch_api::volume::HostVolumeWriteResponse;
use orch_model::volume::VolumeState;
use orch_render::volume_file::{self, VolumeSpec};

use super::archive;
use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

const PENDING: &str = VolumeState::Pending.as_str();

/// Time for a node to report a volume that has just been filled.
const REPORT_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeWriteArgs {
    /// File with the specification (- for standard input)
    path: PathBuf,
    /// ID of an existing volume to update
    #[arg(long)]
    id: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeCreateArgs {
    #[command(flatten)]
    spec: VolumeWriteArgs,
    /// Fill the new host volume before any job can use it: from a file, - for standard input, or s3://BUCKET/KEY
    #[arg(long, value_name = "ARCHIVE", conflicts_with = "id")]
    from: Option<PathBuf>,
}

pub(super) async fn create(context: &Context, VolumeCreateArgs { spec, from }: VolumeCreateArgs) -> CommandResult {
    if let Some(source) = from {
        return create_filled(context, &spec, &source).await;
    }
    match read_volume(context, &spec)? {
        (context, VolumeSpec::Host(volume)) => {
            print_result(context.client.create_host_volume(*volume).await?, "Created")
        }
        (context, VolumeSpec::Csi(volume)) => {
            let asked = (volume.name.clone(), volume.parameters.clone());
            for volume in context.client.create_csi_volume(*volume).await?.volumes {
                if (&volume.name, &volume.parameters) != (&asked.0, &asked.1) {
                    terminal::err(format!("Warning: volume {:?} exists, and keeps its name and parameters", volume.id));
                }
                terminal::line(format!("Created external volume {} with ID {}", volume.external_id, volume.id));
            }
            Ok(SUCCESS)
        }
    }
}

/// Creates a host volume with the files of an archive. After a failure, the volume is removed again.
async fn create_filled(context: &Context, spec: &VolumeWriteArgs, source: &Path) -> CommandResult {
    let stdin = Path::new("-");
    ensure!(spec.path != stdin || source != stdin, "the specification and the archive cannot both be standard input");
    let (context, VolumeSpec::Host(volume)) = read_volume(context, spec)? else {
        bail!("-from fills host volumes: a CSI volume begins with `snapshot_id` or `clone_id`");
    };
    let files = archive::open(source).await?;
    let response = context.client.create_host_volume_for_import(*volume).await?;
    let created = response.volume.as_ref().context("the response contains no volume")?;
    if let Err(error) = archive::fill(&context, &created.id, &created.name, files).await {
        let outcome = match context.client.erase_host_volume(&created.id, false).await {
            Ok(_) => "no volume was created".to_owned(),
            Err(_) => {
                format!("volume {} remains: repeat the import with `orch volume import`, or delete it", created.id)
            }
        };
        return Err(error.context(outcome));
    }
    let mut options = QueryOptions::default();
    loop {
        let (volume, meta) = context.client.host_volume(&created.id, &options).await?;
        if volume.state != PENDING {
            return print_result(HostVolumeWriteResponse { volume: Some(volume), ..response }, "Created");
        }
        ensure!(meta.index > options.index, "volume {} is filled, but its node has not reported that", created.id);
        options = QueryOptions { index: meta.index, wait: Some(REPORT_TIME), ..options };
    }
}

pub(super) async fn register(context: &Context, args: VolumeWriteArgs) -> CommandResult {
    match read_volume(context, &args)? {
        (context, VolumeSpec::Host(volume)) => {
            print_result(context.client.register_host_volume(*volume).await?, "Registered")
        }
        (context, VolumeSpec::Csi(volume)) => {
            let done = format!("Volume {:?} registered", volume.id);
            context.client.register_csi_volume(*volume).await?;
            terminal::line(done);
            Ok(SUCCESS)
        }
    }
}

/// Reads the specification. The context is in the namespace that it names.
fn read_volume(context: &Context, args: &VolumeWriteArgs) -> anyhow::Result<(Context, VolumeSpec)> {
    let mut spec = volume_file::decode(spec_file::read(&args.path)?)?;
    let (own_id, namespace) = match &mut spec {
        VolumeSpec::Host(volume) => (&mut volume.id, &volume.namespace),
        VolumeSpec::Csi(volume) => (&mut volume.id, &volume.namespace),
    };
    match &args.id {
        Some(id) if !own_id.is_empty() && own_id != id => bail!("-id differs from the ID in the file, {own_id}"),
        Some(id) => own_id.clone_from(id),
        None => {}
    }
    let context = if namespace.is_empty() { context.clone() } else { context.in_namespace(namespace) };
    if let VolumeSpec::Csi(volume) = &spec {
        ensure!(!volume.id.is_empty(), "a CSI volume needs an `id`");
        // The ID is a part of the request's path.
        orch_model::csi::check_id(&volume.id).map_err(|why| anyhow::anyhow!("the `id` of a CSI volume {why}"))?;
    }
    Ok((context, spec))
}

pub(super) fn print_result(response: HostVolumeWriteResponse, action: &str) -> CommandResult {
    if !response.warnings.is_empty() {
        terminal::err(format!("Warning: {}", response.warnings));
    }
    let volume = response.volume.context("the response contains no volume")?;
    terminal::line(format!(
        "{action} host volume {} with ID {} on node {}, state {}",
        volume.name, volume.id, volume.node_id, volume.state
    ));
    Ok(SUCCESS)
}
