//! The job of a workload, while objects are translated.

mod rollout;

use std::collections::{BTreeMap, BTreeSet};

use orch_import::{RESTART_DELAY, endless_restarts};
use orch_model::job::{Job, MigrateStrategy, NetworkResource, Port, Service, ServiceCheck, TaskGroup};
use orch_model::mesh::Intention;
use orch_model::{JobId, Namespace, Nanos};

pub(crate) use self::rollout::Rollout;
use crate::claims::Claim;
use crate::field::{Field, Site};
use crate::object::{Kind, Object, ObjectId};
use crate::report::Report;
use crate::selector::{Labels, PodIndex, Selector};

/// The key in the `meta` of a job whose value names the object that the job comes from.
pub const OBJECT_META: &str = orch_model::marks::KUBE_OBJECT;

/// The variable that the tasks of a job may read without a policy.
pub fn variable_path(job: &str) -> String {
    format!("nomad/jobs/{job}")
}

/// The workloads of the namespace, which further objects change.
pub(crate) struct Workloads<'a> {
    pub(crate) all: Vec<Workload<'a>>,
    pub(crate) pods: PodIndex<'a>,
    pub(crate) by_name: BTreeMap<&'a str, usize>,
}

/// A job with one group, and what other objects ask about it.
pub(crate) struct Workload<'a> {
    /// That of its kind.
    pub(crate) site: Site<'a>,
    pub(crate) job: Job,
    /// Those of its pods.
    pub(crate) labels: Labels<'a>,
    pub(crate) named_ports: BTreeMap<&'a str, u16>,
    pub(crate) readiness: Vec<ServiceCheck>,
    /// The checks that restart a task, by its name.
    pub(crate) liveness: BTreeMap<String, Vec<ServiceCheck>>,
    /// Whether it is a Job whose pods have an index.
    pub(crate) is_indexed: bool,
    /// The Services that also lead to pods that are not ready.
    pub(crate) unchecked_services: Vec<&'a str>,
    /// How long its probes allow a pod to start.
    pub(crate) start_time: Nanos,
    /// The sums of its containers' requests in thousandths; `None` if a container has none.
    pub(crate) requests: BTreeMap<&'static str, Option<i128>>,
    /// Those that it mounts.
    pub(crate) claims: Vec<Claim>,
    /// Those of a StatefulSet's templates.
    pub(crate) own_claims: Vec<Claim>,
    /// The items of the job's variable.
    pub(crate) items: BTreeMap<String, String>,
    pub(crate) intentions: Vec<Intention>,
    pub(crate) is_routed: bool,
    pub(crate) waits_for: BTreeSet<String>,
    /// The other objects that concern it.
    pub(crate) related: BTreeSet<ObjectId>,
    /// What an update may do; `None` for a batch job.
    pub(crate) rollout: Option<Rollout<'a>>,
    budget: Option<rollout::Budget<'a>>,
}

impl<'a> Workload<'a> {
    pub(crate) fn kind(&self) -> Kind {
        self.site.object.id.kind
    }

    pub(crate) fn group(&self) -> &TaskGroup {
        &self.job.task_groups[0]
    }

    pub(crate) fn group_mut(&mut self) -> &mut TaskGroup {
        &mut self.job.task_groups[0]
    }

    pub(crate) fn network_mut(&mut self) -> &mut NetworkResource {
        &mut self.group_mut().networks[0]
    }

    pub(crate) fn is_in_mesh(&self) -> bool {
        self.group().networks[0].mode == "mesh"
    }

    pub(crate) fn max_replicas(&self) -> i64 {
        self.group().scaling.as_ref().and_then(|scaling| scaling.max).unwrap_or(self.group().count)
    }

    /// Opens `target` of the pod at `port` of its node, or at a free one for 0. Returns the label of the port.
    pub(crate) fn publish(&mut self, port: u16, target: u16, address: &str, site: &Site<'_>) -> String {
        let is_in_mesh = self.is_in_mesh();
        let network = self.network_mut();
        let label = if port == 0 { format!("to{target}") } else { format!("p{port}") };
        let to = if is_in_mesh { target.into() } else { 0 };
        let host_network = if is_in_mesh { address } else { "" }.to_owned();
        let wanted = Port { label: label.clone(), value: port.into(), to, host_network, ..Port::default() };
        let ports = if port == 0 { &mut network.dynamic_ports } else { &mut network.reserved_ports };
        // One port serves TCP and UDP.
        match ports.iter().find(|other| other.label == label) {
            Some(other) if *other != wanted => {
                site.refuse("a port of the node can have only one address and one target")
            }
            Some(_) => {}
            None => ports.push(wanted),
        }
        label
    }

    /// Decides what depends on Services and autoscalers.
    pub(crate) fn finish(&mut self, service_names: &BTreeSet<&str>) {
        self.add_checks(service_names);
        if let Some(rollout) = self.rollout.take() {
            rollout.apply(self);
        }
        if let Some(max_parallel) = self.budget.take().map(|budget| budget.allowed(self.group().count)) {
            self.group_mut().migrate = Some(MigrateStrategy { max_parallel: Some(max_parallel), ..Default::default() });
        }
        if self.max_replicas() > 1 && !self.group().networks[0].reserved_ports.is_empty() {
            self.site.warn("with a fixed port of the node, a node can run only one replica: an Ingress reaches all");
        }
        if !self.items.is_empty() && self.job.name.contains('.') {
            self.site.fail("a workload with Secrets cannot have a `.` in its name");
        }
        if self.items.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > 64 << 10 {
            self.site.fail(format!("the Secrets of {} can have 64 KiB together", self.site.object.id));
        }
    }

    /// Each service has the readiness checks, because a service is ready by its own checks only.
    fn add_checks(&mut self, service_names: &BTreeSet<&str>) {
        let is_checked = |service: &Service| !self.unchecked_services.contains(&service.name.as_str());
        let group = &mut self.job.task_groups[0];
        let mut taken = Vec::new();
        let mut free_name = |stem: String| {
            let stem: String = stem.replace('.', "-").chars().take(50).collect();
            let mut names = (1..)
                .map(|number| if number == 1 { format!("{stem}-probes") } else { format!("{stem}-probes{number}") });
            let name =
                names.find(|name| !service_names.contains(name.as_str()) && !taken.contains(name)).unwrap_or_default();
            taken.push(name.clone());
            name
        };
        if !group.services.iter().any(is_checked) && !self.readiness.is_empty() {
            group.services.push(Service { name: free_name(group.name.clone()), ..Service::default() });
        }
        let size = |check: &ServiceCheck| 512 + check.path.len() + check.args.iter().map(String::len).sum::<usize>();
        for service in group.services.iter_mut().filter(|service| is_checked(service)) {
            if self.site.report.spend(self.readiness.iter().map(size).sum()) {
                service.checks.clone_from(&self.readiness);
            }
        }
        // The service of a group would restart all its tasks.
        for task in &mut group.tasks {
            if let Some(checks) = self.liveness.remove(&task.name) {
                let name = free_name(format!("{}-{}", group.name, task.name));
                task.services.push(Service { name, checks, ..Service::default() });
            }
        }
    }
}

pub(crate) fn empty<'a>(site: Site<'a>, namespace: &str) -> Workload<'a> {
    let id = &site.object.id;
    let group = TaskGroup {
        name: id.name.clone(),
        count: 1,
        networks: vec![NetworkResource { mode: "mesh".to_owned(), ..NetworkResource::default() }],
        restart_policy: Some(endless_restarts(RESTART_DELAY)),
        ..TaskGroup::default()
    };
    let mut job = Job {
        id: JobId::new(&id.name),
        name: id.name.clone(),
        meta: [(OBJECT_META.to_owned(), id.to_string())].into(),
        task_groups: vec![group].into(),
        ..Job::default()
    };
    if namespace != Namespace::DEFAULT {
        job.namespace = namespace.into();
    }
    Workload {
        site,
        job,
        labels: Labels::new(),
        named_ports: BTreeMap::new(),
        readiness: Vec::new(),
        liveness: BTreeMap::new(),
        is_indexed: false,
        unchecked_services: Vec::new(),
        start_time: Nanos::ZERO,
        requests: BTreeMap::new(),
        claims: Vec::new(),
        own_claims: Vec::new(),
        items: BTreeMap::new(),
        intentions: Vec::new(),
        is_routed: false,
        waits_for: BTreeSet::new(),
        related: BTreeSet::new(),
        rollout: None,
        budget: None,
    }
}

pub(crate) fn apply_budget<'a>(object: &'a Object, workloads: &mut Workloads<'a>, report: &'a Report) {
    let spec = Field::spec_of(object, report);
    let budget = rollout::Budget::read(&spec);
    let selector = spec.get("selector");
    if !selector.exists() {
        return;
    }
    for position in workloads.pods.select(&Selector::read(selector), report) {
        let workload = &mut workloads.all[position];
        // Only services migrate.
        if workload.job.r#type.is_empty() {
            workload.budget = Some(budget.clone());
            workload.related.insert(object.id.clone());
        }
    }
}
