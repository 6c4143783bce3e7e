//! Finds, takes over and deletes the volumes of a project.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{bail, ensure};
use orch_api::apps::SubmittedVolume;
use orch_api::client::{Error, QueryOptions};
use orch_api::csi::CsiVolume;
use orch_api::{HostVolume, HostVolumeStub};
use orch_compose::Project;
use orch_import::{Volume, VolumeKind};
use orch_model::Job;
use orch_model::apps::volume_alias;
use orch_render::volume_file::VolumeSpec;

use super::engine::LocalEngine;
use super::home::Home;
use super::lifecycle::{self, Grace};
use super::prepare::Prepared;
use super::report;
use super::running::{Deployed, jobs_with_prefix};
use crate::commands::imported::volumes::{delete_host_volume, list};
use crate::commands::volume::{erasing_command, is_erased_by_deletion};
use crate::context::Context;
use crate::terminal;

/// The volumes of a project that the cluster lacks.
#[derive(Default)]
pub(super) struct Missing {
    pub(super) on_hosts: Vec<SubmittedVolume>,
    pub(super) shares: Vec<CsiVolume>,
}

/// Whether `volume` is the one that the files call `name`. It has an alias if another namespace had that name first.
pub(super) fn is_named(volume: &HostVolumeStub, name: &str) -> bool {
    volume.name == name || volume.name == volume_alias(name, &volume.namespace)
}

pub(super) fn mounts(job: &Job, name: &str) -> bool {
    let mut requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
    requests.any(|request| request.source == name && request.r#type != "csi")
}

/// Decides about all volumes, before anything is written.
pub(super) async fn find_missing(
    context: &Context,
    wanted: &[Volume],
    existing: &[HostVolumeStub],
    home: &Home,
    engine: Option<LocalEngine>,
) -> anyhow::Result<Missing> {
    let mut missing = Missing::default();
    for volume in wanted {
        let name = &volume.name;
        let spec = match VolumeSpec::of(volume)? {
            VolumeSpec::Host(spec) => spec,
            VolumeSpec::Csi(share) => {
                match context.client.csi_volume(name, &QueryOptions::default()).await {
                    Err(error) if error.is_not_found() => missing.shares.push(*share),
                    found => drop(found?),
                }
                continue;
            }
        };
        match existing.iter().filter(|existing| is_named(existing, name)).collect::<Vec<_>>()[..] {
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
        let node_id = home.node.id.clone();
        let definition = match (of_engine, volume.kind) {
            (Some(host_path), _) => {
                let HostVolume { name, requested_capabilities, .. } = *spec;
                HostVolume { name, node_id, requested_capabilities, host_path, ..Default::default() }
            }
            (None, VolumeKind::External) => {
                bail!("the external volume {name:?} does not exist: `orch volume create` makes one")
            }
            (None, VolumeKind::Registered) => HostVolume { node_id, ..*spec },
            (None, VolumeKind::Created | VolumeKind::Share | VolumeKind::Provisioned) => *spec,
        };
        let (neighbours, home) = (volume.neighbours.clone(), home.node.id.clone());
        missing.on_hosts.push(SubmittedVolume { volume: Some(definition), neighbours, home });
    }
    Ok(missing)
}

/// Fails if a service would start without the data that it has in an unnamed volume.
pub(super) fn check_unnamed(deployed: &Deployed, prepared: &Prepared) -> anyhow::Result<()> {
    let conversion = &prepared.translation.conversion;
    for HostVolumeStub { name, .. } in &prepared.existing {
        let Some(service) = deployed.project.service_of_volume(name) else { continue };
        ensure!(
            !conversion.transient_volumes.contains(name),
            "service {service:?} could run twice, so it would lose the data in {name:?}: use a named volume, or discard the data with -V"
        );
        let mut tasks = deployed.jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
        let is_known = prepared.engine.is_some() || tasks.any(|task| task.name == service);
        ensure!(
            is_known || conversion.volumes.iter().any(|volume| volume.name == *name),
            "only the image of service {service:?} tells where {name:?} belongs: run this on its node, or discard the data with -V"
        );
    }
    Ok(())
}

/// Stops the selected services that have unnamed volumes, and deletes those.
pub(super) async fn discard_unnamed(
    context: &Context,
    deployed: &mut Deployed,
    prepared: &mut Prepared,
) -> anyhow::Result<()> {
    let project = &deployed.project;
    let discarded: Vec<_> =
        prepared.existing.extract_if(.., |volume| project.service_of_volume(&volume.name).is_some()).collect();
    let services = discarded.iter().filter_map(|volume| project.service_of_volume(&volume.name));
    let groups: BTreeSet<String> = services.map(|service| project.location(service).1.to_owned()).collect();
    if !groups.is_empty() {
        lifecycle::stop_groups(context, deployed, &Vec::from_iter(groups), Grace::default()).await?;
    }
    for volume in &discarded {
        report(context, "Volume", &volume.name, &delete_host_volume(context, volume).await?);
    }
    Ok(())
}

/// Deletes the project's volumes without a name, and those in `named`. Its jobs must be gone.
pub(super) async fn delete(context: &Context, project: &Project, named: &[String]) -> anyhow::Result<()> {
    let mut volumes = match list(context).await {
        // A token without rights to volumes has made none.
        Err(error) if named.is_empty() && error.downcast_ref().is_some_and(Error::is_refusal) => Vec::new(),
        listed => listed?,
    };
    // A file can keep the data of a volume without a name by declaring it under the name that it has.
    let declared = project.volume_names();
    volumes.retain(|volume| {
        let is_unnamed = project.is_unnamed_volume(&volume.name) && !declared.contains(&volume.name);
        is_unnamed || named.iter().any(|name| is_named(volume, name))
    });
    if volumes.is_empty() {
        return Ok(());
    }
    // The servers protect only a volume that is mounted now. A stopped job expects its data too.
    let others = jobs_with_prefix(context, String::new()).await?;
    for volume in &volumes {
        let name = &volume.name;
        let twins = volumes.iter().filter(|other| other.name == *name).count();
        ensure!(twins == 1, "several nodes have a volume {name:?}: delete them by their IDs");
        if let Some((_, user)) = others.iter().find(|(_, job)| mounts(job, name)) {
            terminal::err(format!(" ! Volume  {name}  Kept, because the job {:?} uses it", user.id.as_str()));
            continue;
        }
        if is_erased_by_deletion(volume) {
            let command = erasing_command(context, &volume.namespace, std::slice::from_ref(name));
            terminal::err(format!(" ! Volume  {name}  Kept, because it has no trash. To erase it: {command}"));
            continue;
        }
        report(context, "Volume", name, &delete_host_volume(context, volume).await?);
    }
    Ok(())
}
