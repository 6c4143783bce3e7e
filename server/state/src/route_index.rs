//! Jobs by the routes in their tags, so that a submission finds its rivals without reading all jobs.
//!
//! The index is derived from the current versions of jobs. It is not part of snapshots, and `apply` decides nothing by it.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use orch_ingress_tags::{Claim, HostPattern, ask_for_ingress, claims};
use orch_model::job::TaskGroup;
use orch_model::{Job, JobKey, Namespace, StateIndex};

/// A job that claims a route. Older jobs sort first.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimant {
    pub create_index: StateIndex,
    pub job: JobKey,
}

/// A claim with the service whose tags make it.
#[derive(Debug, PartialEq)]
pub struct ServiceClaim {
    pub service: String,
    pub claim: Claim,
}

/// The routes of all groups that should have instances.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RouteIndex {
    by_job: OrdMap<JobKey, (Arc<Claimant>, Vec<Arc<ServiceClaim>>)>,
    by_host: OrdSet<(String, Namespace, Arc<Claimant>)>,
    /// The last part of a key is the position of the claim in its job.
    by_fingerprint: OrdMap<(u64, Arc<Claimant>, usize), Arc<ServiceClaim>>,
    with_host_patterns: OrdMap<(Arc<Claimant>, usize), Arc<ServiceClaim>>,
}

/// The claims in the tags of a group's services, including the canary tags.
pub fn claims_of(group: &TaskGroup) -> impl Iterator<Item = ServiceClaim> {
    group.all_services().flat_map(|(_, service)| {
        let tags = [&service.tags, &service.canary_tags].into_iter().filter(|tags| ask_for_ingress(*tags));
        tags.flat_map(|tags| claims(&service.name, tags))
            .map(|claim| ServiceClaim { service: service.name.clone(), claim })
    })
}

impl RouteIndex {
    /// The oldest job of each namespace that spells out `host`.
    pub fn claimants_of_host(&self, host: &str) -> impl Iterator<Item = &Claimant> {
        let first_after = move |namespace: Namespace, create_index| {
            let bound = (host.to_owned(), namespace, Arc::new(Claimant { create_index, ..Claimant::default() }));
            let next = self.by_host.range((Bound::Excluded(bound), Bound::Unbounded)).next();
            next.filter(|(name, ..)| name == host).map(|(.., claimant)| &**claimant)
        };
        // Skips the other jobs of a namespace: thousands can share a host.
        std::iter::successors(first_after(Namespace::from(""), StateIndex(0)), move |last| {
            first_after(last.job.namespace.clone(), StateIndex(u64::MAX))
        })
    }

    /// The claims that take the same requests as `claim`, oldest job first.
    pub fn collisions<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = (&'a Claimant, &'a ServiceClaim)> {
        let alike = claim.fingerprint.into_iter().flat_map(|fingerprint| {
            let from = self.by_fingerprint.range((fingerprint, Arc::<Claimant>::default(), 0)..);
            from.take_while(move |((found, ..), _)| *found == fingerprint)
        });
        alike
            .map(|((_, claimant, _), other)| (&**claimant, &**other))
            .filter(|(_, indexed)| indexed.claim.collides_with(claim))
    }

    pub fn has_claims(&self, job: &JobKey) -> bool {
        self.by_job.contains_key(job)
    }

    /// The host names that rules spell out, once for each job.
    pub fn hosts(&self) -> impl Iterator<Item = (&str, &Claimant)> {
        self.by_host.iter().map(|(host, _, claimant)| (host.as_str(), &**claimant))
    }

    /// The conditions that match many host names, oldest job first.
    pub fn host_patterns(&self) -> impl Iterator<Item = (&HostPattern, &Claimant)> {
        self.with_host_patterns.iter().flat_map(|((claimant, _), indexed)| {
            indexed.claim.host_patterns.iter().map(move |pattern| (pattern, &**claimant))
        })
    }

    /// Replaces the claims of a job by the claims of this version.
    pub(crate) fn put(&mut self, key: &JobKey, job: &Job) {
        self.remove(key);
        let groups = job.task_groups.iter().filter(|group| !job.stop && (group.count > 0 || group.is_autoscaled()));
        let claims: Vec<_> = groups.flat_map(claims_of).map(Arc::new).collect();
        if claims.is_empty() {
            return;
        }
        let claimant = Arc::new(Claimant { create_index: job.create_index, job: key.clone() });
        for (position, indexed) in claims.iter().enumerate() {
            for host in &indexed.claim.hosts {
                self.by_host.insert((host.clone(), key.namespace.clone(), Arc::clone(&claimant)));
            }
            if let Some(fingerprint) = indexed.claim.fingerprint {
                self.by_fingerprint.insert((fingerprint, Arc::clone(&claimant), position), Arc::clone(indexed));
            }
            if !indexed.claim.host_patterns.is_empty() {
                self.with_host_patterns.insert((Arc::clone(&claimant), position), Arc::clone(indexed));
            }
        }
        self.by_job.insert(key.clone(), (claimant, claims));
    }

    pub(crate) fn remove(&mut self, key: &JobKey) {
        let Some((claimant, claims)) = self.by_job.remove(key) else { return };
        for (position, indexed) in claims.iter().enumerate() {
            for host in &indexed.claim.hosts {
                self.by_host.remove(&(host.clone(), key.namespace.clone(), Arc::clone(&claimant)));
            }
            if let Some(fingerprint) = indexed.claim.fingerprint {
                self.by_fingerprint.remove(&(fingerprint, Arc::clone(&claimant), position));
            }
            self.with_host_patterns.remove(&(Arc::clone(&claimant), position));
        }
    }
}
