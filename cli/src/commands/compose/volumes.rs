//! Creates, takes over and deletes the volumes of a project.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::QueryOptions;
use orch_api::{HostVolume, HostVolumeStub};
use orch_compose::{Project, Volume, VolumeKind};
use orch_hcl::Source;

use super::engine::LocalEngine;
use super::home::Home;
use super::report;
use crate::commands::volume::spec::{self, VolumeSpec};
use crate::context::Context;
use crate::output::short_id;
use crate::terminal;

/// The host volumes of the namespace.
pub(super) async fn list(context: &Context) -> anyhow::Result<Vec<HostVolumeStub>> {
    Ok(context.client.host_volumes(&QueryOptions::default(), &[]).await.context("cannot list the volumes")?.0)
}

/// A write that gives the cluster a missing volume.
pub(super) enum Missing {
    Create(Box<HostVolume>),
    Register(Box<HostVolume>),
    /// The engine's volume of the same name.
    TakeOver(Box<HostVolume>),
    Share(Box<orch_api::csi::CsiVolume>),
}

/// Decides about all volumes, before anything is written.
pub(super) async fn find_missing(
    context: &Context,
    wanted: &[Volume],
    existing: &[HostVolumeStub],
    home: &Home,
    engine: Option<LocalEngine>,
) -> anyhow::Result<Vec<Missing>> {
    let mut missing = Vec::new();
    for volume in wanted {
        let name = &volume.name;
        let mut spec = match spec::decode(Source::new(format!("{name}.volume.hcl"), &volume.text))? {
            VolumeSpec::Host(spec) => spec,
            VolumeSpec::Csi(share) => {
                match context.client.csi_volume(name, &QueryOptions::default()).await {
                    Err(error) if error.is_not_found() => missing.push(Missing::Share(share)),
                    found => drop(found?),
                }
                continue;
            }
        };
        match existing.iter().filter(|existing| existing.name == *name).collect::<Vec<_>>()[..] {
            [] => {}
            [stored] if volume.kind == VolumeKind::Registered => {
                let path = context.client.host_volume(&stored.id, &QueryOptions::default()).await?.0.host_path;
                ensure!(
                    Path::new(&path) == Path::new(&spec.host_path),
                    "the volume {name:?} is the directory {path}, not the file's `device`: run `down -v` first"
                );
                continue;
            }
            [_] => continue,
            // The service would start on either, with different data.
            _ => bail!("several nodes have a volume {name:?}: `orch volume status` lists them"),
        }
        spec.node_id.clone_from(&home.node.id);
        let of_engine = match engine.filter(|_| volume.kind != VolumeKind::Registered) {
            Some(engine) => engine.volume_directory(name).await?,
            None => None,
        };
        if engine.is_none() && volume.kind == VolumeKind::Created && LocalEngine::has_volume(home.engine, name).await {
            let node = &home.node.name;
            terminal::err(format!(
                "warning: {name:?} starts empty on node {node:?}, without the data in this machine's engine"
            ));
        }
        missing.push(match (of_engine, volume.kind) {
            (Some(host_path), _) => {
                let HostVolume { name, node_id, requested_capabilities, .. } = *spec;
                Missing::TakeOver(Box::new(HostVolume {
                    name,
                    node_id,
                    requested_capabilities,
                    host_path,
                    ..Default::default()
                }))
            }
            (None, VolumeKind::External) => {
                bail!("the external volume {name:?} does not exist: `orch volume create` makes one")
            }
            (None, VolumeKind::Registered) => Missing::Register(spec),
            (None, VolumeKind::Created | VolumeKind::Share) => Missing::Create(spec),
        });
    }
    Ok(missing)
}

pub(super) async fn provide(context: &Context, missing: Vec<Missing>) -> anyhow::Result<()> {
    let client = &context.client;
    for volume in missing {
        let (name, action, written) = match volume {
            Missing::Create(spec) => (spec.name.clone(), "Created", client.create_host_volume(*spec).await.map(drop)),
            Missing::Register(spec) => {
                (spec.name.clone(), "Registered", client.register_host_volume(*spec).await.map(drop))
            }
            Missing::TakeOver(spec) => {
                (spec.name.clone(), "Taken over", client.register_host_volume(*spec).await.map(drop))
            }
            Missing::Share(spec) => (spec.id.clone(), "Registered", client.register_csi_volume(*spec).await.map(drop)),
        };
        written.with_context(|| format!("cannot provide the volume {name:?}"))?;
        report(context, "Volume", &name, action);
    }
    Ok(())
}

/// Deletes the host volumes that are not external.
pub(super) async fn delete(context: &Context, project: &Project) -> anyhow::Result<()> {
    let existing = list(context).await?;
    for name in project.own_volume_names() {
        let found: Vec<_> = existing.iter().filter(|volume| volume.name == name).collect();
        ensure!(found.len() <= 1, "several nodes have a volume {name:?}: delete them by their IDs");
        let Some(volume) = found.first() else { continue };
        let deleted = context.client.delete_host_volume(&volume.id, false).await;
        let data = deleted.with_context(|| format!("cannot delete the volume {name:?}"))?.data.unwrap_or_default();
        let state = match data.trashed {
            Some(entry) => format!("Removed; to undo this: orch volume trash restore {}", short_id(&entry.volume.id)),
            None if data.kept_path.is_empty() => "Removed".to_owned(),
            None => format!("Deregistered; its data stays in {}", data.kept_path),
        };
        report(context, "Volume", &name, &state);
    }
    Ok(())
}
