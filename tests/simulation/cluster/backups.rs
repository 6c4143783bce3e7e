//! Backups and restores, and commands whose dry run is compared with what follows.

use orch_model::node::DrainDeadline;

use super::*;
use crate::invariants::Forecast;
use crate::scenario::Rehearsal;

impl Cluster {
    pub(super) fn save_backup(&mut self) -> String {
        self.backups.insert(self.now_ms / 1000, self.state.clone());
        format!("snapshot save {}", self.now_ms / 1000)
    }

    fn random_backup(&mut self) -> Option<u64> {
        self.random_item(&self.backups.keys().copied().collect::<Vec<_>>())
    }

    pub(super) fn restore_backup(&mut self) -> Option<String> {
        let saved = self.random_backup()?;
        Some(self.restore(saved))
    }

    fn restore(&mut self, saved: u64) -> String {
        let mut data = Vec::new();
        snapshot::write(&self.backups[&saved], &mut data).unwrap();
        let restore = RestoreState { id: self.seed.uuid(), part: 0, parts: 1, data: data.into() };
        self.propose(Command::RestoreState(restore), Proposer::User);
        format!("snapshot restore {saved}")
    }

    pub(super) fn rehearse(&mut self, rehearsal: Rehearsal) -> Option<String> {
        let line = match rehearsal {
            Rehearsal::Restore => {
                let saved = self.random_backup()?;
                self.ledger.forecast = Forecast::of_restore(&self.state, &self.backups[&saved], self.now().wall);
                self.restore(saved)
            }
            Rehearsal::Drain => {
                let ready: Vec<_> = self.state.nodes().filter(|node| node.is_ready()).map(|node| node.id).collect();
                let node_id = self.random_item(&ready).filter(|_| ready.len() > 2)?;
                let deadline = DrainDeadline::After(Nanos::from_secs(300));
                let drain = DrainRequest { deadline, ignore_system_jobs: self.chance(50) };
                self.ledger.forecast = Forecast::of_drain(&self.state, node_id, drain);
                let set = SetDrain { node_id, drain: Some(drain), mark_eligible: false, meta: BTreeMap::new() };
                self.propose(Command::SetDrain(set), Proposer::User);
                format!("node drain {}", node_name(node_id))
            }
        };
        Some(line + ", after a dry run")
    }
}
