//! The built-in plugins for NFS and SMB. They neither attach nor stage: each allocation gets a mount of its own.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use orch_model::csi::calls::{CsiFailure, CsiReply, ExternalVolume, MountOrder, VolumeAction};
use orch_model::csi::{ControllerFeature, CsiVolume, PluginReport, PluginRole, Protocol, Share, VolumeSecrets};
use tokio::io::AsyncWriteExt as _;

use crate::share_process::{CHILD, ShareOrder};

/// Timeout for a mount or an unmount, and for a change of the share's directories.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The plugins whose file system the kernel has, or can load. Blocks.
pub(crate) fn reports() -> Vec<PluginReport> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let loaded = read("/proc/filesystems");
    let release = read("/proc/sys/kernel/osrelease");
    let modules = Path::new("/lib/modules").join(release.trim()).join("kernel/fs");
    let is_possible = |protocol: &Protocol| {
        let dirs: &[_] = if *protocol == Protocol::Nfs { &["nfs"] } else { &["cifs", "smb/client"] };
        loaded.split_whitespace().any(|name| name == protocol.file_system())
            || dirs.iter().any(|dir| modules.join(dir).is_dir())
    };
    let report = |protocol: Protocol| PluginReport {
        id: protocol.plugin_id().into(),
        role: PluginRole::Monolith,
        healthy: true,
        health_description: "healthy".into(),
        provider: "orch".into(),
        has_controller: true,
        controller: [ControllerFeature::CreateDelete].into(),
        ..PluginReport::default()
    };
    Protocol::ALL.into_iter().filter(|_| nix::unistd::geteuid().is_root()).filter(is_possible).map(report).collect()
}

/// Carries out a controller's action. `scratch` is a directory for a mount that no other process sees.
pub(crate) async fn act(
    protocol: Protocol,
    volume: &CsiVolume,
    secrets: &VolumeSecrets,
    action: VolumeAction,
    scratch: &Path,
) -> Result<CsiReply, CsiFailure> {
    let keys = if action == VolumeAction::Create { &volume.parameters } else { &volume.context };
    let subdir = if action == VolumeAction::Create { volume.name.as_str() } else { "" };
    let share = Share::parse(protocol, keys, subdir).map_err(CsiFailure::refused)?;
    let options = share.options(secrets).map_err(CsiFailure::refused)?;
    let scratch = scratch.to_owned();
    let created = ExternalVolume { id: share.source(), context: share.context(), ..ExternalVolume::default() };
    match action {
        VolumeAction::Create | VolumeAction::Delete if share.subdir.is_empty() => {
            return Err(CsiFailure::refused("it is a whole share, which is only registered and deregistered"));
        }
        VolumeAction::Create => run(&ShareOrder::Create { share, options, scratch }, CHANGE_TIMEOUT).await?,
        VolumeAction::Delete => run(&ShareOrder::Delete { share, options, scratch }, CHANGE_TIMEOUT).await?,
        // Other nodes may reach a server that this node does not.
        VolumeAction::Validate => {}
        VolumeAction::Expand
        | VolumeAction::Snapshot { .. }
        | VolumeAction::Attach { .. }
        | VolumeAction::Detach { .. } => {
            return Err(CsiFailure::refused(format!("{} cannot do that", protocol.plugin_id())));
        }
    }
    Ok(CsiReply { volumes: vec![created], ..CsiReply::default() })
}

pub(crate) async fn mount(
    protocol: Protocol,
    order: &MountOrder,
    writes: bool,
    target: &Path,
) -> Result<(), CsiFailure> {
    let share = Share::parse(protocol, &order.volume.context, "").map_err(CsiFailure::refused)?;
    let options = share.options(&order.secrets).map_err(CsiFailure::refused)?;
    let options = (!writes).then(|| "ro".to_owned()).into_iter().chain(options).collect();
    let source = share.source();
    let mounted = run(&ShareOrder::Mount { share, options, target: target.to_owned() }, MOUNT_TIMEOUT).await;
    mounted.map_err(|failure| match failure.is_final {
        true => failure,
        false => CsiFailure::undecided(format!("cannot mount {source}: {failure}")),
    })
}

pub(crate) async fn unmount(target: &Path) -> Result<(), CsiFailure> {
    run(&ShareOrder::Unmount { target: target.to_owned() }, MOUNT_TIMEOUT).await
}

async fn run(order: &ShareOrder, limit: Duration) -> Result<(), CsiFailure> {
    let exchange = async {
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("orch").arg(CHILD).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(&serde_json::to_vec(order)?).await?;
        }
        child.wait_with_output().await
    };
    match tokio::time::timeout(limit, exchange).await {
        Ok(Ok(output)) if output.status.success() => Ok(()),
        Ok(Ok(output)) if !output.stdout.is_empty() => {
            Err(CsiFailure::refused(String::from_utf8_lossy(&output.stdout)))
        }
        Ok(Ok(output)) => Err(CsiFailure::undecided(format!("its process has ended with {}", output.status))),
        Ok(Err(error)) => Err(CsiFailure::undecided(format!("cannot start a process for it: {error}"))),
        Err(_) => Err(CsiFailure::undecided(format!("the file server has not finished within {limit:?}"))),
    }
}
