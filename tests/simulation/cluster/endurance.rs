//! Faults of machines that run for years: clocks that are set, disks that fill, and power cuts of all servers.

use orch_state::commands::StepClock;

use super::*;

impl Cluster {
    /// Sets the servers' clocks forward, or corrects them. The clocks of the nodes stay right.
    pub(super) fn step_clock(&mut self) -> Option<String> {
        if self.has_no_quorum() {
            return None;
        }
        let jumps = [90, 5 * 3600, 400 * 24 * 3600].map(Nanos::from_secs);
        let offset = if self.clock_offset == Nanos::ZERO { self.random_item(&jumps)? } else { Nanos::ZERO };
        // The leader stops its services first, so none of their proposals comes after the step.
        let is_of_leader = |event: &Event| match event {
            Event::Commit { proposer, .. } => {
                proposer.term().is_some() || matches!(proposer, Proposer::Controller | Proposer::Duplicate)
            }
            _ => false,
        };
        self.events.retain(|_, (event, _)| !is_of_leader(event));
        let step = StepClock { from: self.now().wall, to: self.client_time().plus(offset) };
        assert!(step.is_credible(&self.state), "the leader does not follow the correction of its clock");
        self.apply(Command::StepClock(step));
        self.clock_offset = offset;
        self.restart_leader();
        self.coverage.add("step of the clock", 1);
        Some(format!("the servers' clocks are off by {offset}"))
    }

    pub(super) fn fill_disk(&mut self, client: usize, duration: u64) {
        self.set_disk_full(client, true);
        self.coverage.add("full disk", 1);
        self.after(duration, Event::Repair(Damage::FullDisk(client)));
    }

    pub(super) fn set_disk_full(&mut self, client: usize, is_full: bool) {
        self.clients[client].has_full_disk = is_full;
        self.after(0, Event::SyncClient(client));
    }

    /// All servers restart from what they have stored, and have no quorum until `until`.
    pub(super) fn black_out(&mut self, until: u64) -> Option<()> {
        self.spare_server()?;
        self.servers.iter_mut().for_each(|server| *server = Server { is_up: true, ..Server::default() });
        self.state = snapshot::read(&mut &self.snapshot()[..]).unwrap();
        self.no_quorum_until = until;
        self.restart_leader();
        self.coverage.add("restart without a quorum", 1);
        Some(())
    }
}
