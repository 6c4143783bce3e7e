//! The facts that are lost if a backup replaces the whole state: in a new cluster, in one that is behind the backup, or while
//! a server still has rules 10.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::job::{JobStatus, TaskGroup};
use orch_model::node::NodeStatus;
use orch_scheduler::LaunchCalendar;
use orch_state::State;

use super::Findings;

impl Findings<'_> {
    pub(super) fn replaced_facts(&mut self, backup: &State) {
        self.launches(backup);
        self.interrupted_launches();
        self.sticky_disks();
        self.revived_allocs();
        self.silent_nodes();
        self.forgotten_volumes();
    }

    fn launches(&mut self, backup: &State) {
        // A restore since the backup may have removed the record of a success.
        let has_gap = self.current.meta().index_base != backup.meta().index_base;
        let current = self.current;
        let restored = self.restored;
        for (job, _) in LaunchCalendar::default().due(restored, restored.now()) {
            self.add("launch", job, "is launched at once, because a launch is due");
        }
        for row in restored.jobs().filter(|row| row.job.is_batch() && !row.job.is_template() && !row.job.stop) {
            let key = row.job.key();
            let has_ended = current.job_row(&key).is_none_or(|own| own.status == JobStatus::Dead);
            let is_interrupted =
                current.allocs_of_job(&key).any(|alloc| !alloc.is_terminal() && restored.alloc(&alloc.id).is_none());
            if row.status != JobStatus::Dead && (has_ended || has_gap) {
                self.add("launch", key, "is unfinished in the backup, and may run again");
            } else if row.status != JobStatus::Dead && is_interrupted {
                self.add("launch", key, "has started since the backup: it is stopped, and starts again");
            }
        }
    }

    fn interrupted_launches(&mut self) {
        let current = self.current;
        let restored = self.restored;
        let running = current.jobs().filter(|row| !row.job.parent_id.is_empty() && row.status != JobStatus::Dead);
        for key in running.map(|row| row.job.key()).filter(|key| restored.job(key).is_none()) {
            self.add("launch", key, "was launched since the backup and is unfinished: it is stopped, and not repeated");
        }
    }

    /// Allocations that ran in the backup, and were collected since.
    fn revived_allocs(&mut self) {
        let current = self.current;
        let restored = self.restored;
        // A new cluster knows no node, and the tasks there go on.
        let is_collected =
            |alloc: &Allocation| current.alloc(&alloc.id).is_none() && current.node(&alloc.node_id).is_some();
        for alloc in restored.allocs().filter(|alloc| !alloc.is_terminal() && is_collected(alloc)) {
            let name = format!("{}/{}", alloc.job.namespace, alloc.name());
            let has_its_disk = |other: &Arc<Allocation>| {
                other.is_same_instance(alloc) && other.job.create_index == alloc.job.create_index
            };
            let runs_on = |other: &Arc<Allocation>| {
                has_its_disk(other) && !other.is_terminal() && restored.alloc(&other.id).is_some()
            };
            if alloc.has_sticky_disk()
                && !current.allocs_of_job(&alloc.job_key()).any(runs_on)
                && !current.allocs_of_node(&alloc.node_id).any(has_its_disk)
            {
                self.add("disk", &name, "was collected since, so it may start empty: see `orch volume trash list`");
            }
            if !alloc.job.is_batch() && alloc.task_group().is_some_and(TaskGroup::ends_on_success) {
                self.add("launch", name, "is unfinished in the backup, and may run again");
            }
        }
    }

    fn silent_nodes(&mut self) {
        let current = self.current;
        let restored = self.restored;
        for node in current.nodes().filter(|node| node.status == NodeStatus::Disconnected) {
            for alloc in current
                .allocs_of_node(&node.id)
                .filter(|alloc| !alloc.is_terminal() && restored.alloc(&alloc.id).is_none())
            {
                let effect = format!(
                    "cannot be told to stop {}/{}, which may run twice until it returns",
                    alloc.job.namespace,
                    alloc.name()
                );
                self.add("node", &node.described.name, effect);
            }
        }
    }

    fn sticky_disks(&mut self) {
        let current = self.current;
        let restored = self.restored;
        let is_left = |alloc: &Allocation| match restored.alloc(&alloc.id) {
            Some(saved) => saved.is_terminal() && !alloc.is_terminal(),
            // The last allocation of a stopped or failed instance has data, too.
            None => !alloc.is_terminal() || current.holder_with_data_of(alloc).is_some(),
        };
        // A new cluster cannot know where such a disk has gone, and its old node may still have a copy.
        for saved in restored.allocs().filter(|saved| saved.has_migrating_disk() && !saved.is_terminal()) {
            if current.alloc(&saved.id).is_none() {
                let effect = "if it has moved to another node since, it returns to an older copy or starts empty. The newer \
                              disk then goes to the trash of that node";
                self.add("disk", format!("{}/{}", saved.job.namespace, saved.name()), effect);
            }
        }
        // An earlier restore has run it again, but the backup takes its disk for outdated.
        let is_revived = |alloc: &Allocation| {
            let is_passed_on = restored.alloc(&alloc.id).is_some_and(|saved| saved.next.is_some());
            alloc.has_sticky_disk() && alloc.is_terminal() && alloc.next.is_none() && is_passed_on
        };
        for alloc in current.allocs().filter(|alloc| is_revived(alloc)) {
            let effect = "has run since an earlier restore, so it may start empty: see `orch volume trash list`";
            self.add("disk", format!("{}/{}", alloc.job.namespace, alloc.name()), effect.to_owned());
        }
        for alloc in current.allocs().filter(|alloc| alloc.has_sticky_disk() && is_left(alloc)) {
            let Some(described) = current.node(&alloc.node_id).map(|node| &node.described) else { continue };
            let node = &described.name;
            let effect = format!(
                "its allocation stops. The data goes to the trash of node {node:?}, unless the instance starts there again"
            );
            self.add("disk", format!("{}/{}", alloc.job.namespace, alloc.name()), effect);
        }
    }

    fn forgotten_volumes(&mut self) {
        let current = self.current;
        let restored = self.restored;
        for volume in current.host_volumes().filter(|volume| restored.host_volume(&volume.id).is_none()) {
            let name = format!("{}/{}", volume.namespace, volume.name);
            self.add("volume", name, "is not in the backup, and is listed again when its node reports it");
        }
        for volume in current.csi_volumes().filter(|volume| restored.csi_volume(&volume.key).is_none()) {
            self.add("volume", &volume.key, "is not in the backup: its disk stays, and has to be registered again");
        }
        for volume in current.host_volumes().filter(|volume| volume.mobility.moving.is_some()) {
            self.add("volume", format!("{}/{}", volume.namespace, volume.name), "is moving, and the move is cancelled");
        }
    }
}
