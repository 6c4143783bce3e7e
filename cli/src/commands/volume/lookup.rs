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
    // Users choose the IDs of CSI volumes, so several namespaces often have the same ID.
    if csi.iter().any(|volume| volume.id == given && volume.namespace == "default") {
        csi.retain(|volume| volume.namespace == "default");
    }
    let is_named = |volume: &HostVolumeStub| volume.name == given || volume.id == given;
    if host.iter().any(is_named) || csi.iter().any(|volume| volume.id == given) {
        host.retain(is_named);
        csi.retain(|volume| volume.id == given);
    }
    single_volume(host, csi)?.ok_or_else(|| anyhow::anyhow!("No volume with the prefix or ID {given:?}"))
}

/// The only volume in both lists. Fails if there are several.
fn single_volume(mut host: Vec<HostVolumeStub>, mut csi: Vec<CsiVolumeStub>) -> anyhow::Result<Option<FoundVolume>> {
    if host.len() + csi.len() > 1 {
        let tables = [status::table(host, Verbose { on: true }), csi_status::table(csi)];
        let tables: Vec<_> =
            tables.iter().filter(|table| !table.is_empty()).map(|table| table.render(Style::Plain)).collect();
        bail!("Prefix matched multiple volumes\n\n{}", tables.join("\n").trim_end());
    }
    Ok(host.pop().map(FoundVolume::Host).or_else(|| csi.pop().map(FoundVolume::Csi)))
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

/// The volume that `given` names unambiguously. A typo must not hit `data-archive` for `data`, or another namespace.
pub(super) async fn exact(context: &Context, kind: Option<VolumeKind>, given: &str) -> anyhow::Result<FoundVolume> {
    let own = Some(context.client.config().namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let namespace = own.is_none().then(|| "*".to_owned());
    let own = own.unwrap_or("default");
    let options = QueryOptions { prefix: given.to_owned(), namespace, ..QueryOptions::default() };
    let (mut host, mut csi) = list(context, kind, &options, &[]).await?;
    let names = host
        .iter()
        .map(|volume| (&volume.name, &volume.namespace))
        .chain(csi.iter().map(|volume| (&volume.id, &volume.namespace)));
    let similar = names.map(|(name, namespace)| format!("; there is {name:?} in {namespace:?}")).next();
    let is_named = |volume: &HostVolumeStub| volume.name == given && (volume.namespace == own || own == "*");
    csi.retain(|volume| volume.id == given && volume.namespace == own);
    if host.iter().any(is_named) || !csi.is_empty() {
        host.retain(is_named);
    } else {
        host.retain(|volume| is_id_prefix(given, &volume.id));
    }
    let found = single_volume(host, csi)?;
    found.ok_or_else(|| {
        anyhow::anyhow!("No volume with the name or ID {given:?} in namespace {own:?}{}", similar.unwrap_or_default())
    })
}

/// Whether `given` is a long enough prefix of `id` for a command that erases data. A name such as `db` begins one ID in
/// 256.
pub(super) fn is_id_prefix(given: &str, id: &str) -> bool {
    given.len() >= 4 && id.starts_with(given)
}
