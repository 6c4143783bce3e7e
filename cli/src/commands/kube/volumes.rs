//! Compares the volumes of a translation with those of the cluster, and deletes those of claims.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::QueryOptions;
use orch_api::{HostVolume, HostVolumeStub};
use orch_import::VolumeKind;
use orch_kube::{ClaimedVolume, Translation};
use orch_model::node::NodeStatus;
use orch_render::volume_file::VolumeSpec;

use crate::commands::imported::volumes::{self, Missing};
use crate::commands::volume::is_erased_by_deletion;
use crate::context::Context;
use crate::terminal;

/// The volumes of the namespace.
#[derive(Default)]
pub(super) struct Existing {
    pub(super) on_hosts: Vec<HostVolumeStub>,
    pub(super) of_plugins: BTreeSet<String>,
}

impl Existing {
    pub(super) async fn read(context: &Context) -> anyhow::Result<Self> {
        let (of_plugins, _) =
            context.client.csi_volumes(&QueryOptions::default(), &[]).await.context("cannot list the CSI volumes")?;
        Ok(Self {
            on_hosts: volumes::list(context).await?,
            of_plugins: of_plugins.into_iter().map(|volume| volume.id).collect(),
        })
    }

    /// The names of the volumes of a claim.
    pub(super) fn of_claim(&self, claim: &ClaimedVolume) -> Vec<&str> {
        let is_meant = |name: &&str| match name.strip_prefix(&claim.name) {
            Some(index) if claim.is_per_instance => index.starts_with('['),
            rest => rest == Some(""),
        };
        self.on_hosts
            .iter()
            .map(|volume| &*volume.name)
            .chain(self.of_plugins.iter().map(String::as_str))
            .filter(is_meant)
            .collect()
    }

    /// The names of the volumes whose data is erased with these claims.
    fn without_trash(&self, claims: &[ClaimedVolume]) -> Vec<&str> {
        let names = claims.iter().filter(|claim| !claim.is_retained).flat_map(|claim| self.of_claim(claim));
        let on_host = |name: &str| self.on_hosts.iter().find(|volume| volume.name == name);
        names.filter(|name| on_host(name).is_none_or(is_erased_by_deletion)).collect()
    }
}

/// Fails if a claim would move to other storage, where its data is not.
pub(super) async fn find_missing(
    context: &Context,
    translation: &Translation,
    existing: &Existing,
) -> anyhow::Result<Vec<Missing>> {
    let mut on_hosts: BTreeMap<&str, Vec<&HostVolumeStub>> = BTreeMap::new();
    existing.on_hosts.iter().for_each(|volume| on_hosts.entry(&volume.name).or_default().push(volume));
    let mut missing = Vec::new();
    for volume in &translation.volumes {
        let name = &volume.name;
        let on_host = on_hosts.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let is_csi = existing.of_plugins.contains(name);
        // The workload would start on either, with different data.
        ensure!(on_host.len() <= 1, "several nodes have a volume {name:?}: `orch volume status` lists them");
        if volume.kind == VolumeKind::Created && !on_host.is_empty() {
            continue;
        }
        let is_same = match (VolumeSpec::of(volume)?, on_host) {
            (VolumeSpec::Host(spec), []) if !is_csi => {
                missing.push(if volume.kind == VolumeKind::Created {
                    Missing::Create(spec, volume.neighbours.clone())
                } else {
                    let node_id = node_of(context, name, translation.hosts.get(name)).await?;
                    Missing::Register(Box::new(HostVolume { node_id, ..*spec }))
                });
                continue;
            }
            (VolumeSpec::Csi(spec), []) if !is_csi => {
                missing.push(if volume.kind == VolumeKind::Share {
                    Missing::Share(spec)
                } else {
                    Missing::Provision(spec)
                });
                continue;
            }
            (VolumeSpec::Host(spec), [stored]) => {
                let (stored, _) = context.client.host_volume(&stored.id, &QueryOptions::default()).await?;
                Path::new(&stored.host_path) == Path::new(&spec.host_path)
            }
            (VolumeSpec::Csi(spec), _) if is_csi => {
                let (stored, _) = context.client.csi_volume(name, &QueryOptions::default()).await?;
                stored.plugin_id == spec.plugin_id
                    && ["", &stored.external_id].contains(&&*spec.external_id)
                    && spec.context.iter().all(|(key, value)| stored.context.get(key) == Some(value))
            }
            _ => false,
        };
        ensure!(
            is_same,
            "the volume {name:?} has the data of a claim that would now get other storage. If a new PersistentVolume is meant for \
             another claim, give it a `claimRef`; if this claim is to start anew, give it another name"
        );
    }
    for volume in &missing {
        if let Some((namespace, other)) = other_holder(context, translation, volume).await? {
            bail!(
                "the volume {:?} would get the storage of the volume {other:?} in the namespace {namespace:?}, which has the data \
                 of another claim. Give each PersistentVolume a `claimRef`; or, if that claim is gone, delete its volume first",
                volume.name()
            );
        }
    }
    Ok(missing)
}

/// The namespace and name of a volume that has the directory or disk which `wanted` is to get.
///
/// Each command binds the claims anew, so only the volumes know what earlier commands have bound. Those of `translation`
/// do not count: they have PersistentVolumes of their own, which may share a directory on purpose.
async fn other_holder(
    context: &Context,
    translation: &Translation,
    wanted: &Missing,
) -> anyhow::Result<Option<(String, String)>> {
    let options = QueryOptions::default();
    let everywhere = context.in_namespace("*");
    let is_other = |namespace: &str, name: &str| {
        namespace != context.namespace() || translation.volumes.iter().all(|own| own.name != name)
    };
    match wanted {
        Missing::Register(spec) => {
            let mut stubs = volumes::list(&everywhere).await?;
            stubs.retain(|stub| {
                stub.node_id == spec.node_id && stub.plugin_id.is_empty() && is_other(&stub.namespace, &stub.name)
            });
            for stub in stubs {
                let (stored, _) = context.in_namespace(&stub.namespace).client.host_volume(&stub.id, &options).await?;
                if Path::new(&stored.host_path) == Path::new(&spec.host_path) {
                    return Ok(Some((stub.namespace, stub.name)));
                }
            }
            Ok(None)
        }
        Missing::Share(spec) if !spec.external_id.is_empty() => {
            let (mut stubs, _) = everywhere.client.csi_volumes(&options, &[]).await?;
            stubs.retain(|stub| (&stub.plugin_id, &stub.external_id) == (&spec.plugin_id, &spec.external_id));
            Ok(stubs.into_iter().map(|stub| (stub.namespace, stub.id)).find(|(namespace, id)| is_other(namespace, id)))
        }
        _ => Ok(None),
    }
}

/// The ID of the node that has the directory of a PersistentVolume.
async fn node_of(context: &Context, volume: &str, host: Option<&String>) -> anyhow::Result<String> {
    let (mut nodes, _) = context.client.nodes(&QueryOptions::default()).await.context("cannot list the nodes")?;
    nodes.retain(|node| node.status != NodeStatus::Down && host.is_none_or(|host| node.name == *host));
    match (&nodes[..], host) {
        ([node], _) => Ok(node.id.clone()),
        (_, Some(host)) => {
            bail!("the PersistentVolume of {volume:?} is on {host:?}, which is not the name of one node")
        }
        (_, None) => bail!(
            "the PersistentVolume of {volume:?} needs a `nodeAffinity` with the `kubernetes.io/hostname` of its node"
        ),
    }
}

/// Fails if [`delete`] would erase data, instead of moving it into a trash.
pub(super) async fn refuse_erasure(context: &Context, claims: &[ClaimedVolume]) -> anyhow::Result<()> {
    let existing = Existing::read(context).await?;
    let erased = existing.without_trash(claims);
    ensure!(
        erased.is_empty(),
        "nothing is deleted, because these volumes have no trash: {}. To erase their data for good, repeat the command with -now",
        erased.join(", ")
    );
    Ok(())
}

/// The jobs that have mounted them must have ended.
pub(super) async fn delete(context: &Context, claims: &[ClaimedVolume]) -> anyhow::Result<()> {
    let existing = Existing::read(context).await?;
    for claim in claims {
        for name in existing.of_claim(claim) {
            let failure = || format!("cannot delete the volume {name:?}");
            let state = match existing.on_hosts.iter().find(|volume| volume.name == name) {
                // Deleting a registered one leaves its directory.
                Some(volume) if claim.is_retained && !volume.plugin_id.is_empty() => {
                    "Kept, as its class says".to_owned()
                }
                Some(volume) => volumes::delete_host_volume(context, volume).await?,
                None if claim.is_retained => {
                    context.client.deregister_csi_volume(name, false).await.with_context(failure)?;
                    "Deregistered; its data stays".to_owned()
                }
                None => {
                    context.client.delete_csi_volume(name, &BTreeMap::new()).await.with_context(failure)?;
                    "Removed".to_owned()
                }
            };
            terminal::line(format!("Volume {name}: {state}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use orch_kube::{Kind, ObjectId};

    use super::*;

    #[test]
    fn only_the_volumes_of_csi_plugins_and_programs_are_erased_with_their_claims() {
        let on_host = |(name, plugin): (&str, &str)| HostVolumeStub {
            name: name.into(),
            plugin_id: plugin.into(),
            ..HostVolumeStub::default()
        };
        let existing = Existing {
            on_hosts: [("made", "mkdir"), ("registered", ""), ("program", "lvm")].map(on_host).into(),
            of_plugins: ["csi", "retained", "unrelated"].map(String::from).into(),
        };
        let claims = ["made", "registered", "program", "csi", "retained"].map(|name| ClaimedVolume {
            owner: ObjectId::new(Kind::PersistentVolumeClaim, name),
            name: name.into(),
            is_per_instance: false,
            is_retained: name == "retained",
        });
        assert_eq!(existing.without_trash(&claims), ["program", "csi"]);
    }
}
