//! Keeps two allocations of this node from writing to a volume that allows one writer.
//!
//! The servers do so for the allocations that they know, and by the names of volumes. After a purge or a restore they no
//! longer know one that is still stopping, and one directory can have several names.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_client_rules::writers::{Holder, Rival, WrittenVolume};
use orch_host::tree::FileId;
use orch_model::{AllocId, Allocation};
use tokio::sync::watch;

use super::HostVolumes;

/// The allocations that have mounted a volume for a task, and have not ended.
#[derive(Debug, Default)]
pub(super) struct Holders(watch::Sender<BTreeMap<AllocId, Holder<FileId>>>);

impl HostVolumes {
    /// Takes all host and CSI volumes of an allocation at once. `announce` gets each rival that it waits for or tolerates.
    pub(crate) async fn hold(&self, alloc: &Arc<Allocation>, announce: &(dyn Fn(&Rival) + Sync)) {
        let mut changes = self.holders.0.subscribe();
        let mut announced = None;
        loop {
            let holder = self.holder(alloc);
            let mut rival = None;
            self.holders.0.send_if_modified(|holders| {
                if !holders.contains_key(&alloc.id) {
                    rival =
                        holders.values().flat_map(|other| holder.rivals(other)).min_by_key(|rival| rival.is_tolerated);
                    holders.extend(rival.as_ref().is_none_or(|rival| rival.is_tolerated).then_some((alloc.id, holder)));
                }
                false
            });
            let Some(rival) = rival else { return };
            if announced.replace(rival.alloc) != Some(rival.alloc) {
                announce(&rival);
            }
            if rival.is_tolerated {
                return;
            }
            let _sender_is_in_self = changes.changed().await;
        }
    }

    /// For an allocation whose tasks an earlier agent has started.
    pub(crate) fn hold_again(&self, alloc: &Arc<Allocation>) {
        if alloc.task_group().is_some_and(|group| !group.volumes.is_empty()) {
            let holder = self.holder(alloc);
            self.holders.0.send_modify(|holders| drop(holders.insert(alloc.id, holder)));
        }
    }

    /// From now on, writers without an `access_mode` wait for the end of this allocation.
    pub(crate) fn note_stop(&self, alloc: AllocId) {
        self.holders.0.send_if_modified(|holders| {
            if let Some(holder) = holders.get_mut(&alloc) {
                holder.is_stopping = true;
            }
            false
        });
    }

    pub(crate) fn release(&self, alloc: AllocId) {
        self.holders.0.send_if_modified(|holders| holders.remove(&alloc).is_some());
    }

    fn holder(&self, alloc: &Arc<Allocation>) -> Holder<FileId> {
        let written = alloc.host_volumes().filter(|ask| !ask.read_only).map(|ask| {
            let configured = self.configured.get(&ask.source).map(|volume| volume.path.clone());
            let is_configured = configured.is_some();
            // Also one that its plugin has yet to restore: the tasks of an earlier agent may be using it.
            let dynamic = || {
                self.dynamic.lock().values().find(|volume| volume.name == ask.source).map(|volume| volume.path.clone())
            };
            WrittenVolume {
                directory: configured.or_else(dynamic).and_then(|path| FileId::at(&path)),
                is_single_writer: ask.is_single_writer(),
                is_configured,
                is_unstated: alloc.omits_access_mode(&ask.source),
                name: ask.source,
            }
        });
        Holder { alloc: Arc::clone(alloc), written: written.collect(), is_stopping: alloc.is_terminal() }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::FutureExt as _;
    use orch_api::volume::HostVolumeRequest;
    use orch_model::NodeId;
    use orch_model::job::VolumeRequest;
    use orch_volumes::plugins::Use;
    use parking_lot::Mutex;
    use uuid::Uuid;

    use super::*;
    use crate::config::{Config, HostVolume};
    use crate::state::LocalState;

    const SINGLE: &str = "single-node-single-writer";
    const SHARED: &str = "single-node-writer";

    /// One directory under the names `fixed`, `alias` (configured, through a link) and `dynamic`, and `other` beside it.
    fn volumes(root: &std::path::Path) -> HostVolumes {
        let mut config = Config::new(root.join("state"), root.join("alloc"));
        for dir in ["state", "fixed", "other"] {
            fs::create_dir(root.join(dir)).unwrap();
        }
        std::os::unix::fs::symlink("fixed", root.join("alias")).unwrap();
        for name in ["fixed", "alias", "other"] {
            config.host_volumes.insert(name.to_owned(), HostVolume { path: root.join(name), read_only: false });
        }
        let (state, stored) = LocalState::open(&config).unwrap();
        let volumes = HostVolumes::new(&config, NodeId::default(), state, stored.volumes);
        let request = HostVolumeRequest {
            id: Uuid::from_u128(1).to_string(),
            name: "dynamic".to_owned(),
            host_path: root.join("fixed").display().to_string(),
            ..HostVolumeRequest::default()
        };
        volumes.create(&request, Use::Idle).unwrap();
        volumes
    }

    fn writer(number: u128, (job, source, mode): (&str, &str, &str)) -> Arc<Allocation> {
        let mut job = orch_model::testing::job(job, 2);
        let request = VolumeRequest {
            r#type: "host".into(),
            source: source.into(),
            access_mode: mode.into(),
            ..VolumeRequest::default()
        };
        job.task_groups[0].volumes.insert("data".into(), request);
        Arc::new(orch_model::testing::alloc(number, &Arc::new(job)))
    }

    #[test]
    fn two_writers_that_were_admitted_as_the_only_one_take_turns() {
        let root = tempfile::tempdir().unwrap();
        let volumes = volumes(root.path());
        for (first_mode, is_first_sole, starts) in [("", true, false), ("", false, true), (SHARED, true, true)] {
            let [mut first, mut second] = [writer(1, ("a", "fixed", first_mode)), writer(2, ("b", "dynamic", ""))];
            Arc::make_mut(&mut Arc::make_mut(&mut first).job).sole_writer = is_first_sole;
            Arc::make_mut(&mut Arc::make_mut(&mut second).job).sole_writer = true;
            volumes.hold_again(&first);
            assert_eq!(volumes.hold(&second, &|_| ()).now_or_never().is_some(), starts, "{first_mode:?}");
            [first.id, second.id].into_iter().for_each(|alloc| volumes.release(alloc));
        }
    }

    #[test]
    fn a_writer_without_a_mode_waits_for_one_that_is_stopping() {
        let root = tempfile::tempdir().unwrap();
        let volumes = volumes(root.path());
        for (mode, is_stopping, starts) in [("", true, false), ("", false, true), (SHARED, true, true)] {
            let [first, second] = [writer(1, ("a", "fixed", "")), writer(2, ("b", "alias", mode))];
            volumes.hold_again(&first);
            if is_stopping {
                volumes.note_stop(first.id);
            }
            let mut hold = Box::pin(volumes.hold(&second, &|_| ()));
            assert_eq!(hold.as_mut().now_or_never().is_some(), starts, "{mode:?}, {is_stopping}");
            volumes.release(first.id);
            assert!(starts || hold.now_or_never().is_some());
            volumes.release(second.id);
        }
    }

    #[test]
    fn a_second_writer_waits_under_any_name_unless_two_jobs_share_a_configured_volume() {
        let root = tempfile::tempdir().unwrap();
        let volumes = volumes(root.path());
        for (first, second, starts, is_announced) in [
            (("a", "dynamic", SINGLE), ("b", "dynamic", SHARED), false, true),
            (("a", "dynamic", SINGLE), ("b", "alias", SHARED), false, true),
            (("a", "fixed", SHARED), ("b", "dynamic", SINGLE), false, true),
            (("a", "fixed", SINGLE), ("a", "alias", SINGLE), false, true),
            (("a", "fixed", SINGLE), ("b", "alias", SINGLE), true, true),
            (("a", "fixed", SHARED), ("a", "dynamic", SHARED), true, false),
            (("a", "fixed", SINGLE), ("a", "other", SINGLE), true, false),
        ] {
            let case = format!("{first:?}, then {second:?}");
            let [first, second] = [writer(1, first), writer(2, second)];
            volumes.hold_again(&first);
            let rivals = Mutex::new(Vec::new());
            let announce = |rival: &Rival| rivals.lock().push(rival.alloc);
            let mut hold = Box::pin(volumes.hold(&second, &announce));
            assert_eq!(hold.as_mut().now_or_never().is_some(), starts, "{case}");
            assert_eq!(*rivals.lock() == [first.id], is_announced, "{case}");
            volumes.release(first.id);
            assert!(starts || hold.now_or_never().is_some(), "{case}");
            volumes.release(second.id);
        }
    }
}
