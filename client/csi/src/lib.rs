//! A node's side of the Container Storage Interface: it watches the tasks of plugins, passes the calls of servers to them,
//! and mounts volumes for allocations. For NFS and SMB, it is the plugin itself.
//!
//! Reading order: `messages`, `grpc`, `secrecy`, `turns`, `plugins`, `controller`, `share_process`, `shares`, `records`, `fuse`,
//! `mounts`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod controller;
mod fuse;
mod grpc;
mod messages;
mod mounts;
mod plugins;
mod records;
mod secrecy;
mod share_process;
mod shares;
mod turns;

use std::path::Path;
use std::sync::Arc;

use orch_model::csi::Protocol;
use orch_model::csi::calls::{CsiCall, CsiFailure, CsiReply, CsiRequest, VolumeAction};

use controller::Controllers;
pub use mounts::Mounts;
pub use plugins::{PluginDirs, PluginTask, Plugins};
pub use share_process::{CHILD, child_main};

/// The plugins and mounted volumes of a node.
#[derive(Debug)]
pub struct Csi {
    pub plugins: Arc<Plugins>,
    pub mounts: Arc<Mounts>,
    controllers: Controllers,
}

impl Csi {
    /// Reads what an earlier agent has mounted below `dir`, and touches none of it. Blocks.
    pub fn open(dir: &Path) -> Self {
        let plugins = Arc::new(Plugins::new(dir));
        Self { mounts: Arc::new(Mounts::open(dir, Arc::clone(&plugins))), controllers: Controllers::default(), plugins }
    }

    /// Carries out the request of a server, to its end even if the server stops waiting: the next call must not overtake it.
    pub async fn answer(self: &Arc<Self>, request: CsiRequest) -> Result<CsiReply, CsiFailure> {
        let this = Arc::clone(self);
        let secrets = request.secrets.clone();
        let answer = turns::uninterrupted(async move { this.carry_out(request).await }).await;
        answer.map_err(|failure| secrecy::without_secrets(failure, &secrets))
    }

    async fn carry_out(&self, CsiRequest { plugin_id, secrets, call }: CsiRequest) -> Result<CsiReply, CsiFailure> {
        let controller = || self.plugins.controller(&plugin_id);
        match call {
            CsiCall::Volume { volume, action, .. } if let Some(protocol) = Protocol::of_plugin(&plugin_id) => {
                shares::act(protocol, &volume, &secrets, action, &self.plugins.volumes_dir(&plugin_id).join("scratch"))
                    .await
            }
            CsiCall::Volume { volume, action, is_published } => {
                if is_published && action == VolumeAction::Expand {
                    controller::require_online_expansion(&controller()?).await?;
                }
                self.controllers.act(&controller()?, &volume, &secrets, action).await
            }
            CsiCall::ListVolumes(page) => controller::list_volumes(&controller()?, page).await,
            CsiCall::ListSnapshots(page) => controller::list_snapshots(&controller()?, page, &secrets).await,
            CsiCall::DeleteSnapshot { id } => controller::delete_snapshot(&controller()?, id, &secrets).await,
            CsiCall::Release { volume, epoch } => {
                self.mounts.release(&volume, epoch).await.map(|()| CsiReply::default())
            }
            CsiCall::ListMounts => Ok(CsiReply { mounts: self.mounts.epochs(), ..CsiReply::default() }),
            CsiCall::Grow(volume) => self.mounts.grow(&volume, &secrets).await.map(|()| CsiReply::default()),
        }
    }
}
