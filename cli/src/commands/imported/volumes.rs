//! Gives the cluster the volumes that a translation needs.

use std::collections::BTreeMap;

use anyhow::Context as _;
use orch_api::client::{Error, ErrorCode, QueryOptions};
use orch_api::{HostVolume, HostVolumeStub};

use crate::context::Context;
use crate::output::short_id;

/// The host volumes of the namespace.
pub(crate) async fn list(context: &Context) -> anyhow::Result<Vec<HostVolumeStub>> {
    Ok(context.client.host_volumes(&QueryOptions::default(), &[]).await.context("cannot list the volumes")?.0)
}

/// A write that gives the cluster a missing volume.
pub(crate) enum Missing {
    /// With the names of its neighbours.
    Create(Box<HostVolume>, Vec<String>),
    Register(Box<HostVolume>),
    Share(Box<orch_api::csi::CsiVolume>),
    Provision(Box<orch_api::csi::CsiVolume>),
}

impl Missing {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Create(spec, _) | Self::Register(spec) => &spec.name,
            Self::Share(spec) | Self::Provision(spec) => &spec.id,
        }
    }
}

/// `report` gets the name of each volume, and what was done.
pub(crate) async fn provide(
    context: &Context,
    mut missing: Vec<Missing>,
    existing: &[HostVolumeStub],
    report: &dyn Fn(&str, &str),
) -> anyhow::Result<()> {
    let client = &context.client;
    let mut nodes: BTreeMap<String, String> =
        existing.iter().map(|volume| (volume.name.clone(), volume.node_id.clone())).collect();
    // New volumes follow those whose node is given.
    missing.sort_by_key(|volume| match volume {
        Missing::Create(spec, _) => 1 + u8::from(spec.constraints.is_empty()),
        Missing::Register(_) | Missing::Share(_) | Missing::Provision(_) => 0,
    });
    for volume in missing {
        let (name, action, written) = match volume {
            Missing::Create(spec, neighbours) => {
                let beside = neighbours.iter().find_map(|name| nodes.get(name));
                (spec.name.clone(), "Created", create(context, *spec, beside).await)
            }
            Missing::Register(spec) => {
                (spec.name.clone(), "Registered", client.register_host_volume(*spec).await.map(|done| done.volume))
            }
            Missing::Provision(spec) => {
                (spec.id.clone(), "Created", client.create_csi_volume(*spec).await.map(|_| None))
            }
            Missing::Share(spec) => {
                (spec.id.clone(), "Registered", client.register_csi_volume(*spec).await.map(|_| None))
            }
        };
        let is_taken = written.as_ref().is_err_and(|error| error.code() == ErrorCode::VolumeNameTaken);
        let advice = if is_taken { ", whose name another namespace has on the node: choose another name" } else { "" };
        let written = written.with_context(|| format!("cannot provide the volume {name:?}{advice}"))?;
        report(&name, action);
        nodes.extend(written.map(|volume| (name, volume.node_id)));
    }
    Ok(())
}

/// Creates a volume on the node of a neighbour; else on the node that it names; else on one that meets its constraints.
async fn create(context: &Context, mut spec: HostVolume, beside: Option<&String>) -> Result<Option<HostVolume>, Error> {
    if let Some(node) = beside {
        spec.node_id.clone_from(node);
    }
    let created = match context.client.create_host_volume(spec.clone()).await {
        Err(error) if beside.is_none() && error.code() == ErrorCode::VolumeConstraint => {
            context.client.create_host_volume(HostVolume { node_id: String::new(), ..spec }).await
        }
        created => created,
    };
    Ok(created?.volume)
}

/// Returns what has become of its data.
pub(crate) async fn delete_host_volume(context: &Context, volume: &HostVolumeStub) -> anyhow::Result<String> {
    let name = &volume.name;
    let deleted = context.client.delete_host_volume(&volume.id, false).await;
    let data = deleted.with_context(|| format!("cannot delete the volume {name:?}"))?.data.unwrap_or_default();
    Ok(match data.trashed {
        Some(entry) => {
            format!("Removed; to undo this: {}", context.command("volume trash restore", &[short_id(&entry.volume.id)]))
        }
        None if data.kept_path.is_empty() => "Removed".to_owned(),
        None => format!("Deregistered; its data stays in {}", data.kept_path),
    })
}
