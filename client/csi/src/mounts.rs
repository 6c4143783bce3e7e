//! Staging and publishing volumes for allocations, and undoing both.
//!
//! Each intent is recorded before its call. Mounts are looked up in the kernel's table and not touched, because a
//! `stat` of a network file system can block for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_model::csi::calls::{CsiFailure, MountOrder};
use orch_model::csi::{CsiAsk, CsiVolume, NodeFeature, Protocol, VolumeKey, VolumeSecrets, VolumeUse, check_id};
use orch_model::{AllocId, StateIndex};
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::fuse::FuseProbe;
use crate::grpc::unless_missing;
use crate::messages::{self as m, CapacityRange, Empty, VolumeCapability};
use crate::plugins::{Plugin, Plugins};
use crate::records::{MountRecord, Records, Target, staging_path};
use crate::secrecy::without_secrets;
use crate::shares;
use crate::turns::{VolumeLocks, uninterrupted};

/// How long an unused volume stays staged, for a replacement or until the leader asks for it. Also the interval of retries.
const LINGER: Duration = Duration::from_secs(10);

/// Capacity of the channel for dead mounts: more than a node has mounts.
const LOSSES: usize = 1024;

/// The plugin's task or built-in code that mounts volumes.
enum Provider {
    Task(Box<Plugin>),
    BuiltIn(Protocol),
}

impl Provider {
    fn stages(&self) -> bool {
        matches!(self, Self::Task(plugin) if plugin.report.node.features.contains(&NodeFeature::Stage))
    }
}

/// The mounted volumes of a node.
#[derive(Debug)]
pub struct Mounts {
    plugins: Arc<Plugins>,
    records: Records,
    turns: VolumeLocks,
    /// The allocations that have asked for a mount, and whose tasks may run.
    users: watch::Sender<BTreeSet<AllocId>>,
    /// The newest epoch of each volume that was released. Orders do not outlive the agent, so this map need not either.
    released: Mutex<BTreeMap<VolumeKey, StateIndex>>,
    fuse: FuseProbe,
    /// Announces each dead mount of an allocation that has been removed.
    losses: broadcast::Sender<(AllocId, VolumeKey)>,
}

impl Mounts {
    pub(crate) fn open(dir: &Path, plugins: Arc<Plugins>) -> Self {
        let records = Records::open(dir);
        let users = records.all().into_iter().flat_map(|record| record.targets).map(|target| target.alloc).collect();
        Self {
            plugins,
            records,
            turns: VolumeLocks::default(),
            users: watch::Sender::new(users),
            released: Mutex::default(),
            fuse: FuseProbe::default(),
            losses: broadcast::Sender::new(LOSSES),
        }
    }

    /// The path on the host at which a volume is mounted for an allocation, if it is. Needs neither plugin nor server.
    pub async fn find(&self, alloc: AllocId, ask: &CsiAsk) -> Option<PathBuf> {
        let record = self.records.get(&ask.key)?;
        let target = record
            .targets
            .iter()
            .find(|target| target.is_complete && (target.alloc, target.usage) == (alloc, ask.usage))?;
        let path = self.on_host(&record, &target.path(&ask.key));
        (is_mounted(&path).await.ok()? && self.fuse.dead(vec![path.clone()]).await.is_empty()).then_some(path)
    }

    /// Waits until the mount of one of these volumes has died, and can be made again.
    pub async fn lost(&self, alloc: AllocId, asks: &[CsiAsk]) {
        let mut losses = self.losses.subscribe();
        let mut is_lost = asks.iter().any(|ask| {
            let removed = Target { alloc, usage: ask.usage, is_complete: false };
            self.records.get(&ask.key).is_some_and(|record| record.targets.contains(&removed))
        });
        while !is_lost {
            is_lost = losses
                .recv()
                .await
                .is_ok_and(|(user, volume)| user == alloc && asks.iter().any(|ask| ask.key == volume));
        }
    }

    /// Mounts a volume for an allocation, which keeps it until [`Self::end_use`]. Returns the path on the host.
    pub async fn mount(
        self: &Arc<Self>,
        alloc: AllocId,
        usage: VolumeUse,
        order: MountOrder,
    ) -> Result<PathBuf, CsiFailure> {
        self.users.send_if_modified(|users| users.insert(alloc));
        let this = Arc::clone(self);
        let target = Target { alloc, usage, is_complete: false };
        let secrets = order.secrets.clone();
        let mounted = uninterrupted(async move { this.mount_now(target, &order).await }).await;
        mounted.map_err(|failure| without_secrets(failure, &secrets))
    }

    /// Releases the volumes of the allocations for which `has_ended` holds: none of their tasks runs.
    pub fn end_use(&self, has_ended: impl Fn(AllocId) -> bool) {
        self.users.send_if_modified(|users| users.extract_if(.., |alloc| has_ended(*alloc)).count() > 0);
    }

    /// The volumes that may be staged or published.
    pub(crate) fn epochs(&self) -> Vec<(VolumeKey, StateIndex)> {
        self.records.all().into_iter().map(|record| (record.key, record.epoch)).collect()
    }

    /// Unmounts what is no longer used or has died, also without a server. Never returns.
    pub async fn tidy(&self) {
        let mut users = self.users.subscribe();
        let mut failing = BTreeSet::new();
        loop {
            let records = self.records.all();
            let dead = self.fuse.dead(records.iter().flat_map(|record| self.paths(record)).collect()).await;
            let untidy = records.into_iter().filter(|record| {
                record.targets.is_empty()
                    || self.has_ended_user(record)
                    || self.paths(record).any(|path| dead.contains(&path))
            });
            let results = futures::future::join_all(
                untidy.map(|record| async move { (self.tidy_one(&record.key).await, record.key) }),
            )
            .await;
            let former = std::mem::take(&mut failing);
            for (result, volume) in results {
                if let Err(error) = result {
                    if !former.contains(&volume) {
                        warn!(%volume, %error, "cannot unmount a CSI volume: retrying");
                    }
                    failing.insert(volume);
                }
            }
            tokio::select! {
                _ = users.changed() => {}
                () = self.plugins.changed() => {}
                () = tokio::time::sleep(LINGER), if !self.records.all().is_empty() => {}
            }
        }
    }

    async fn tidy_one(&self, volume: &VolumeKey) -> Result<(), CsiFailure> {
        let _turn = self.turns.take(volume).await;
        let Some(mut record) = self.records.get(volume) else { return Ok(()) };
        self.unpublish_ended(&mut record).await?;
        self.unmount_dead(&mut record).await?;
        if record.targets.is_empty() && record.idle_since.elapsed() >= LINGER {
            self.unstage(&record).await
        } else {
            Ok(())
        }
    }

    /// Succeeds once nothing of the volume is mounted under this epoch or an older epoch, or ever will be.
    pub(crate) async fn release(&self, volume: &VolumeKey, epoch: StateIndex) -> Result<(), CsiFailure> {
        self.released.lock().entry(volume.clone()).and_modify(|newest| *newest = epoch.max(*newest)).or_insert(epoch);
        let record = || self.records.get(volume).filter(|record| record.epoch <= epoch);
        // The servers hear of the end of an allocation a moment before its runner has cleaned up.
        let allocs: Vec<_> =
            record().into_iter().flat_map(|record| record.targets).map(|target| target.alloc).collect();
        let mut users = self.users.subscribe();
        let ended = users.wait_for(|users| !allocs.iter().any(|alloc| users.contains(alloc)));
        let _checked_below = tokio::time::timeout(LINGER, ended).await.is_ok();
        let _turn = self.turns.take(volume).await;
        match record() {
            Some(record) => self.remove(record).await,
            None => Ok(()),
        }
    }

    /// Grows the file system of a volume, if it is mounted.
    pub(crate) async fn grow(&self, volume: &CsiVolume, secrets: &VolumeSecrets) -> Result<(), CsiFailure> {
        let _turn = self.turns.take(&volume.key).await;
        let Some(record) = self.records.get(&volume.key) else { return Ok(()) };
        let plugin = self.plugins.node_plugin(&record.plugin_id)?;
        match record.targets.iter().filter(|target| target.is_complete).max_by_key(|target| target.usage.writes) {
            Some(target) => expand(&plugin, &record, target, volume, secrets).await,
            None => Ok(()),
        }
    }

    async fn mount_now(&self, target: Target, order: &MountOrder) -> Result<PathBuf, CsiFailure> {
        let key = &order.volume.key;
        check_id(&key.id).map_err(|why| CsiFailure::refused(format!("its ID {why}")))?;
        let _turn = self.turns.take(key).await;
        // Another task of the allocation may have been first.
        if let Some(path) = self.find(target.alloc, &CsiAsk { key: key.clone(), usage: target.usage }).await {
            return Ok(path);
        }
        let provider = self.provider(&order.volume.plugin_id)?;
        let mut record = self.make_room(&provider, &target, order).await?;
        self.unmount_dead(&mut record).await?;
        let was_staged = self.is_staged(&record).await?;
        record.targets.retain(|other| (other.alloc, other.usage) != (target.alloc, target.usage));
        record.targets.push(target.clone());
        self.records.put(&record).await?;
        let path = self.on_host(&record, &target.path(key));
        match provider {
            Provider::Task(plugin) => {
                if !was_staged {
                    self.stage(&plugin, &record, order).await?;
                }
                self.publish(&plugin, &record, &target, order).await?;
                // The volume may have been expanded while no node had it. At its old size it still serves the task.
                if order.volume.needs_growing
                    && target.usage.writes
                    && let Err(failure) = expand(&plugin, &record, &target, &order.volume, &order.secrets).await
                {
                    let error = without_secrets(failure, &order.secrets);
                    warn!(volume = %key, %error, "cannot grow the file system of a CSI volume: trying at its next mount");
                }
            }
            Provider::BuiltIn(_) if is_mounted(&path).await? => {}
            Provider::BuiltIn(protocol) => shares::mount(protocol, order, target.usage.writes, &path).await?,
        }
        // Otherwise the task would write to the node's own disk.
        if !is_mounted(&path).await? {
            return Err(CsiFailure::refused(
                "NodePublishVolume has succeeded, but the agent sees no mount at its target",
            ));
        }
        record.targets.iter_mut().filter(|other| **other == target).for_each(|other| other.is_complete = true);
        self.records.put(&record).await?;
        info!(volume = %key, alloc_id = %target.alloc, "CSI volume mounted");
        Ok(path)
    }

    /// The record for the order's epoch, once nothing is in the way of `target`.
    async fn make_room(
        &self,
        provider: &Provider,
        target: &Target,
        order: &MountOrder,
    ) -> Result<MountRecord, CsiFailure> {
        let key = &order.volume.key;
        let epoch = order.attachment.epoch;
        let known = self.records.get(key);
        let is_released = self.released.lock().get(key).is_some_and(|released| *released >= epoch);
        if is_released || known.as_ref().is_some_and(|record| record.epoch > epoch) || !self.is_used(target) {
            return Err(CsiFailure::refused("it has been taken from this node"));
        }
        match known {
            Some(mut record) if record.epoch == epoch => {
                self.unpublish_ended(&mut record).await?;
                let rival = record
                    .targets
                    .iter()
                    .find(|other| other.alloc != target.alloc && other.usage.excludes(target.usage));
                return rival.map(still_used).map_or(Ok(record), Err);
            }
            // The volume was fenced while this node was away, and its mounts lead to a disk that is gone.
            Some(former) => self.remove(former).await?,
            None => {}
        }
        Ok(MountRecord {
            key: key.clone(),
            plugin_id: order.volume.plugin_id.clone(),
            external_id: order.volume.external_id.clone(),
            epoch,
            staging: provider.stages().then(|| staging_path(key, target.usage)),
            targets: Vec::new(),
            idle_since: Instant::now(),
        })
    }

    /// Whether another allocation has the volume mounted. In any other case, staging it once more does no harm.
    async fn is_staged(&self, record: &MountRecord) -> Result<bool, CsiFailure> {
        match record.targets.iter().find(|target| target.is_complete) {
            Some(other) => is_mounted(&self.on_host(record, &other.path(&record.key))).await,
            None => Ok(false),
        }
    }

    async fn stage(&self, plugin: &Plugin, record: &MountRecord, order: &MountOrder) -> Result<(), CsiFailure> {
        let Some(staging) = &record.staging else { return Ok(()) };
        let path = self.on_host(record, staging);
        if !is_mounted(&path).await? {
            create_dir(&path)?;
        }
        let request = m::NodeStageRequest {
            volume_id: record.external_id.clone(),
            publish_context: order.attachment.publish_context.clone(),
            staging_target_path: plugin.path_in_task(staging),
            volume_capability: Some(capability(order)),
            secrets: order.secrets.values.reveal().clone(),
            volume_context: order.volume.context.clone(),
        };
        plugin.socket.call_for_step::<Empty>("Node/NodeStageVolume", &record.external_id, request).await?;
        Ok(())
    }

    async fn publish(
        &self,
        plugin: &Plugin,
        record: &MountRecord,
        target: &Target,
        order: &MountOrder,
    ) -> Result<(), CsiFailure> {
        let relative = target.path(&record.key);
        let path = self.on_host(record, &relative);
        // The plugin creates the target itself: a directory, or a file for a device.
        path.parent().map(create_dir).transpose()?;
        let request = m::NodePublishRequest {
            volume_id: record.external_id.clone(),
            publish_context: order.attachment.publish_context.clone(),
            staging_target_path: staging_inside(plugin, record),
            target_path: plugin.path_in_task(&relative),
            volume_capability: Some(capability(order)),
            readonly: !target.usage.writes,
            secrets: order.secrets.values.reveal().clone(),
            volume_context: order.volume.context.clone(),
        };
        plugin.socket.call_for_step::<Empty>("Node/NodePublishVolume", &record.external_id, request).await?;
        Ok(())
    }

    /// Removes all mounts of a volume.
    async fn remove(&self, mut record: MountRecord) -> Result<(), CsiFailure> {
        self.unpublish_ended(&mut record).await?;
        match record.targets.first() {
            Some(target) => Err(still_used(target)),
            None => self.unstage(&record).await,
        }
    }

    async fn unpublish_ended(&self, record: &mut MountRecord) -> Result<(), CsiFailure> {
        for target in record.targets.clone().into_iter().filter(|target| !self.is_used(target)) {
            self.unmount(record, "Node/NodeUnpublishVolume", &target.path(&record.key)).await?;
            record.targets.retain(|other| *other != target);
            record.idle_since = Instant::now();
            self.records.note(record);
        }
        Ok(())
    }

    /// Removes dead FUSE mounts, so that their users mount the volume again.
    async fn unmount_dead(&self, record: &mut MountRecord) -> Result<(), CsiFailure> {
        let dead = self.fuse.dead(self.paths(record).collect()).await;
        if dead.is_empty() {
            return Ok(());
        }
        let is_dead = |relative: &Path| dead.contains(&self.on_host(record, relative));
        let staging = record.staging.as_deref().filter(|staging| is_dead(staging));
        // What was published from a dead staging mount is dead too, or was removed in an attempt that then failed.
        let lost = record.targets.iter().filter(|target| staging.is_some() || is_dead(&target.path(&record.key)));
        let lost: Vec<_> = lost.cloned().collect();
        for target in &lost {
            self.unmount(record, "Node/NodeUnpublishVolume", &target.path(&record.key)).await?;
        }
        if let Some(staging) = staging {
            self.unmount(record, "Node/NodeUnstageVolume", staging).await?;
        }
        warn!(volume = %record.key, "the FUSE mount of a CSI volume has died: its users restart with a new one");
        record.targets.iter_mut().filter(|target| lost.contains(target)).for_each(|target| target.is_complete = false);
        let saved = self.records.put(record).await;
        lost.iter().for_each(|target| drop(self.losses.send((target.alloc, record.key.clone()))));
        saved
    }

    async fn unstage(&self, record: &MountRecord) -> Result<(), CsiFailure> {
        if let Some(staging) = &record.staging {
            self.unmount(record, "Node/NodeUnstageVolume", staging).await?;
        }
        self.records.remove(&record.key).await;
        info!(volume = %record.key, "CSI volume unmounted");
        Ok(())
    }

    /// Whatever the plugin answers, it has only succeeded if the mount is gone.
    async fn unmount(&self, record: &MountRecord, method: &str, relative: &Path) -> Result<(), CsiFailure> {
        let path = self.on_host(record, relative);
        match self.provider(&record.plugin_id)? {
            Provider::Task(plugin) => {
                let request =
                    m::UnmountRequest { volume_id: record.external_id.clone(), path: plugin.path_in_task(relative) };
                unless_missing(plugin.socket.call_for_step::<Empty>(method, &record.external_id, request).await)?;
            }
            Provider::BuiltIn(_) => shares::unmount(&path).await?,
        }
        if is_mounted(&path).await? {
            return Err(CsiFailure::refused(format!("the plugin has left a mount at {}", path.display())));
        }
        // Only empty directories are removed: those of the mode, the volume, and the allocation or namespace.
        path.ancestors().take(3).for_each(|dir| drop(std::fs::remove_dir(dir)));
        Ok(())
    }

    fn provider(&self, plugin: &str) -> Result<Provider, CsiFailure> {
        let of_task = || self.plugins.node_plugin(plugin).map(|plugin| Provider::Task(plugin.into()));
        Protocol::of_plugin(plugin).map_or_else(of_task, |protocol| Ok(Provider::BuiltIn(protocol)))
    }

    fn on_host(&self, record: &MountRecord, relative: &Path) -> PathBuf {
        self.plugins.volumes_dir(&record.plugin_id).join(relative)
    }

    /// Where the volume may be mounted on the host.
    fn paths<'a>(&'a self, record: &'a MountRecord) -> impl Iterator<Item = PathBuf> + 'a {
        let relative = record.targets.iter().map(|target| target.path(&record.key)).chain(record.staging.clone());
        relative.map(|path| self.on_host(record, &path))
    }

    fn is_used(&self, target: &Target) -> bool {
        self.users.borrow().contains(&target.alloc)
    }

    fn has_ended_user(&self, record: &MountRecord) -> bool {
        record.targets.iter().any(|target| !self.is_used(target))
    }
}

/// Lets the file system at a target fill its volume, if the plugin does that on nodes.
async fn expand(
    plugin: &Plugin,
    record: &MountRecord,
    target: &Target,
    volume: &CsiVolume,
    secrets: &VolumeSecrets,
) -> Result<(), CsiFailure> {
    if !plugin.report.node.features.contains(&NodeFeature::Expand) {
        return Ok(());
    }
    let request = m::NodeExpandRequest {
        volume_id: record.external_id.clone(),
        volume_path: plugin.path_in_task(&target.path(&record.key)),
        capacity_range: CapacityRange::of(volume),
        staging_target_path: staging_inside(plugin, record),
        volume_capability: Some(VolumeCapability::of(target.usage.capability, volume, secrets)),
        secrets: secrets.values.reveal().clone(),
    };
    plugin.socket.call::<Empty>("Node/NodeExpandVolume", request).await?;
    Ok(())
}

fn still_used(target: &Target) -> CsiFailure {
    CsiFailure::refused(format!("allocation {:.8} has not stopped yet", target.alloc.to_string()))
}

fn capability(order: &MountOrder) -> VolumeCapability {
    VolumeCapability::of(order.attachment.usage.capability, &order.volume, &order.secrets)
}

fn staging_inside(plugin: &Plugin, record: &MountRecord) -> String {
    record.staging.as_deref().map(|staging| plugin.path_in_task(staging)).unwrap_or_default()
}

fn create_dir(path: &Path) -> Result<(), CsiFailure> {
    std::fs::create_dir_all(path)
        .map_err(|error| CsiFailure::refused(format!("cannot create {}: {error}", path.display())))
}

async fn is_mounted(path: &Path) -> Result<bool, CsiFailure> {
    let mounts = tokio::task::spawn_blocking(orch_host::mounts::list).await.map_err(std::io::Error::other).flatten();
    let mounts =
        mounts.map_err(|error| CsiFailure::refused(format!("cannot read the mounts of this node: {error}")))?;
    Ok(mounts.iter().any(|mount| mount.target == path))
}
