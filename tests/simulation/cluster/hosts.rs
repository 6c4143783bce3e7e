//! Jobs with routes, and the leader's task that gives their host names to namespaces.

use orch_model::job::Service;

use super::*;

impl Cluster {
    /// Gives the job one of few host names, so that tenants compete for them, and updates drop them.
    pub(super) fn add_route(&mut self, job: &mut Job) {
        let tags = vec![format!("traefik.http.routers.a.rule=Host(`host-{}`)", self.seed.below(4))];
        job.task_groups[0].services.push(Service { name: "site".into(), tags, ..Service::default() });
    }

    pub(super) fn settle_hosts(&mut self) {
        if let Some(due) = HoldHosts::due(&self.state) {
            self.propose(Command::HoldHosts(due), Proposer::Controller);
        }
    }
}
