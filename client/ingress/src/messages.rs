//! The messages between the agent and the proxy.
//!
//! They follow the exchange of [`crate::ports`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_api::ingress::IngressSecrets;
use orch_api::usage::RouteRequests;
use orch_model::load::{MeteredService, ServiceTraffic};
use orch_model::service::{HeldHost, ServiceRegistration};
use orch_model::timeline::{GroupId, GroupRequests, Latencies};
use orch_proxy::unreachable::UnreachableInstance;
use serde::{Deserialize, Serialize};

/// Messages that each side reads before it handles them. An update can hold all services of the cluster.
pub(crate) const READ_AHEAD: usize = 1;

/// A message of the agent to the proxy. One with instances in the mesh brings the socket to the relay.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Update {
    /// The instances of services that ask for ingress, by name: the changed services, or all.
    pub(crate) services: BTreeMap<String, Vec<ServiceRegistration>>,
    /// Whether services that are not named are gone.
    pub(crate) is_complete: bool,
    /// Services without instances that will get none.
    pub(crate) withdrawn: BTreeSet<String>,
    /// `None` if they have not changed.
    pub(crate) certificates: Option<Certificates>,
    /// The instances of all services that `forwardauth` names; `None` if they have not changed.
    pub(crate) auth_services: Option<BTreeMap<String, Vec<ServiceRegistration>>>,
    /// With `auth_services`: the namespaces that declare each.
    pub(crate) auth_declarations: BTreeMap<String, BTreeSet<String>>,
    /// `None` if they have not changed.
    pub(crate) held_hosts: Option<Vec<HeldHost>>,
    /// All metered services that ask for ingress; `None` if they have not changed.
    pub(crate) metered: Option<Vec<MeteredService>>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Certificates {
    /// The certificates in the configuration, by entry point.
    pub(crate) entry_points: BTreeMap<String, orch_api::ingress::Certificate>,
    /// The certificates and ACME challenges from the servers.
    pub(crate) secrets: IngressSecrets,
}

/// A message of the proxy to the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Problems with tags and addresses; `None` if they have not changed.
    pub(crate) warnings: Option<BTreeSet<String>>,
    /// The requests since the last report.
    pub(crate) traffic: Vec<Series>,
    /// The instances to which it cannot connect.
    pub(crate) unreachable: Vec<UnreachableInstance>,
    /// A report for the leader.
    pub(crate) metered: Option<Vec<ServiceTraffic>>,
}

/// The requests with one route, version and status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) route: String,
    /// Empty from the proxy of an older version, and for requests that matched no route.
    #[serde(default)]
    pub(crate) group: GroupId,
    /// Version of the job that has answered; `None` if no instance has.
    pub(crate) version: Option<u64>,
    pub(crate) status: u16,
    /// Number of requests by duration in seconds, rounded up.
    pub(crate) durations: Vec<(f64, usize)>,
}

impl Series {
    /// Converts the series for the charts of its group.
    pub(crate) fn to_group_requests(&self) -> Option<GroupRequests> {
        let mut latencies = Latencies::default();
        self.durations.iter().for_each(|(seconds, count)| latencies.record(*seconds, *count as u64));
        let errors = if self.status >= 500 { latencies.requests().try_into().unwrap_or(u32::MAX) } else { 0 };
        let requests = GroupRequests { group: self.group.clone(), version: self.version, errors, latencies };
        (!self.group.job.is_empty()).then_some(requests)
    }

    /// Converts the series for the traffic API; `None` if its requests matched no route.
    pub(crate) fn into_route_requests(self) -> Option<RouteRequests> {
        let Self { namespace, service, route, group: _, version: _, status, durations } = self;
        let micros = |seconds| u64::try_from(Duration::try_from_secs_f64(seconds).ok()?.as_micros()).ok();
        let durations: Vec<_> =
            durations.into_iter().filter_map(|(seconds, count)| Some((micros(seconds)?, count as u64))).collect();
        let errors = if status >= 500 { durations.iter().map(|(_, count)| count).sum() } else { 0 };
        (!service.is_empty()).then_some(RouteRequests { namespace, service, route, errors, durations })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_from_500_are_errors_and_requests_without_a_route_do_not_count() {
        let series = |service: &str, status| Series {
            service: service.into(),
            status,
            durations: vec![(0.25, 2), (1.0, 1)],
            ..Series::default()
        };
        let counted =
            |series: Series| series.into_route_requests().map(|requests| (requests.errors, requests.durations));
        let durations = vec![(250_000, 2), (1_000_000, 1)];
        assert_eq!(counted(series("shop", 499)), Some((0, durations.clone())));
        assert_eq!(counted(series("shop", 500)), Some((3, durations)));
        assert_eq!(counted(series("", 404)), None);
    }
}
