//! The environment variables of a task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use orch_driver::{FsIsolation, TaskDirs};
use orch_model::job::{NetworkResource, Service, Task, TaskGroup};
use orch_model::node::NodeDescription;
use orch_model::{Allocation, Job, Mhz, NodeId};
use orch_network::namespace::INTERFACE;

use super::interpolate::{Variables, sanitize};
use crate::alloc::ports::{LabelledPort, ports_of, ports_of_task};

/// Variables that describe the agent's own user and session.
const USER_VARIABLES: [&str; 9] =
    ["HOME", "USER", "LOGNAME", "MAIL", "SHELL", "PWD", "OLDPWD", "TMPDIR", "XDG_RUNTIME_DIR"];

/// Variables that a sandbox inherits without the operator's permission. A `*` at the end matches any text.
const HARMLESS_VARIABLES: [&str; 9] =
    ["JAVA_HOME", "LANG", "LANGUAGE", "LC_*", "PATH", "SSL_CERT_DIR", "SSL_CERT_FILE", "TERM", "TZ"];
/// These are harmless too, in either case, unless they have a login.
const PROXY_VARIABLES: [&str; 4] = ["ALL_PROXY", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"];

/// Pairs of task and port that get variables such as `NOMAD_ADDR_<task>_<label>`. The kernel limits an environment's size.
const MAX_PORTS_OF_TASKS: usize = 1024;

/// Inputs of a task's environment.
#[derive(Debug, Clone, Copy)]
pub(super) struct EnvInputs<'a> {
    pub(super) alloc: &'a Allocation,
    pub(super) group: &'a TaskGroup,
    pub(super) task: &'a Task,
    /// The cores reserved for the task.
    pub(super) cores: &'a [u16],
    pub(super) node_id: NodeId,
    pub(super) node: &'a NodeDescription,
    pub(super) region: &'a str,
    pub(super) dirs: &'a TaskDirs,
    /// The allocation's address, if it has a network of its own.
    pub(super) own_address: Option<IpAddr>,
    pub(super) isolation: FsIsolation,
    pub(super) host_env: &'a BTreeMap<String, String>,
    pub(super) denylist: &'a BTreeSet<String>,
    pub(super) allowlist: &'a BTreeSet<String>,
    /// Values of `secret` blocks, by `secret.NAME.KEY`.
    pub(super) secrets: &'a BTreeMap<String, String>,
}

/// Builds the environment, and the node variables that the driver's configuration can refer to.
///
/// In order of precedence: the job's `env`, the `NOMAD_` variables, variables inherited from the agent.
pub(super) fn build(inputs: &EnvInputs<'_>) -> Variables {
    let mut variables = Variables { node: node_variables(inputs), ..Variables::default() };
    variables.node.extend(inputs.secrets.iter().map(|(name, value)| (name.clone(), value.clone())));
    let env = &mut variables.env;
    paths(env, inputs);
    identity(env, inputs);
    limits(env, inputs);
    ports(env, inputs);
    ports_of_other_tasks(env, inputs);
    let meta: Vec<_> = meta(inputs).into_iter().map(|(key, value)| (key, variables.interpolate(&value))).collect();
    let env = &mut variables.env;
    env.extend(meta);
    for (name, value) in inputs.host_env.iter().filter(|(name, value)| is_inherited(inputs, name, value)) {
        env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    upstreams(&mut variables, inputs.group);
    let interpolated = |(key, value): (&String, &String)| (variables.interpolate(key), variables.interpolate(value));
    let job_env: Vec<_> = inputs.task.env.iter().map(interpolated).collect();
    variables.env.extend(job_env);
    variables
}

/// Whether the task inherits a variable of the agent. Tasks of other users do not inherit those that describe the
/// agent's user.
fn is_inherited(inputs: &EnvInputs<'_>, name: &str, value: &str) -> bool {
    let is_same_user = match inputs.isolation {
        FsIsolation::None => inputs.task.user.is_empty(),
        FsIsolation::Chroot if is_for_sandbox(inputs.allowlist, name, value) => false,
        FsIsolation::Chroot | FsIsolation::Image => return false,
    };
    // The agent's own settings, such as its join token, are not for tasks.
    !name.starts_with("ORCH_") && !inputs.denylist.contains(name) && (is_same_user || !USER_VARIABLES.contains(&name))
}

fn is_for_sandbox(allowlist: &BTreeSet<String>, name: &str, value: &str) -> bool {
    let matches = |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start));
    let is_open_proxy = PROXY_VARIABLES.iter().any(|proxy| proxy.eq_ignore_ascii_case(name)) && !value.contains('@');
    is_open_proxy || HARMLESS_VARIABLES.into_iter().chain(allowlist.iter().map(String::as_str)).any(matches)
}

fn paths(env: &mut BTreeMap<String, String>, inputs: &EnvInputs<'_>) {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let (shared, local, secrets) = match inputs.isolation {
        FsIsolation::None => (text(&inputs.dirs.shared), text(&inputs.dirs.local), text(&inputs.dirs.secrets)),
        FsIsolation::Chroot | FsIsolation::Image => ("/alloc".into(), "/local".into(), "/secrets".into()),
    };
    env.insert("NOMAD_ALLOC_DIR".into(), shared);
    env.insert("NOMAD_TASK_DIR".into(), local);
    env.insert("NOMAD_SECRETS_DIR".into(), secrets);
}

fn identity(env: &mut BTreeMap<String, String>, inputs: &EnvInputs<'_>) {
    let EnvInputs { alloc, group, task, node, .. } = inputs;
    let job = &alloc.job;
    for (name, value) in [
        ("NOMAD_ALLOC_ID", alloc.id.to_string()),
        ("NOMAD_SHORT_ALLOC_ID", alloc.id.short()),
        ("NOMAD_ALLOC_NAME", alloc.name()),
        ("NOMAD_ALLOC_INDEX", alloc.index.to_string()),
        ("NOMAD_TASK_NAME", task.name.clone()),
        ("NOMAD_GROUP_NAME", group.name.clone()),
        ("NOMAD_JOB_ID", job.id.to_string()),
        ("NOMAD_JOB_NAME", job.name.clone()),
        ("NOMAD_JOB_PARENT_ID", job.parent_id.clone()),
        ("NOMAD_DC", node.datacenter.clone()),
        ("NOMAD_REGION", inputs.region.to_owned()),
        ("NOMAD_NAMESPACE", job.namespace.to_string()),
        ("NOMAD_PARENT_CGROUP", node.cgroup_parent.clone()),
    ] {
        if !value.is_empty() {
            env.insert(name.to_owned(), value);
        }
    }
}

fn limits(env: &mut BTreeMap<String, String>, inputs: &EnvInputs<'_>) {
    let Some(resources) = &inputs.task.resources else { return };
    let cpu = if inputs.cores.is_empty() {
        resources.cpu.to_string()
    } else {
        env.insert("NOMAD_CPU_CORES".into(), core_list(inputs.cores));
        cores_capacity(inputs.node, inputs.cores.len()).0.to_string()
    };
    env.insert("NOMAD_CPU_LIMIT".into(), cpu);
    env.insert("NOMAD_MEMORY_LIMIT".into(), resources.memory_mb.to_string());
    if inputs.alloc.oversubscribed && resources.memory_max_mb != 0 {
        env.insert("NOMAD_MEMORY_MAX_LIMIT".into(), resources.memory_max_mb.to_string());
    }
}

/// The capacity of a number of the node's cores.
pub(super) fn cores_capacity(node: &NodeDescription, cores: usize) -> Mhz {
    let whole = u64::from(node.resources.cpu.0).saturating_mul(u64::try_from(cores).unwrap_or(u64::MAX));
    let share = whole / u64::from(node.resources.total_cores.max(1));
    Mhz(u32::try_from(share).unwrap_or(u32::MAX).min(node.resources.cpu.0))
}

/// Formats cores as a kernel CPU list, such as `0-2,7`.
fn core_list(cores: &[u16]) -> String {
    let sorted: BTreeSet<u16> = cores.iter().copied().collect();
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for core in sorted {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(core) => *last = core,
            Some(_) | None => ranges.push((core, core)),
        }
    }
    let text = |(first, last): &(u16, u16)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    ranges.iter().map(text).collect::<Vec<_>>().join(",")
}

/// The port inside the task according to the `port_map` of its driver's configuration.
fn mapped_port(task: &Task, label: &str) -> Option<u16> {
    let map = task.config.get("port_map")?;
    let blocks = map.as_array().map_or(std::slice::from_ref(map), Vec::as_slice);
    let port = blocks.iter().find_map(|block| block.get(label))?;
    port.as_u64().map_or_else(|| port.as_str()?.parse().ok(), |port| port.try_into().ok())
}

fn ports(env: &mut BTreeMap<String, String>, inputs: &EnvInputs<'_>) {
    env.extend(inputs.own_address.map(|address| ("NOMAD_ALLOC_IP".to_owned(), address.to_string())));
    for LabelledPort { label, host_ip, host_port, task_port, .. } in ports_of_task(inputs.alloc, &inputs.task.name) {
        let task_port = mapped_port(inputs.task, &label).unwrap_or(task_port);
        let name = sanitize(&label);
        let address = SocketAddr::new(host_ip, host_port).to_string();
        let ip = host_ip.to_string();
        env.insert(format!("NOMAD_IP_{name}"), ip.clone());
        env.insert(format!("NOMAD_PORT_{name}"), task_port.to_string());
        env.insert(format!("NOMAD_ADDR_{name}"), address.clone());
        env.insert(format!("NOMAD_HOST_PORT_{name}"), host_port.to_string());
        env.insert(format!("NOMAD_HOST_IP_{label}"), ip);
        env.insert(format!("NOMAD_HOST_ADDR_{label}"), address);
        env.insert(format!("NOMAD_ALLOC_PORT_{label}"), task_port.to_string());
        if let Some(address) = inputs.own_address {
            env.insert(format!("NOMAD_ALLOC_INTERFACE_{label}"), INTERFACE.to_owned());
            env.insert(format!("NOMAD_ALLOC_IP_{label}"), address.to_string());
            env.insert(format!("NOMAD_ALLOC_ADDR_{label}"), SocketAddr::new(address, task_port).to_string());
        }
    }
}

/// The variables by which old job files reach a port in the `resources` of another task.
///
/// Releases up to 0.2.0 did not store which task has which port, so a `network` block without any gets all labels.
fn ports_of_other_tasks(env: &mut BTreeMap<String, String>, inputs: &EnvInputs<'_>) {
    let tasks = &inputs.group.tasks;
    let assigned = ports_of(inputs.alloc);
    let assigned: BTreeMap<_, _> = assigned.map(|port| (port.label.clone(), port)).collect();
    let declared = inputs.group.task_ports().into_iter().filter_map(|own| {
        let port = assigned.get(&own.in_group.label)?.clone();
        Some((&tasks[own.task], LabelledPort { label: own.label, ..port }))
    });
    let has_moved = |task: &&Task| {
        !task.networks().is_empty() && task.networks().iter().flat_map(NetworkResource::ports).next().is_none()
    };
    let moved = tasks.iter().filter(has_moved).flat_map(|task| assigned.values().map(move |port| (task, port.clone())));
    let pairs = declared.chain(moved).filter(|(task, _)| task.name != inputs.task.name);
    for (task, LabelledPort { label, host_ip, host_port, .. }) in pairs.take(MAX_PORTS_OF_TASKS) {
        let name = sanitize(&format!("{}_{label}", task.name));
        let address = SocketAddr::new(host_ip, host_port).to_string();
        for (kind, value) in [("ADDR", address), ("IP", host_ip.to_string()), ("PORT", host_port.to_string())] {
            env.entry(format!("NOMAD_{kind}_{name}")).or_insert(value);
        }
    }
}

fn upstreams(variables: &mut Variables, group: &TaskGroup) {
    for upstream in group.services.iter().flat_map(Service::upstreams) {
        let Some(address) = upstream.local_address() else { continue };
        let name = variables.interpolate(&upstream.destination_name);
        for name in [sanitize(&name), name] {
            variables.env.insert(format!("NOMAD_UPSTREAM_IP_{name}"), address.ip().to_string());
            variables.env.insert(format!("NOMAD_UPSTREAM_PORT_{name}"), address.port().to_string());
            variables.env.insert(format!("NOMAD_UPSTREAM_ADDR_{name}"), address.to_string());
        }
    }
}

/// `NOMAD_META_` variables from the metadata of job, group and task. Their values are not interpolated yet.
fn meta(inputs: &EnvInputs<'_>) -> BTreeMap<String, String> {
    let job = &inputs.alloc.job;
    let mut meta = job.combined_meta(&inputs.group.name, &inputs.task.name);
    if job.dispatched
        && let Some(parameters) = &job.parameterized_job
    {
        for key in &parameters.meta_optional {
            meta.entry(key.clone()).or_default();
        }
    }
    meta_variables(meta)
}

/// Restores the `meta` values of the group and job that a task has overridden.
pub(crate) fn restore_group_meta(variables: &mut Variables, job: &Job, group: &TaskGroup) {
    let meta = meta_variables(job.meta.clone().into_iter().chain(group.meta.clone()).collect());
    let meta: Vec<_> = meta.into_iter().map(|(name, value)| (name, variables.interpolate(&value))).collect();
    variables.env.extend(meta);
}

fn meta_variables(meta: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for (key, value) in meta {
        let name = sanitize(&key);
        variables.insert(format!("NOMAD_META_{}", name.to_ascii_uppercase()), value.clone());
        variables.insert(format!("NOMAD_META_{name}"), value);
    }
    variables
}

fn node_variables(inputs: &EnvInputs<'_>) -> BTreeMap<String, String> {
    let node = inputs.node;
    let mut names = BTreeMap::from([
        ("node.unique.id".to_owned(), inputs.node_id.to_string()),
        ("node.unique.name".to_owned(), node.name.clone()),
        ("node.datacenter".to_owned(), node.datacenter.clone()),
        ("node.region".to_owned(), inputs.region.to_owned()),
        ("node.class".to_owned(), node.node_class.clone()),
        ("node.pool".to_owned(), node.node_pool.clone()),
    ]);
    names.extend(node.attributes.iter().map(|(key, value)| (format!("attr.{key}"), value.clone())));
    names.extend(node.meta.iter().map(|(key, value)| (format!("meta.{key}"), value.clone())));
    names
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::AllocPort;
    use orch_model::job::{Port, Resources};

    use super::*;

    fn example() -> (Allocation, TaskGroup) {
        let mut job = orch_model::testing::job("web", 1);
        job.meta.insert("tier".into(), "job".into());
        let group = &mut job.task_groups[0];
        group.name = "front".into();
        group.meta.insert("owner-team".into(), "x".into());
        group.meta.insert("where".into(), "${NOMAD_ALLOC_INDEX}-${node.class}".into());
        let port = |label: &str, value, to| Port { label: label.into(), value, to, ..Port::default() };
        group.networks = vec![NetworkResource {
            reserved_ports: vec![port("db", 5432, 0)],
            dynamic_ports: vec![port("http-api", 0, 8080)],
            ..NetworkResource::default()
        }];
        let task = &mut group.tasks[0];
        task.meta.insert("tier".into(), "task".into());
        task.resources = Some(Resources { cpu: 100, memory_mb: 300, ..Resources::default() });
        task.env.insert("URL".into(), "http://${NOMAD_ADDR_http_api}/${node.class}".into());
        task.env.insert("PATH".into(), "/mine".into());
        let group = group.clone();
        let mut alloc = crate::testing::alloc(7, &Arc::new(job));
        alloc.index = 1;
        let port = |ask, value| AllocPort { ask, value, address: [192, 0, 2, 10].into(), ignore_collision: false };
        alloc.ports = [port(0, 5432), port(1, 23456)].into_iter().collect();
        (alloc, group)
    }

    #[test]
    fn a_sandbox_inherits_only_harmless_and_allowed_variables() {
        let allowlist = ["SITE".to_owned(), "APP_*".to_owned()].into();
        for (name, value, expected) in [
            ("LC_TIME", "C", true),
            ("SITE", "a", true),
            ("APP_MODE", "a", true),
            ("https_proxy", "http://proxy:3128", true),
            ("https_proxy", "http://ann:secret@proxy:3128", false),
            ("SITE_KEY", "a", false),
            ("GITHUB_TOKEN", "a", false),
        ] {
            assert_eq!(is_for_sandbox(&allowlist, name, value), expected, "{name}={value}");
        }
    }

    fn env(isolation: FsIsolation) -> BTreeMap<String, String> {
        let (alloc, group) = example();
        env_of(&alloc, &group, &[], isolation)
    }

    fn env_of(
        alloc: &Allocation,
        group: &TaskGroup,
        cores: &[u16],
        isolation: FsIsolation,
    ) -> BTreeMap<String, String> {
        let host =
            [("PATH", "/bin"), ("HOME", "/root"), ("NOMAD_TOKEN", "secret"), ("NOMAD_DC", "host"), ("LANG", "C")];
        let host = host.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let denylist = crate::Config::ENV_DENYLIST.map(str::to_owned).into();
        let node = NodeDescription { datacenter: "dc1".into(), node_class: "big".into(), ..NodeDescription::default() };
        let dirs = crate::alloc::dir::AllocDir::new(Path::new("/a"), alloc.id).task("app");
        let inputs = EnvInputs {
            alloc,
            group,
            task: &group.tasks[0],
            cores,
            node_id: NodeId::default(),
            node: &node,
            region: "global",
            dirs: &dirs,
            own_address: None,
            isolation,
            host_env: &host,
            allowlist: &BTreeSet::new(),
            denylist: &denylist,
            secrets: &BTreeMap::new(),
        };
        build(&inputs).env
    }

    #[test]
    fn two_tasks_with_one_label_each_have_their_own_port_and_that_of_the_other() {
        let mut job = orch_model::testing::job("old", 1);
        let http = Port { label: "http".into(), to: 8088, ..Port::default() };
        let networks = vec![NetworkResource { dynamic_ports: vec![http], ..NetworkResource::default() }];
        let resources = Some(Resources { networks, ..Resources::default() });
        let task = |name: &str| Task {
            name: name.into(),
            resources: resources.clone(),
            ..job.task_groups[0].tasks[0].clone()
        };
        job.task_groups[0].tasks = vec![task("b"), task("a")];
        orch_model::admission::canonicalize(&mut job, &orch_model::admission::AdmissionContext::new(&[]));
        let mut alloc = crate::testing::alloc(7, &Arc::new(job));
        let port = |ask, value| AllocPort { ask, value, address: [192, 0, 2, 10].into(), ignore_collision: false };
        alloc.ports = [port(0, 20001), port(1, 20002)].into_iter().collect();
        let env = env_of(&alloc, alloc.task_group().unwrap(), &[], FsIsolation::None);
        let ports = env.iter().filter_map(|(name, value)| Some((name.strip_prefix("NOMAD_PORT_")?, value.as_str())));
        assert_eq!(ports.collect::<Vec<_>>(), [("a_http", "20002"), ("http", "20001")]);
    }

    #[test]
    fn the_environment_describes_the_allocation_and_its_ports() {
        let env = env(FsIsolation::None);
        for (name, value) in [
            ("NOMAD_ALLOC_NAME", "web.front[1]"),
            ("NOMAD_ALLOC_INDEX", "1"),
            ("NOMAD_SHORT_ALLOC_ID", "00000000"),
            ("NOMAD_CPU_LIMIT", "100"),
            ("NOMAD_MEMORY_LIMIT", "300"),
            ("NOMAD_DC", "dc1"),
            ("NOMAD_IP_http_api", "192.0.2.10"),
            ("NOMAD_PORT_http_api", "8080"),
            ("NOMAD_ALLOC_PORT_http-api", "8080"),
            ("NOMAD_HOST_PORT_http_api", "23456"),
            ("NOMAD_ADDR_http_api", "192.0.2.10:23456"),
            ("NOMAD_HOST_ADDR_http-api", "192.0.2.10:23456"),
            ("NOMAD_PORT_db", "5432"),
            ("NOMAD_META_owner_team", "x"),
            ("NOMAD_META_OWNER_TEAM", "x"),
            ("NOMAD_META_tier", "task"),
            ("NOMAD_META_where", "1-big"),
            ("URL", "http://192.0.2.10:23456/big"),
            ("PATH", "/mine"),
            ("HOME", "/root"),
        ] {
            assert_eq!(env.get(name).map(String::as_str), Some(value), "{name}");
        }
        for absent in ["NOMAD_TOKEN", "NOMAD_MEMORY_MAX_LIMIT", "NOMAD_JOB_PARENT_ID", "NOMAD_ALLOC_IP_db"] {
            assert_eq!(env.get(absent), None, "{absent}");
        }
    }

    #[test]
    fn ports_in_the_resources_of_another_task_are_named_after_that_task() {
        let (alloc, mut group) = example();
        let resources = Resources { networks: vec![NetworkResource::default()], ..Resources::default() };
        group.tasks.push(Task { name: "my-store".into(), resources: Some(resources), ..group.tasks[0].clone() });
        group.tasks.push(Task { name: "plain".into(), ..group.tasks[0].clone() });
        group.tasks[0].env.insert("STORE".into(), "${NOMAD_ADDR_my-store_db}".into());
        let env = env_of(&alloc, &group, &[], FsIsolation::None);
        assert_eq!((&*env["STORE"], &*env["NOMAD_IP_my_store_db"]), ("192.0.2.10:5432", "192.0.2.10"));
        assert_eq!((&*env["NOMAD_PORT_my_store_http_api"], env.get("NOMAD_PORT_plain_db")), ("23456", None));
    }

    #[test]
    fn port_map_overrides_the_port_inside_the_task() {
        for map in [serde_json::json!({"db": 99}), serde_json::json!([{"x": 1}, {"db": "99"}])] {
            let (alloc, mut group) = example();
            group.tasks[0].config.insert("port_map".into(), map);
            let env = env_of(&alloc, &group, &[], FsIsolation::Image);
            assert_eq!((env["NOMAD_PORT_db"].as_str(), env["NOMAD_HOST_PORT_db"].as_str()), ("99", "5432"));
        }
    }

    #[test]
    fn reserved_cores_are_listed_with_their_capacity() {
        for (cores, expected) in [(vec![7], "7"), (vec![2, 0, 1, 7], "0-2,7"), (vec![0, 2, 4, 5], "0,2,4-5")] {
            assert_eq!(core_list(&cores), expected);
        }
        let mut node = NodeDescription::default();
        node.resources.cpu = Mhz(10_000);
        node.resources.total_cores = 4;
        assert_eq!(cores_capacity(&node, 3), Mhz(7_500));
        assert_eq!(cores_capacity(&node, 9), Mhz(10_000));
        assert_eq!(cores_capacity(&NodeDescription::default(), 1), Mhz(0));
        let (alloc, group) = example();
        let env = env_of(&alloc, &group, &[4, 5], FsIsolation::None);
        assert_eq!(env["NOMAD_CPU_CORES"], "4-5");
    }

    #[test]
    fn memory_max_is_set_only_with_oversubscription() {
        let (mut alloc, mut group) = example();
        group.tasks[0].resources.as_mut().unwrap().memory_max_mb = 900;
        for (oversubscribed, expected) in [(false, None), (true, Some("900"))] {
            alloc.oversubscribed = oversubscribed;
            let env = env_of(&alloc, &group, &[], FsIsolation::None);
            assert_eq!(env.get("NOMAD_MEMORY_MAX_LIMIT").map(String::as_str), expected);
        }
    }

    #[test]
    fn isolated_tasks_have_their_own_paths_and_images_inherit_nothing() {
        assert!(env(FsIsolation::None)["NOMAD_TASK_DIR"].ends_with("/app/local"));
        assert_eq!(env(FsIsolation::Chroot)["NOMAD_TASK_DIR"], "/local");
        assert_eq!(env(FsIsolation::Chroot)["LANG"], "C");
        assert_eq!(env(FsIsolation::Image).get("LANG"), None);
    }

    #[test]
    fn only_tasks_of_the_agents_user_inherit_its_home() {
        let (alloc, mut group) = example();
        let home = |group: &TaskGroup, isolation| env_of(&alloc, group, &[], isolation).get("HOME").cloned();
        assert_eq!(home(&group, FsIsolation::None).as_deref(), Some("/root"));
        assert_eq!(home(&group, FsIsolation::Chroot), None);
        group.tasks[0].user = "www-data".to_owned();
        assert_eq!(home(&group, FsIsolation::None), None);
    }
}
