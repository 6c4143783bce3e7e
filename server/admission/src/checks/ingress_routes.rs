//! Warnings of routes and host names in a job's tags that another job claims, too.

use std::collections::BTreeSet;

use orch_acl::{Acl, NamespaceCapability};
use orch_ingress_tags::{Claim, HostPattern};
use orch_model::service::RoutedHost;
use orch_model::{Job, JobKey, StateIndex};
use orch_state::State;
use orch_state::route_index::{RouteIndex, ServiceClaim, claims_of};

use crate::inputs::Inputs;

/// Maximum number of warnings.
const MAX_WARNINGS: usize = 100;
/// Maximum number of other namespaces' patterns that a host name is compared with. No index tells which names a pattern matches.
const MAX_PATTERNS: usize = 256;
/// Maximum number of comparisons of a name with a pattern, for one submission.
const MAX_COMPARISONS: usize = 20_000;

/// The warnings for `job`. Jobs that the submitter may not read are not named, nor are their host names.
pub(super) fn warnings(&Inputs { state, permissions, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let acl = permissions.submitter;
    let create_index = state.job(&job.key()).map_or(StateIndex(u64::MAX), |stored| stored.create_index);
    let mut rivals = Rivals { state, routes: state.routes(), job, create_index, acl, comparisons: MAX_COMPARISONS };
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    for ServiceClaim { service, claim } in job.task_groups.iter().flat_map(claims_of) {
        let found = claim.hosts.iter().find_map(|host| rivals.same_host(host));
        let found = found.or_else(|| rivals.same_rule(&service, &claim)).or_else(|| rivals.overlapping_pattern(&claim));
        let warning = found.map(|found| format!("service {service:?}: {found}"));
        warnings.extend(warning.filter(|warning| seen.insert(warning.clone())));
        if warnings.len() == MAX_WARNINGS {
            break;
        }
    }
    warnings
}

/// Finds the jobs that compete with a submitted one.
struct Rivals<'a> {
    state: &'a State,
    routes: &'a RouteIndex,
    job: &'a Job,
    /// The stored job's index, or the highest possible index if the job is new.
    create_index: StateIndex,
    acl: &'a Acl,
    /// The unused part of [`MAX_COMPARISONS`].
    comparisons: usize,
}

impl Rivals<'_> {
    /// Another namespace spells out the same host name.
    fn same_host(&self, name: &str) -> Option<String> {
        let host = RoutedHost::Literal(name.to_owned());
        let Some(holder) = self.state.job_holding_host(&host) else {
            self.state.held_host(&host).filter(|held| held.namespace != self.job.namespace)?;
            return Some(format!("another namespace holds the host name {name:?}, so this route is not served"));
        };
        let (rival, outcome) = if self.is_foreign(holder) {
            (
                holder,
                "the name belongs to that namespace while a stored job there names it, so this route is not served",
            )
        } else {
            (self.state.jobs_with_host(&host).find(|job| self.is_foreign(job))?, "this namespace keeps the name")
        };
        Some(format!("{} uses the host name {name:?}: {outcome}", self.name(rival)))
    }

    /// Another job has the same rule.
    fn same_rule(&self, service: &str, claim: &Claim) -> Option<String> {
        // Jobs of one namespace can provide one service together.
        let (rival, _) = self.routes.collisions(claim).find(|(claimant, other)| {
            self.is_foreign(&claimant.job) || claimant.job.job_id != self.job.id && other.service != service
        })?;
        let outcome = if self.create_index < rival.create_index {
            "this job is older and gets the requests"
        } else {
            "that job is older and keeps the requests"
        };
        Some(format!("{} claims {}, too: {outcome}", self.name(&rival.job), claim.description))
    }

    /// A pattern of one namespace matches a name that another spells out.
    fn overlapping_pattern(&mut self, claim: &Claim) -> Option<String> {
        let taken = claim.hosts.iter().find_map(|host| self.taken_from_pattern(host));
        taken.or_else(|| claim.host_patterns.iter().find_map(|pattern| self.lost_by_pattern(pattern, claim)))
    }

    fn taken_from_pattern(&mut self, host: &str) -> Option<String> {
        // Only a new, literal name takes requests away from a pattern.
        if host.starts_with('*') || self.routes.claimants_of_host(host).next().is_some() {
            return None;
        }
        let routes = self.routes;
        let namespace = &self.job.namespace;
        let patterns = routes.host_patterns().take_while(|_| self.may_compare());
        let mut foreign = patterns.filter(|(_, claimant)| claimant.job.namespace != *namespace).take(MAX_PATTERNS);
        let (_, rival) = foreign.find(|(pattern, _)| pattern.matches(host))?;
        drop(foreign);
        Some(format!(
            "this job takes the host name {host:?} away from {}, whose pattern matches it",
            self.name(&rival.job)
        ))
    }

    fn lost_by_pattern(&mut self, pattern: &HostPattern, claim: &Claim) -> Option<String> {
        let routes = self.routes;
        let namespace = &self.job.namespace;
        let (host, rival) = routes.hosts().take_while(|_| self.may_compare()).find(|(host, claimant)| {
            claimant.job.namespace != *namespace && !host.starts_with('*') && pattern.matches(host)
        })?;
        let host =
            if self.is_visible(&rival.job) { format!("the host name {host:?}") } else { "a host name".to_owned() };
        Some(format!("{} gets no requests for {host} that {} uses", claim.description, self.name(&rival.job)))
    }

    fn may_compare(&mut self) -> bool {
        self.comparisons = self.comparisons.saturating_sub(1);
        self.comparisons > 0
    }

    fn is_foreign(&self, rival: &JobKey) -> bool {
        rival.namespace != self.job.namespace
    }

    fn is_visible(&self, rival: &JobKey) -> bool {
        self.acl.allows(rival.namespace.as_str(), &[NamespaceCapability::ReadJob])
    }

    fn name(&self, rival: &JobKey) -> String {
        match (self.is_visible(rival), self.is_foreign(rival)) {
            (true, _) => format!("job {:?} in namespace {:?}", rival.job_id.as_str(), rival.namespace.as_str()),
            (false, true) => "a job of another namespace".to_owned(),
            (false, false) => "another job".to_owned(),
        }
    }
}
