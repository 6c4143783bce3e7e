//! A pod → the group of a workload.

mod container;
mod env;
mod mounts;
mod placement;
mod probes;
mod registry;
mod security;
mod value;
mod volumes;

use std::collections::BTreeMap;

use orch_import::{Engine, fingerprint, literal};
use orch_model::Nanos;
use orch_model::job::{Dependency, Task, TaskLifecycleConfig};
use serde_json::Value as Json;

use self::value::Value;
use crate::config::Data;
use crate::field::{Field, Site};
use crate::object::{Kind, ObjectId, is_label};
use crate::selector::Labels;
use crate::surroundings::Surroundings;
use crate::workload::Workload;

const DEFAULT_GRACE: Nanos = Nanos::from_secs(30);
/// Of one pod. Each gets a copy of what the pod says for all.
const MAX_CONTAINERS: usize = 100;

/// What the containers of a pod share.
struct Pod<'a, 'w> {
    workload: &'w mut Workload<'a>,
    surroundings: &'w Surroundings<'a>,
    engine: Engine,
    /// Whether its `restartPolicy` is Always.
    runs_for_ever: bool,
    name: Value,
    annotations: Labels<'a>,
    service_account: &'a str,
    security: security::PodSecurity<'a>,
    volumes: BTreeMap<&'a str, volumes::PodVolume<'a>>,
    /// The Secrets with credentials for registries.
    pull_secrets: Vec<(ObjectId, Site<'a>)>,
    /// The task that each container begins as.
    common: Task,
}

/// The options of a task's driver.
trait DriverOptions {
    fn set(&mut self, option: &str, value: impl Into<Json>);
    /// Adds a block, or an element of a list.
    fn add(&mut self, option: &str, element: impl Into<Json>);
}

impl DriverOptions for Task {
    fn set(&mut self, option: &str, value: impl Into<Json>) {
        self.config.insert(option.to_owned(), value.into());
    }

    fn add(&mut self, option: &str, element: impl Into<Json>) {
        if let Json::Array(elements) = self.config.entry(option.to_owned()).or_insert(Json::Array(Vec::new())) {
            elements.push(element.into());
        }
    }
}

/// Fills the group from a Pod, or from the template of one. Returns its `restartPolicy`.
pub(crate) fn read<'a>(
    template: &Field<'a>,
    workload: &mut Workload<'a>,
    surroundings: &Surroundings<'a>,
) -> &'static str {
    let metadata = template.part("metadata", "Metadata");
    ["name", "namespace", "creationTimestamp"].into_iter().for_each(|name| metadata.get(name).skip());
    workload.labels = metadata.get("labels").text_map();
    if workload.kind() == Kind::Job {
        let name = template.object.id.name.as_str();
        workload.labels.extend([("job-name", name), ("batch.kubernetes.io/job-name", name)]);
    }
    let spec = template.part("spec", "Pod");
    let engine = spec.object.settings.engine;
    let account = [spec.get("serviceAccountName"), spec.get("serviceAccount")];
    let service_account =
        account.iter().map(Field::text).fold("default", |known, name| if name.is_empty() { known } else { name });
    if spec.get("automountServiceAccountToken").opt_flag().unwrap_or(service_account != "default") {
        account[0].warn("no token is mounted, because there is no Kubernetes API");
    }
    let restart_policy = spec.get("restartPolicy").choice(&["Always", "OnFailure", "Never"]);
    let mut pod = Pod {
        runs_for_ever: restart_policy == "Always",
        name: pod_name(&spec.object.id, workload.is_indexed),
        annotations: metadata.get("annotations").text_map(),
        service_account,
        security: security::PodSecurity::read(&spec),
        volumes: BTreeMap::new(),
        pull_secrets: Vec::new(),
        common: Task { driver: engine.name().to_owned(), ..Task::default() },
        engine,
        workload,
        surroundings,
    };
    pod.common.set("mount_task_dirs", false);
    if !pod.annotations.is_empty() {
        // People change one to have the pods replaced.
        pod.common.meta.insert("annotations".to_owned(), fingerprint(&metadata.peek("annotations")));
    }
    pod.network(&spec);
    pod.secure_all(&spec);
    pod.ending(&spec);
    placement::read(&spec, pod.workload);
    for reference in spec.get("imagePullSecrets").list() {
        pod.pull_secrets.push((ObjectId::new(Kind::Secret, reference.get("name").text()), reference.site()));
    }
    pod.read_volumes(&spec.get("volumes"));
    pod.containers(&spec);
    restart_policy
}

/// The name that Kubernetes would give a pod, which is also its host name.
fn pod_name(id: &ObjectId, is_indexed: bool) -> Value {
    // A host name has 63 characters.
    let stem: String = id.name.chars().take(54).collect();
    match id.kind {
        Kind::Pod => Value::text(&id.name),
        Kind::StatefulSet => Value::text(&format!("{}-", id.name)).followed_by("NOMAD_ALLOC_INDEX"),
        _ => {
            let suffix = if is_indexed { "NOMAD_ALLOC_INDEX" } else { "NOMAD_SHORT_ALLOC_ID" };
            Value::text(&format!("{}-", stem.trim_end_matches('.'))).followed_by(suffix)
        }
    }
}

impl<'a, 'w> Pod<'a, 'w> {
    /// The data of a ConfigMap or Secret. Unless it is optional, the workload waits for a missing one.
    fn config(&mut self, id: &ObjectId, is_optional: bool) -> Option<&'w Data<'a>> {
        let data = self.surroundings.configs.get(id);
        if data.is_some() {
            self.workload.related.insert(id.clone());
        } else if !is_optional {
            self.workload.waits_for.insert(id.to_string());
        }
        data
    }

    fn network(&mut self, spec: &Field<'a>) {
        let policy = spec.get("dnsPolicy");
        let dns = policy.choice(&["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"]);
        let hostname = spec.get("hostname");
        if spec.get("hostNetwork").flag() {
            self.workload.network_mut().mode = "host".to_owned();
            self.common.set("network_mode", "host");
            hostname.warn_if_set("the pod has the name of its node");
            if dns == "ClusterFirstWithHostNet" {
                policy.warn("outside the mesh, the names of Services do not resolve");
            }
        } else if hostname.is_set() {
            self.workload.network_mut().hostname = hostname.checked(is_label, "a label of DNS").to_owned();
        } else {
            self.workload.network_mut().hostname = self.name.in_job().unwrap_or_default();
        }
        if dns == "None" {
            policy.warn("the node's name servers are asked, after the names of Services");
        }
        for alias in spec.get("hostAliases").list() {
            let address = alias.get("ip").checked(|ip| ip.parse::<std::net::IpAddr>().is_ok(), "an IP address");
            for name in alias.get("hostnames").texts() {
                self.common.add("extra_hosts", literal(&format!("{name}:{address}")));
            }
        }
    }

    fn ending(&mut self, spec: &Field<'a>) {
        let grace = spec.get("terminationGracePeriodSeconds");
        // 0 would be our default.
        self.common.kill_timeout = grace.seconds().unwrap_or(DEFAULT_GRACE).max(Nanos::from_secs(1));
        if self.common.kill_timeout > DEFAULT_GRACE {
            grace.warn("a node waits for at most 30 seconds, unless it has a higher `client { max_kill_timeout }`");
        }
        let deadline = spec.get("activeDeadlineSeconds");
        if self.runs_for_ever {
            deadline.refuse_if_set("only a pod that ends can have a deadline");
        } else {
            self.workload.group_mut().max_run_duration = deadline.seconds();
        }
    }

    fn containers(&mut self, spec: &Field<'a>) {
        let [first, main] = ["initContainers", "containers"].map(|name| spec.get(name));
        let all: Vec<_> = first
            .list()
            .into_iter()
            .map(|field| (true, field))
            .chain(main.list().into_iter().map(|field| (false, field)))
            .collect();
        if !main.is_set() || all.len() > MAX_CONTAINERS {
            all.iter().for_each(|(_, container)| container.skip());
            return main.fail(format!("a pod has from 1 to {MAX_CONTAINERS} containers"));
        }
        let common_bytes = 1024 + self.common.config.values().map(|option| option.to_string().len()).sum::<usize>();
        let mut before: Option<Dependency> = None;
        for (is_init, container) in all {
            let container = container.named("Container");
            if !container.report.spend(common_bytes) {
                container.skip();
                continue;
            }
            let policy = container.get("restartPolicy");
            let is_sidecar = policy.text() == "Always" && is_init;
            if policy.is_set() && !is_sidecar {
                policy.refuse("only an init container can have one, and only Always");
            }
            let mut task = self.container(&container, is_init && !is_sidecar);
            if self.workload.group().tasks.iter().any(|other| other.name == task.name) {
                container.fail("two containers have this name");
            }
            if is_init {
                task.lifecycle = Some(TaskLifecycleConfig { hook: "prestart".to_owned(), sidecar: is_sidecar });
                task.depends_on.extend(before.take());
                let has_startup_probe =
                    self.workload.readiness.iter().any(|check| check.name == format!("{}-startup", task.name));
                let condition = match (is_sidecar, has_startup_probe) {
                    (false, _) => "completed",
                    (true, false) => "started",
                    (true, true) => "healthy",
                };
                before = Some(Dependency {
                    task: task.name.clone(),
                    condition: condition.to_owned(),
                    ..Dependency::default()
                });
            } else {
                // Main tasks wait for the other conditions by themselves.
                task.depends_on.extend(before.clone().filter(|before| before.condition == "healthy"));
            }
            self.workload.group_mut().tasks.push(task);
        }
    }
}
