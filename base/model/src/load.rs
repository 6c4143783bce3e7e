//! The load of groups, which nodes report to the leader for autoscaling and canary analysis. It never enters the log.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{AllocId, NodeId};
use crate::interpolation::replace_variables;
use crate::job::{Job, Service, Task, TaskGroup};
use crate::service::ServiceRegistration;
use crate::time::Nanos;

/// Time between two reports of a proxy that carries requests.
pub const TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two reports of usage, and of a proxy without requests.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Buckets of a latency histogram per doubling.
const BUCKETS_PER_DOUBLING: f64 = 8.0;

/// A service in its namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceName {
    pub namespace: String,
    /// In lower case.
    pub name: String,
}

impl ServiceName {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_ascii_lowercase() }
    }
}

/// The group that offers a service. Several groups of a namespace can offer services of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceOwner {
    pub job: String,
    pub group: String,
}

impl ServiceOwner {
    pub fn new(job: &str, group: &str) -> Self {
        Self { job: job.to_owned(), group: group.to_owned() }
    }

    pub fn of(instance: &ServiceRegistration) -> Self {
        Self::new(&instance.job_id, &instance.task_group)
    }
}

/// The service of one group, whose traffic proxies report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeteredService {
    pub namespace: String,
    pub name: String,
    /// `None` from servers up to 0.3.0, which meter by name.
    pub owner: Option<ServiceOwner>,
    /// Set if its group scales to zero, so that proxies hold requests while it has no instance.
    pub on_demand: Option<OnDemand>,
    /// Percent of the requests that go to canaries, if they are analysed.
    pub canary_share: Option<u8>,
}

impl MeteredService {
    pub fn key(&self) -> ServiceName {
        ServiceName::new(&self.namespace, &self.name)
    }

    /// Whether the instances of a group belong to this service. Servers up to 0.3.0 name no `group` in instances.
    pub fn covers(&self, job: &str, group: &str) -> bool {
        self.owner.as_ref().is_none_or(|owner| owner.job == job && (group.is_empty() || owner.group == group))
    }
}

/// The proxies' settings for a service without instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OnDemand {
    pub tags: Vec<String>,
    pub job_create_index: u64,
    /// Why no instance is coming. The text is shown to visitors.
    pub failure: Option<String>,
}

/// One message of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Load {
    /// The running allocations of groups whose policy reads their usage.
    Usage(Vec<AllocUsage>),
    /// The metered services that have had requests.
    Traffic(ProxyKind, Vec<ServiceTraffic>),
}

impl Load {
    /// Whether requests wait for an instance.
    pub fn is_urgent(&self) -> bool {
        match self {
            Self::Usage(_) => false,
            Self::Traffic(_, services) => services.iter().any(|traffic| traffic.held > 0),
        }
    }
}

/// A [`Load`] with its sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub node: NodeId,
    pub load: Load,
}

/// The processes of a node that carry traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProxyKind {
    Ingress,
    Relay,
}

/// What the tasks of an allocation use together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocUsage {
    pub id: AllocId,
    /// Millionths of a core.
    pub microcores: u64,
    /// The same CPU time in kHz.
    pub khz: u64,
    pub bytes: u64,
}

/// The traffic of one group's service at one proxy. A TCP connection counts as one request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceTraffic {
    pub service: ServiceName,
    /// `None` from proxies up to 0.3.0, which count by name.
    pub owner: Option<ServiceOwner>,
    /// The time that the counts cover; zero in a report that only announces held requests.
    pub period: Nanos,
    /// Requests that have begun.
    pub requests: u64,
    /// Time that requests were open, summed over all of them.
    pub busy: Nanos,
    /// Requests that wait for an instance now.
    pub held: u32,
    /// Allocations with open requests at the end of the period, and the number of their requests.
    pub busy_allocs: BTreeMap<AllocId, u32>,
    /// Results of all instances but canaries, and the proxy's own refusals.
    pub outcomes: Outcomes,
    /// Results of canaries, by the version of their job.
    pub canaries: BTreeMap<u64, Outcomes>,
}

impl ServiceTraffic {
    /// Whether the traffic counts for a group that offers its service.
    pub fn counts_for(&self, job: &str, group: &str) -> bool {
        self.owner.as_ref().is_none_or(|owner| owner.job == job && owner.group == group)
    }
}

/// Results of attempts to pass requests on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcomes {
    /// Attempts without a response, or whose response is an error, broke off or stalled before its announced length.
    pub errors: u64,
    /// Responses of unknown length that have stalled. They are no errors, because a sound stream pauses too.
    pub stalls: u64,
    /// All attempts by the time until their result, in logarithmic buckets.
    latencies: BTreeMap<u8, u64>,
}

impl Outcomes {
    pub fn record(&mut self, latency: Duration, is_error: bool) {
        self.errors += u64::from(is_error);
        *self.latencies.entry(bucket_of(latency)).or_default() += 1;
    }

    pub fn add(&mut self, other: &Self) {
        self.errors = self.errors.saturating_add(other.errors);
        self.stalls = self.stalls.saturating_add(other.stalls);
        for (bucket, attempts) in &other.latencies {
            let sum = self.latencies.entry(*bucket).or_default();
            *sum = sum.saturating_add(*attempts);
        }
    }

    /// The number of attempts, and at least the number of errors: a response may break off in a later period than it
    /// began.
    pub fn attempts(&self) -> u64 {
        self.latencies.values().copied().fold(0, u64::saturating_add).max(self.errors)
    }

    /// Attempts that have certainly taken longer than `limit`.
    pub fn slower_than(&self, limit: Duration) -> u64 {
        let slow = self.latencies.iter().filter(|(bucket, _)| **bucket > bucket_of(limit));
        slow.fold(0, |sum, (_, attempts)| sum.saturating_add(*attempts))
    }

    /// The 95th percentile in milliseconds, within 5 %; 0 without attempts.
    pub fn p95_ms(&self) -> f64 {
        let mut slower = self.attempts() / 20;
        let found = self.latencies.iter().rev().find(|(_, attempts)| {
            let is_reached = **attempts > slower;
            slower = slower.saturating_sub(**attempts);
            is_reached
        });
        found.map_or(0.0, |(bucket, _)| (f64::from(*bucket) / BUCKETS_PER_DOUBLING).exp2() / 1000.0)
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
fn bucket_of(latency: Duration) -> u8 {
    ((latency.as_secs_f64() * 1e6).log2() * BUCKETS_PER_DOUBLING).round() as u8
}

/// The services of a group whose names are the same in all allocations. Tags keep the variables that differ.
pub fn fixed_services(job: &Job, group: &TaskGroup) -> Vec<(String, Vec<String>)> {
    let filled = group.all_services().map(|(task, service)| {
        let fill = fixed_variables(job, group, task);
        (fill(&service.name), service.tags.iter().map(|tag| fill(tag)).collect())
    });
    filled.filter(|(name, _)| !name.contains("${")).collect()
}

/// The names of [`fixed_services`], with their blocks.
pub fn fixed_service_blocks<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = (String, &'a Service)> {
    let named = group.all_services().map(|(task, service)| (fixed_variables(job, group, task)(&service.name), service));
    named.filter(|(name, _)| !name.contains("${"))
}

/// Replaces the variables that have the same value in all allocations.
pub fn fixed_variables<'a>(job: &'a Job, group: &'a TaskGroup, task: Option<&'a Task>) -> impl Fn(&str) -> String {
    let value = move |name: &str| match name {
        "NOMAD_JOB_ID" => Some(job.id.as_str()),
        "NOMAD_JOB_NAME" => Some(job.name.as_str()),
        "NOMAD_GROUP_NAME" => Some(group.name.as_str()),
        "NOMAD_TASK_NAME" => task.map(|task| task.name.as_str()),
        "NOMAD_NAMESPACE" => Some(job.namespace.as_str()),
        "NOMAD_REGION" => Some(job.region.as_str()),
        _ => {
            let key = name.strip_prefix("NOMAD_META_")?;
            let mut levels = task.map(|task| &task.meta).into_iter().chain([&group.meta, &job.meta]);
            levels.find_map(|meta| meta.get(key)).map(String::as_str)
        }
    };
    let inserted = crate::interpolation::Inserted::default();
    move |text| replace_variables(text, |name| inserted.count(value(name)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::Service;

    #[test]
    fn the_percentile_ignores_the_slowest_twentieth() {
        let outcomes = |slow| {
            let mut outcomes = Outcomes::default();
            (0..100).for_each(|n| outcomes.record(Duration::from_millis(if n < slow { 900 } else { 20 }), false));
            outcomes
        };
        assert!((19.0..21.0).contains(&outcomes(5).p95_ms()));
        assert!((855.0..945.0).contains(&outcomes(6).p95_ms()));
        assert_eq!([10, 20, 900].map(|limit| outcomes(6).slower_than(Duration::from_millis(limit))), [100, 6, 0]);
    }

    #[test]
    fn a_service_is_fixed_unless_its_name_differs_between_allocations() {
        let service = |name: &str| Service {
            name: name.into(),
            tags: vec!["host=${NOMAD_META_host}".into(), "port=${NOMAD_PORT_http}".into()],
            ..Service::default()
        };
        let services = vec![service("${NOMAD_JOB_NAME}-api"), service("db-${NOMAD_ALLOC_INDEX}")];
        let job = Job { name: "shop".into(), meta: [("host".into(), "a.test".into())].into(), ..Job::default() };
        let tags = vec!["host=a.test".to_owned(), "port=${NOMAD_PORT_http}".to_owned()];
        assert_eq!(
            fixed_services(&job, &TaskGroup { services, ..TaskGroup::default() }),
            [("shop-api".to_owned(), tags)]
        );
    }
}
