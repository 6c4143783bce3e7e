//! `orch volume create` and `orch volume register`.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use orch_api::volume::HostVolumeWriteResponse;

use super::spec::{self, VolumeSpec};
use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeWriteArgs {
    /// File with the specification (- for standard input)
    path: PathBuf,
    /// ID of an existing volume to update
    #[arg(long)]
    id: Option<String>,
}

pub(super) async fn create(context: &Context, args: VolumeWriteArgs) -> CommandResult {
    match read_volume(context, &args)? {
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
    let mut spec = spec::decode(spec_file::read(&args.path)?)?;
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
        anyhow::ensure!(!volume.id.is_empty(), "a CSI volume needs an `id`");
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
