//! The services of an allocation: their status and address, as its client reports them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Allocation, ClientStatus, StopReason, TaskRunState, TaskState};
use crate::hash::Fnv;
use crate::interpolation::{Inserted, replace_variables};
use crate::job::mesh_options::MeshOptions;
use crate::job::{NetworkMode, Service, Task, TaskGroup};

/// Status of a service of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceStatus {
    /// It has not been ready since the allocation started.
    #[default]
    Starting,
    /// Its task runs, and all checks pass.
    Passing,
    /// It is ready, but a check warns.
    Warning,
    /// It was ready, but its task does not run or a check fails.
    Critical,
}

impl ServiceStatus {
    /// Whether the service should get requests.
    pub const fn is_ready(self) -> bool {
        match self {
            Self::Passing | Self::Warning => true,
            Self::Starting | Self::Critical => false,
        }
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for ServiceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The present state of an allocation, from the least to the most useful.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    Ended,
    /// A task does not run, or a check does not pass.
    Unready,
    /// Its checks pass, but its deployment has not found it healthy.
    Unproven,
    Ready,
}

/// Identifies a service within its group, in every version of the job: a hash of its task, name and port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServiceKey(pub u64);

impl ServiceKey {
    /// The key of a service of `task`, or of the group.
    pub fn of(task: Option<&str>, service: &Service) -> Self {
        let mut hash = Fnv::new();
        for part in [task.unwrap_or_default(), &service.name, &service.port_label] {
            hash.text(part);
        }
        Self(hash.value())
    }
}

/// What a client reports about a service of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceReport {
    pub key: ServiceKey,
    pub status: ServiceStatus,
    /// An IP address, or the name in the job's `address`. Empty if the service has no port of the network.
    pub address: String,
    /// 0 if the service has none.
    pub port: u16,
    /// Whether it is critical because its task has stopped, or is about to, and it was not ready since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restarting: bool,
    /// Variables whose value in its task differs from that in [`AllocServices::variables`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// The check that fails, and how: `check GET /health: 404`. Empty if none does, or only since a moment.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure: String,
    /// Whether that check has had no answer, as from a program that is still starting. A status such as 404 is an answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unanswered: bool,
    /// Set if the service is in the mesh, and its node knows the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshAddress>,
}

/// How relays reach an instance of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshAddress {
    /// The port in the network of its allocation; 0 if the service has none.
    pub port: u16,
    /// The mesh port of its node; `None` on loopback.
    pub endpoint: Option<SocketAddr>,
    /// Whether the service has no published port, so that only the mesh reaches it.
    #[serde(default)]
    pub is_private: bool,
}

/// What a client reports about the services of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AllocServices {
    pub services: Vec<ServiceReport>,
    /// Values of the variables in the names, tags and metadata of the services.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// Addresses of the allocation in a network of its own. They are reported without services, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether the client may run it on after an update has stopped it. The client clears this before the real stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outlives_update: bool,
    /// Whether the client does run it on, or again, although it knows of the stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stands_in: bool,
}

impl AllocServices {
    /// Whether a variable has different values in the tasks of the services.
    pub fn has_variables_by_task(&self) -> bool {
        self.services.iter().any(|report| !report.variables.is_empty())
    }

    /// Removes the fields that servers with rules 8 cannot read.
    pub fn remove_details(&mut self) {
        for report in &mut self.services {
            report.variables.clear();
            report.failure.clear();
        }
    }
}

/// An instance of a service: the service of one allocation.
#[derive(Debug, Clone, Copy)]
pub struct ServiceInstance<'a> {
    pub alloc: &'a Allocation,
    /// The task that contains the service; `None` if it is the group's.
    pub task: Option<&'a Task>,
    pub service: &'a Service,
    pub report: &'a ServiceReport,
    variables: &'a BTreeMap<String, String>,
}

impl<'a> ServiceInstance<'a> {
    fn text(&self, text: &str, inserted: &Inserted) -> String {
        let value = |name: &str| self.report.variables.get(name).or_else(|| self.variables.get(name));
        replace_variables(text, |name| inserted.count(value(name)?))
    }

    pub fn name(&self) -> String {
        self.text(&self.service.name, &Inserted::default())
    }

    /// The ID of its registration, in Nomad's form.
    pub fn id(&self) -> String {
        let owner = self.task.map_or_else(|| format!("group-{}", self.alloc.group_name()), |task| task.name.clone());
        format!("_nomad-task-{}-{owner}-{}-{}", self.alloc.id, self.name(), self.service.port_label)
    }

    /// The tags; canaries may have others until they are promoted.
    pub fn tags(&self) -> Vec<String> {
        let Service { tags, canary_tags, .. } = self.service;
        let tags = if self.has_canary_tags() { canary_tags } else { tags };
        let inserted = Inserted::default();
        tags.iter().map(|tag| self.text(tag, &inserted)).collect()
    }

    /// Whether a tag has a `${…}` that may still get its value, from a template that is not rendered yet.
    pub fn awaits_variables(&self) -> bool {
        self.alloc.client_status == ClientStatus::Pending
            && self.report.status == ServiceStatus::Starting
            && self.tags().iter().any(|tag| tag.contains("${"))
    }

    /// Whether its address is its allocation's address on the node's bridge.
    pub fn is_on_bridge(&self) -> bool {
        let mut networks = self.alloc.task_group().into_iter().flat_map(|group| &group.networks);
        let is_own = |address: IpAddr| {
            self.alloc.services.as_ref().is_some_and(|services| services.addresses.contains(&address))
                && self.alloc.mesh_ip.is_none_or(|in_mesh| in_mesh.addr() != address)
        };
        networks.any(|network| network.mode() == Some(NetworkMode::Bridge))
            && self.report.address.parse().is_ok_and(is_own)
    }

    /// Whether it has the tags of canaries.
    pub fn has_canary_tags(&self) -> bool {
        self.alloc.canary && !self.service.canary_tags.is_empty()
    }

    /// The metadata; canaries may have another until they are promoted.
    pub fn meta(&self) -> BTreeMap<String, String> {
        let Service { meta, canary_meta, .. } = self.service;
        let shown = if self.alloc.canary && !canary_meta.is_empty() { canary_meta } else { meta };
        // A canary must keep the scopes and ports of its service.
        let of_mesh =
            meta.iter().filter(|(key, _)| self.alloc.mesh_ip.is_some() && MeshOptions::KEYS.contains(&key.as_str()));
        let inserted = Inserted::default();
        shown
            .iter()
            .chain(of_mesh)
            .map(|(key, value)| (self.text(key, &inserted), self.text(value, &inserted)))
            .collect()
    }

    /// Its status. While its node is disconnected, it counts as critical.
    pub fn status(&self) -> ServiceStatus {
        let is_cut_off = self.alloc.client_status == ClientStatus::Unknown;
        if is_cut_off && self.report.status.is_ready() { ServiceStatus::Critical } else { self.report.status }
    }

    /// Its weight in SRV records, at its present status.
    pub fn weight(&self) -> u16 {
        let warns = self.status() == ServiceStatus::Warning;
        let weight =
            self.service.weights.as_ref().map_or(1, |weights| if warns { weights.warning } else { weights.passing });
        u16::try_from(weight.max(0)).unwrap_or(u16::MAX)
    }

    /// Whether the allocation has shown that it works: its deployment found it healthy, or it has none.
    ///
    /// Only such instances are used while all of a service are critical. A restarted task must show it again.
    pub fn is_proven(&self) -> bool {
        !self.report.is_restarting && (self.alloc.deployment_id.is_none() || self.alloc.is_healthy())
    }
}

impl TaskGroup {
    /// All services: the group's, then each task's.
    pub fn all_services(&self) -> impl Iterator<Item = (Option<&Task>, &Service)> {
        let of_tasks =
            self.tasks.iter().flat_map(|task| task.services.iter().map(move |service| (Some(task), service)));
        self.services.iter().map(|service| (None, service)).chain(of_tasks)
    }

    pub fn has_services(&self) -> bool {
        !self.services.is_empty() || self.tasks.iter().any(|task| !task.services.is_empty())
    }
}

impl Allocation {
    /// The services that others can use: none before the client's first report, and none once the allocation should stop.
    pub fn service_instances(&self) -> impl Iterator<Item = ServiceInstance<'_>> {
        self.instances_in(self.services.as_deref().filter(|_| self.lists_services()))
    }

    /// Whether its services are in the catalogue. An outdated allocation stays there while it holds off the update, or
    /// its successor on the same node downloads.
    pub fn lists_services(&self) -> bool {
        let Some(services) = self.services.as_ref().filter(|_| !self.is_client_terminal()) else { return false };
        let runs_on = || self.stop_reason == Some(StopReason::Updated) && (self.handed_over || self.is_held());
        !self.desired.is_stop() || services.stands_in || services.outlives_update && runs_on()
    }

    /// Whether it runs, and none of its tasks waits for a restart.
    pub fn is_up(&self) -> bool {
        let is_restarting = |task: &TaskState| task.state == TaskRunState::Pending && task.restarts > 0;
        self.client_status == ClientStatus::Running && !self.tasks.iter().any(is_restarting)
    }

    /// Whether it [is up](Self::is_up), and the services of its group and of its running tasks are ready.
    pub fn is_ready(&self) -> bool {
        // The scheduler asks this of each allocation of a job, and nearly all pass their checks.
        if self.services.iter().flat_map(|reported| &reported.services).all(|report| report.status.is_ready()) {
            return self.is_up();
        }
        let runs = |task: &Task| {
            let mut tasks = self.task_group().into_iter().flat_map(|group| &group.tasks).zip(&*self.tasks);
            tasks.any(|(known, state)| known.name == task.name && state.state == TaskRunState::Running)
        };
        let mut instances = self.instances_in(self.services.as_deref());
        self.is_up()
            && instances.all(|instance| instance.status().is_ready() || instance.task.is_some_and(|task| !runs(task)))
    }

    /// How much its group loses if it stops now. Whatever must choose among instances stops the lowest first.
    pub fn readiness(&self) -> Readiness {
        if self.is_client_terminal() {
            Readiness::Ended
        } else if !self.is_ready() {
            Readiness::Unready
        } else if self.deployment_id.is_some() && !self.is_healthy() {
            Readiness::Unproven
        } else {
            Readiness::Ready
        }
    }

    /// Whether it does what it should now: it is [ready](Readiness::Ready), or its schedule pauses it.
    pub fn is_serving(&self) -> bool {
        (self.is_ready() || self.is_paused()) && (self.deployment_id.is_none() || self.is_healthy())
    }

    /// The instances that a report of its client describes.
    pub fn instances_in<'a>(
        &'a self,
        reported: Option<&'a AllocServices>,
    ) -> impl Iterator<Item = ServiceInstance<'a>> {
        let services = self.task_group().into_iter().flat_map(TaskGroup::all_services);
        reported.into_iter().zip(std::iter::once(services)).flat_map(move |(reported, services)| {
            services.filter_map(move |(task, service)| {
                let key = ServiceKey::of(task.map(|task| task.name.as_str()), service);
                let report = reported.services.iter().find(|report| report.key == key)?;
                Some(ServiceInstance { alloc: self, task, service, report, variables: &reported.variables })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing;

    #[test]
    fn instances_follow_from_the_job_and_the_reports_of_the_client() {
        let mut job = testing::job("shop", 1);
        let service = |name: &str, tags: &[&str]| Service {
            name: name.into(),
            port_label: "http".into(),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            canary_tags: vec!["canary".into()],
            ..Service::default()
        };
        let group = &mut job.task_groups[0];
        group.services = vec![service("web-${NOMAD_ALLOC_INDEX}", &["v${meta.v}", "${unknown}"]), service("new", &[])];
        group.tasks[0].services = vec![service("admin", &[])];
        let key = |task, service: &Service| ServiceKey::of(task, service);
        let report = |key| ServiceReport { key, port: 80, ..ServiceReport::default() };
        let reports = AllocServices {
            outlives_update: false,
            stands_in: false,
            addresses: Vec::new(),
            services: vec![
                report(key(Some("app"), &group.tasks[0].services[0])),
                report(key(None, &group.services[0])),
                report(ServiceKey(1)),
            ],
            variables: [("NOMAD_ALLOC_INDEX", "3"), ("meta.v", "2")].map(|(k, v)| (k.into(), v.into())).into(),
        };
        let mut alloc = testing::alloc(7, &Arc::new(job));
        let list = |alloc: &Allocation| {
            alloc.service_instances().map(|found| format!("{} {:?}", found.name(), found.tags())).collect::<Vec<_>>()
        };
        assert!(list(&alloc).is_empty(), "the client has not reported yet");
        alloc.services = Some(Arc::new(reports));
        assert_eq!(list(&alloc), [r#"web-3 ["v2", "${unknown}"]"#, "admin []"]);
        let ids: Vec<_> = alloc.service_instances().map(|found| found.id()).collect();
        let alloc_id = alloc.id;
        let expected =
            [format!("_nomad-task-{alloc_id}-group-web-web-3-http"), format!("_nomad-task-{alloc_id}-app-admin-http")];
        assert_eq!(ids, expected);
        alloc.canary = true;
        assert_eq!(list(&alloc)[0], r#"web-3 ["canary"]"#);
        alloc.desired = crate::allocation::DesiredStatus::Stop;
        assert!(list(&alloc).is_empty(), "it is stopping");
    }

    #[test]
    fn a_variable_of_a_service_wins_over_that_of_its_allocation() {
        let mut job = testing::job("shop", 1);
        let service = |port: &str| Service { name: "${SITE}".into(), port_label: port.into(), ..Service::default() };
        job.task_groups[0].services = vec![service("a"), service("b")];
        let site = |value: &str| BTreeMap::from([("SITE".to_owned(), value.to_owned())]);
        let report = |port, variables| ServiceReport {
            key: ServiceKey::of(None, &service(port)),
            variables,
            ..Default::default()
        };
        let services = vec![report("a", BTreeMap::new()), report("b", site("admin"))];
        let mut reports = AllocServices { services, variables: site("shop"), ..AllocServices::default() };
        let alloc = testing::alloc(7, &Arc::new(job));
        let names = |reports: &AllocServices| {
            alloc.instances_in(Some(reports)).map(|instance| instance.name()).collect::<Vec<_>>()
        };
        assert_eq!(names(&reports), ["shop", "admin"]);
        reports.remove_details();
        assert_eq!(names(&reports), ["shop", "shop"]);
    }
}
