//! Creates, takes over and deletes the volumes of a project.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::{Error, QueryOptions};
use orch_api::{HostVolume, HostVolumeStub};
use orch_compose::{Project, Volume, VolumeKind};
use orch_hcl::Source;
use orch_model::Job;

use super::engine::LocalEngine;
use super::home::Home;
use super::report;
use super::running::jobs_with_prefix;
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
    /// With the names of its neighbours.
    Create(Box<HostVolume>, Vec<String>),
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
            (None, VolumeKind::Created | VolumeKind::Share) => Missing::Create(spec, volume.neighbours.clone()),
        });
    }
    Ok(missing)
}

pub(super) async fn provide(
    context: &Context,
    mut missing: Vec<Missing>,
    existing: &[HostVolumeStub],
) -> anyhow::Result<()> {
    let client = &context.client;
    let mut nodes: BTreeMap<String, String> =
        existing.iter().map(|volume| (volume.name.clone(), volume.node_id.clone())).collect();
    // New volumes follow those whose node is given.
    missing.sort_by_key(|volume| match volume {
        Missing::Create(spec, _) => 1 + u8::from(spec.constraints.is_empty()),
        Missing::Register(_) | Missing::TakeOver(_) | Missing::Share(_) => 0,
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
            Missing::TakeOver(spec) => {
                (spec.name.clone(), "Taken over", client.register_host_volume(*spec).await.map(|done| done.volume))
            }
            Missing::Share(spec) => {
                (spec.id.clone(), "Registered", client.register_csi_volume(*spec).await.map(|_| None))
            }
        };
        let written = written.with_context(|| format!("cannot provide the volume {name:?}"))?;
        report(context, "Volume", &name, action);
        nodes.extend(written.map(|volume| (name, volume.node_id)));
    }
    Ok(())
}

/// Creates a volume on the node of a neighbour; else at home; else on a node that meets its constraints.
async fn create(context: &Context, mut spec: HostVolume, beside: Option<&String>) -> Result<Option<HostVolume>, Error> {
    if let Some(node) = beside {
        spec.node_id.clone_from(node);
    }
    let is_excluded = |error: &Error| {
        let message = error.to_string();
        message.contains("no node can hold") && spec.constraints.iter().any(|rule| message.contains(&rule.l_target))
    };
    let created = match context.client.create_host_volume(spec.clone()).await {
        Err(error) if beside.is_none() && is_excluded(&error) => {
            context.client.create_host_volume(HostVolume { node_id: String::new(), ..spec }).await
        }
        created => created,
    };
    Ok(created?.volume)
}

/// Deletes the project's volumes without a name, and those in `named`. Its jobs must be gone.
pub(super) async fn delete(context: &Context, project: &Project, named: &[String]) -> anyhow::Result<()> {
    let mut volumes = match list(context).await {
        // A token without rights to volumes has made none.
        Err(error) if named.is_empty() && error.downcast_ref().is_some_and(Error::is_refusal) => Vec::new(),
        listed => listed?,
    };
    volumes.retain(|volume| named.contains(&volume.name) || project.is_unnamed_volume(&volume.name));
    if volumes.is_empty() {
        return Ok(());
    }
    // The servers protect only a volume that is mounted now. A stopped job expects its data too.
    let others = jobs_with_prefix(context, String::new()).await?;
    for volume in &volumes {
        let name = &volume.name;
        let twins = volumes.iter().filter(|other| other.name == *name).count();
        ensure!(twins == 1, "several nodes have a volume {name:?}: delete them by their IDs");
        let mounts = |job: &Job| {
            let mut requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
            requests.any(|request| request.source == *name && request.r#type != "csi")
        };
        if let Some((_, user)) = others.iter().find(|(_, job)| mounts(job)) {
            terminal::err(format!(" ! Volume  {name}  Kept, because the job {:?} uses it", user.id.as_str()));
            continue;
        }
        let deleted = context.client.delete_host_volume(&volume.id, false).await;
        let data = deleted.with_context(|| format!("cannot delete the volume {name:?}"))?.data.unwrap_or_default();
        let state = match data.trashed {
            Some(entry) => format!("Removed; to undo this: orch volume trash restore {}", short_id(&entry.volume.id)),
            None if data.kept_path.is_empty() => "Removed".to_owned(),
            None => format!("Deregistered; its data stays in {}", data.kept_path),
        };
        report(context, "Volume", name, &state);
    }
    Ok(())
}
