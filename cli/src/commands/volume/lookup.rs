//! Finds the volume that a user names, among host volumes and CSI volumes.

use anyhow::bail;
use orch_api::csi::CsiVolumeStub;
use orch_api::{Error, ErrorKind, HostVolumeStub, QueryOptions};

use super::{VolumeKind, csi_status, status};
use crate::context::Context;
use crate::output::{Style, Verbose};

#[derive(Debug)]
pub(super) enum FoundVolume {
    Host(HostVolumeStub),
    Csi(CsiVolumeStub),
}

/// The volumes of one kind, or of all kinds that the caller may list.
pub(super) async fn list(
    context: &Context,
    kind: Option<VolumeKind>,
    options: &QueryOptions,
    params: &[(&str, &str)],
) -> Result<(Vec<HostVolumeStub>, Vec<CsiVolumeStub>), Error> {
    let csi = match kind {
        Some(VolumeKind::Host) => Vec::new(),
        Some(VolumeKind::Csi) => return Ok((Vec::new(), context.client.csi_volumes(options, params).await?.0)),
        None => match context.client.csi_volumes(options, params).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            listed => listed?.0,
        },
    };
    match context.client.host_volumes(options, params).await {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !csi.is_empty() => Ok((Vec::new(), csi)),
        listed => Ok((listed?.0, csi)),
    }
}

/// The volume whose ID or name is `given`, or the only one whose ID or name begins with it.
pub(super) async fn find(context: &Context, kind: Option<VolumeKind>, given: &str) -> anyhow::Result<FoundVolume> {
    let namespace = context.client.config().namespace.is_empty().then(|| "*".to_owned());
    let options = QueryOptions { prefix: given.to_owned(), namespace, ..QueryOptions::default() };
    let (mut host, mut csi) = list(context, kind, &options, &[]).await?;
    // Users choose the IDs of CSI volumes, so several namespaces often have the same.
    if csi.iter().any(|volume| volume.id == given && volume.namespace == "default") {
        csi.retain(|volume| volume.namespace == "default");
    }
    let is_named = |volume: &HostVolumeStub| volume.name == given || volume.id == given;
    if host.iter().any(is_named) || csi.iter().any(|volume| volume.id == given) {
        host.retain(is_named);
        csi.retain(|volume| volume.id == given);
    }
    if host.len() + csi.len() > 1 {
        let tables = [status::table(host, Verbose { on: true }), csi_status::table(csi)];
        let tables: Vec<_> =
            tables.iter().filter(|it| !it.is_empty()).map(|table| table.render(Style::Plain)).collect();
        bail!("Prefix matched multiple volumes\n\n{}", tables.join("\n").trim_end());
    }
    let found = host.pop().map(FoundVolume::Host).or_else(|| csi.pop().map(FoundVolume::Csi));
    found.ok_or_else(|| anyhow::anyhow!("No volume with the prefix or ID {given:?}"))
}

/// Like [`find`] for a host volume, with a context in its namespace.
pub(super) async fn host(context: &Context, given: &str) -> anyhow::Result<(Context, HostVolumeStub)> {
    let found = match find(context, Some(VolumeKind::Host), given).await {
        Ok(found) => found,
        Err(error) => find(context, Some(VolumeKind::Csi), given).await.map_err(|_| error)?,
    };
    match found {
        FoundVolume::Host(volume) => Ok((context.in_namespace(&volume.namespace), volume)),
        FoundVolume::Csi(volume) => bail!("{} is a CSI volume, and this command is for host volumes", volume.id),
    }
}

/// Fails unless `given` names the volume in full and in the user's namespace. A slip must not hit `data-prod` for `data`.
pub(super) fn require_exact(context: &Context, volume: &CsiVolumeStub, given: &str) -> anyhow::Result<()> {
    let CsiVolumeStub { id, namespace, .. } = volume;
    let own = Some(context.client.config().namespace.as_str()).filter(|it| !it.is_empty()).unwrap_or("default");
    if id != given || namespace != own {
        bail!("No volume with the ID {given:?} in namespace {own:?}; there is {id:?} in {namespace:?}");
    }
    Ok(())
}
