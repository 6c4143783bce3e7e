//! Rules about services and checks.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orch_ingress_tags::{ANY_VALUE, Mistakes};

use super::text::{is_interpolated, without_interpolation};
use super::{Checks, mesh};
use crate::driver::Trait;
use crate::interpolation::replace_variables;
use crate::job::{MAX_JOB_NAME, NetworkMode, NetworkResource, Service, ServiceCheck, ServiceProvider, Task, TaskGroup};
use crate::naming::is_dns_label;

/// Rules about a group's own services, and rules that span its tasks' services too.
pub(super) fn check_group(checks: &mut Checks<'_>, group: &TaskGroup) {
    let owner = ServiceOwner {
        ports: port_labels(&group.networks),
        task: None,
        group,
        has_mesh_address: group.has_mesh_address(),
    };
    checks.each("service", &group.services, |checks, service| check_service(checks, service, &owner));
    let of_tasks =
        group.tasks.iter().flat_map(|task| task.services.iter().map(move |service| (service, task.name.as_str())));
    let all: Vec<_> = group.services.iter().map(|service| (service, "group")).chain(of_tasks).collect();
    let providers: BTreeSet<_> = all.iter().map(|(service, _)| service.provider.as_str()).collect();
    if providers.len() > 1 {
        checks.refuse_block("all services of a group must have the same provider");
    }
    let mut seen = BTreeSet::new();
    for (service, provided_by) in &all {
        if !seen.insert((&service.name, *provided_by, &service.port_label)) {
            checks.refuse_block(format!("service {:?} is defined twice with the same port", service.name));
        }
    }
}

/// Rules about a task's own services.
pub(super) fn check_task(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    let networks = task.resources.iter().flat_map(|resources| &resources.networks);
    let mut ports = port_labels(&group.networks);
    ports.extend(networks.flat_map(|network| network.ports()).map(|port| port.label.as_str()));
    let owner = ServiceOwner { ports, task: Some(&task.name), group, has_mesh_address: group.has_mesh_address() };
    checks.each("service", &task.services, |checks, service| check_service(checks, service, &owner));
}

/// The group or task that contains a service.
struct ServiceOwner<'a> {
    ports: BTreeSet<&'a str>,
    task: Option<&'a str>,
    group: &'a TaskGroup,
    has_mesh_address: bool,
}

fn port_labels(networks: &[NetworkResource]) -> BTreeSet<&str> {
    networks.iter().flat_map(NetworkResource::ports).map(|port| port.label.as_str()).collect()
}

fn check_service(checks: &mut Checks<'_>, service: &Service, owner: &ServiceOwner<'_>) {
    if !is_dns_label(&without_interpolation(&service.name)) {
        checks.refuse(
            "name",
            format!("{:?} is not a valid service name: use up to 63 letters, digits and -", service.name),
        );
    }
    // What follows is cut off before validation.
    checks.refuse_if(service.name.len() > MAX_JOB_NAME, "name", &format!("is longer than {MAX_JOB_NAME} bytes"));
    let Some(provider) = service.provider() else {
        checks.refuse("provider", format!("{:?} is not one of {}", service.provider, ServiceProvider::choices()));
        return;
    };
    routes(checks, "tags", &service.name, &service.tags);
    routes(checks, "canary_tags", &service.name, &service.canary_tags);
    ingress(checks, service, owner);
    address(checks, service, owner);
    mesh::check_service(checks, service, owner.group, owner.has_mesh_address);
    checks.choice("on_update", &service.on_update, &["require_healthy", "ignore_warnings", "ignore"]);
    let kinds = ["", "api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway"];
    checks.choice("kind", &service.kind, &kinds);
    match owner.task {
        Some(task) if !service.task_name.is_empty() && service.task_name != task => {
            checks.refuse("task", format!("must be the task that contains the service, not {:?}", service.task_name));
        }
        None if !service.task_name.is_empty() && owner.group.task(&service.task_name).is_none() => {
            checks.refuse("task", format!("the group has no task {:?}", service.task_name));
        }
        Some(_) | None => {}
    }
    if let Some(identity) = &service.identity {
        let no_audience = identity.audience.is_empty();
        checks.block("identity", "", |checks| {
            checks.refuse_if(no_audience, "aud", "a service's identity needs an audience")
        });
    }
    connect(checks, service, provider, owner);
    if owner.task.is_some() {
        checks.unique("check", service.checks.iter().map(|check| check.name.as_str()));
    }
    checks.each("check", &service.checks, |checks, check| self::check(checks, check, service, provider, owner));
}

fn routes(checks: &mut Checks<'_>, attribute: &'static str, service: &str, tags: &[String]) {
    if !checks.takes_patterns() {
        return;
    }
    let known = tags.iter().filter(|tag| !tag.starts_with("traefik.enable=${"));
    let tags: Vec<_> = known.map(|tag| replace_variables(tag, |_| Some(ANY_VALUE))).collect();
    let service = replace_variables(service, |_| Some(ANY_VALUE));
    let Mistakes { warnings, exceeded, pattern_size } = orch_ingress_tags::check(&service, &tags);
    checks.count_patterns(attribute, pattern_size);
    if let Some(problem) = exceeded {
        return checks.refuse(attribute, problem);
    }
    for problem in warnings {
        checks.warn_of(attribute, &problem.replace(ANY_VALUE, "${…}"));
    }
}

/// Warns if `meta` or `address_mode` would break the service's routes.
fn ingress(checks: &mut Checks<'_>, service: &Service, owner: &ServiceOwner<'_>) {
    for (attribute, meta) in [("meta", &service.meta), ("canary_meta", &service.canary_meta)] {
        if let Some(problem) = orch_ingress_tags::canary_share(meta).err().filter(|problem| !is_interpolated(problem)) {
            checks.warn_of(attribute, &problem);
        }
    }
    let is_bridged = owner.group.networks.first().and_then(NetworkResource::mode) == Some(NetworkMode::Bridge);
    if is_bridged
        && service.address_mode == "alloc"
        && orch_ingress_tags::ask_for_ingress(&service.tags)
        && !owner.has_mesh_address
    {
        checks.warn_of("address_mode", "a proxy on another node does not reach addresses on the bridge: leave it out");
    }
}

fn address(checks: &mut Checks<'_>, service: &Service, owner: &ServiceOwner<'_>) {
    checks.choice("address_mode", &service.address_mode, &["auto", "host", "driver", "alloc", "alloc_ipv6"]);
    let mode = service.address_mode.as_str();
    checks.refuse_if(
        mode == "driver" && owner.task.is_none(),
        "address_mode",
        "driver is only possible in a task's service",
    );
    let of_alloc = ["alloc", "alloc_ipv6"].contains(&mode);
    checks.refuse_if(of_alloc && owner.task.is_some(), "address_mode", "alloc is only possible in a group's service");
    checks.refuse_if(
        !service.address.is_empty() && mode != "auto",
        "address",
        "is only possible with address_mode auto",
    );
    let numeric_allowed = mode == "driver" || owner.task.is_none() || owner.has_mesh_address;
    port_exists(checks, &service.port_label, owner, numeric_allowed, mode);
}

/// Refuses a port that is neither the label of a port nor, where allowed, a number.
fn port_exists(checks: &mut Checks<'_>, label: &str, owner: &ServiceOwner<'_>, numeric_allowed: bool, mode: &str) {
    if label.is_empty() || is_interpolated(label) || owner.ports.contains(label) {
        return;
    }
    match label.parse::<u32>() {
        Ok(number) if numeric_allowed => {
            checks.refuse_if(!(1..=65535).contains(&number), "port", "must be between 1 and 65535");
        }
        Ok(_) => checks.refuse(
            "port",
            format!("a port number is not possible with address_mode {mode:?}: use the label of a port"),
        ),
        Err(_) => checks.refuse("port", format!("the network has no port {label:?}")),
    }
}

fn connect(checks: &mut Checks<'_>, service: &Service, provider: ServiceProvider, owner: &ServiceOwner<'_>) {
    let Some(connect) = &service.connect else { return };
    checks.block("connect", "", |checks| {
        if provider != ServiceProvider::Consul {
            checks.refuse_block("needs a service with provider consul");
        }
        if owner.task.is_some() {
            checks.refuse_block("is only possible in a group's services");
        }
        let kinds = [connect.native, connect.sidecar_service.is_some(), connect.gateway.is_some()];
        if kinds.iter().filter(|given| **given).count() != 1 {
            checks.refuse_block("set exactly one of native, sidecar_service and gateway");
        }
        let native_without_task = connect.native && service.task_name.is_empty() && owner.group.tasks.len() > 1;
        if native_without_task {
            checks.refuse_block("a native service must name its task in `task`");
        }
        if service.has_sidecar() {
            sidecar(checks, service, owner.group);
        }
    });
}

fn sidecar(checks: &mut Checks<'_>, service: &Service, group: &TaskGroup) {
    if !matches!(
        group.networks.first().and_then(NetworkResource::mode),
        Some(NetworkMode::Bridge | NetworkMode::Cni(_))
    ) {
        checks.refuse_block("a sidecar needs a network with mode bridge or cni/NAME");
    }
    let Some(proxy) = service.sidecar_proxy() else { return };
    let address = &proxy.local_service_address;
    if !address.is_empty()
        && !is_interpolated(address)
        && !address.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback() || ip.is_unspecified())
    {
        checks.refuse_block(format!(
            "local_service_address must be a loopback address such as 127.0.0.1, not {address:?}"
        ));
    }
    if u16::try_from(proxy.local_service_port).is_err() {
        checks.refuse_block("local_service_port must be between 1 and 65535");
    }
    for upstream in proxy.upstreams.iter().filter(|upstream| upstream.local_bind_socket_path.is_empty()) {
        let name = &upstream.destination_name;
        let local = upstream.local_address();
        let mut all = group.services.iter().flat_map(Service::upstreams);
        if name.is_empty() {
            checks.refuse_block("an upstream needs a destination_name");
        } else if local.is_none() {
            checks.refuse_block(format!(
                "upstream {name:?} needs a local_bind_port between 1 and 65535, and no other local_bind_address than an IP address"
            ));
        } else if let Some(first) = all.find(|other| other.local_address() == local).filter(|first| *first != upstream)
        {
            checks.refuse_block(format!(
                "upstreams {:?} and {name:?} have the same local_bind_port",
                first.destination_name
            ));
        }
    }
}

fn check(
    checks: &mut Checks<'_>,
    check: &ServiceCheck,
    service: &Service,
    provider: ServiceProvider,
    owner: &ServiceOwner<'_>,
) {
    let one_second = crate::time::Nanos::from_secs(1);
    checks.refuse_if(check.interval < one_second, "interval", "must be at least 1s");
    checks.refuse_if(check.timeout < one_second, "timeout", "must be at least 1s");
    match provider {
        ServiceProvider::Nomad => {
            checks.choice("type", &check.r#type, &["tcp", "http", "exec"]);
            nomad_check(checks, check);
        }
        ServiceProvider::Consul => {
            checks.choice("type", &check.r#type, &["tcp", "http", "grpc", "script", "exec"]);
            let counted = check.success_before_passing != 0 || check.failures_before_critical != 0;
            checks.refuse_if(
                check.r#type == "script" && counted,
                "type",
                "script checks allow neither success_before_passing nor failures_before_critical",
            );
        }
    }
    match check.r#type.as_str() {
        "http" => {
            checks.refuse_if(check.path.is_empty(), "path", "an http check needs a path");
            let absolute = check.path.contains("://") || check.path.starts_with("//");
            checks.refuse_if(absolute, "path", "must be a path without scheme and host");
            checks.choice("protocol", &check.protocol, &["", "http", "https"]);
        }
        kind @ ("script" | "exec") => {
            let task = &check.task_name;
            let has_image = owner.group.task(task).is_none_or(|task| task.driver_has(Trait::RunsHealthCheckOfImage));
            if kind == "script" {
                checks.refuse_if(check.command.is_empty(), "command", "a script check needs a command");
            } else if check.command.is_empty() {
                let message = "an exec check needs a command, unless its task is a container with a HEALTHCHECK";
                checks.refuse_if(!has_image || !check.args.is_empty(), "command", message);
            }
            checks.refuse_if(task.is_empty(), "task", &format!("a group's {kind} check must name its task"));
            // An unknown `service.task` is reported by the caller.
            if !task.is_empty()
                && *task != service.task_name
                && !is_interpolated(task)
                && owner.group.task(task).is_none()
            {
                checks.refuse("task", format!("the group has no task {task:?}"));
            }
        }
        _ => {}
    }
    checks.refuse_if(check.notes.len() > 255, "notes", "must not be longer than 255 bytes");
    let counts = [check.success_before_passing, check.failures_before_critical, check.failures_before_warning];
    checks.refuse_if(counts.iter().any(|count| *count < 0), "failures_before_critical", "must not be negative");
    checks.choice("initial_status", &check.initial_status, &["", "passing", "warning", "critical"]);
    checks.choice("on_update", &check.on_update, &["", "require_healthy", "ignore_warnings", "ignore"]);
    let script = check.runs_command();
    checks.refuse_if(
        check.expose && (script || check.r#type == "tcp"),
        "expose",
        "only http and grpc checks can be exposed",
    );
    restart(checks, check, provider);
    if !script {
        port(checks, check, service, owner);
    }
}

fn nomad_check(checks: &mut Checks<'_>, check: &ServiceCheck) {
    const METHODS: [&str; 10] = ["", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];
    checks.choice("method", &check.method, &METHODS);
    checks.refuse_if(check.address_mode == "driver", "address_mode", "driver is not possible with provider nomad");
    checks.refuse_if(!check.tls_server_name.is_empty(), "tls_server_name", "is not possible with provider nomad");
    checks.refuse_if(
        check.on_update == "ignore_warnings",
        "on_update",
        "ignore_warnings is not possible with provider nomad",
    );
    let counts = [
        ("success_before_passing", check.success_before_passing),
        ("failures_before_critical", check.failures_before_critical),
        ("failures_before_warning", check.failures_before_warning),
    ];
    for (attribute, _) in counts.into_iter().filter(|(_, count)| *count != 0) {
        checks.refuse(attribute, "is not possible with provider nomad");
    }
}

fn restart(checks: &mut Checks<'_>, check: &ServiceCheck, provider: ServiceProvider) {
    let Some(restart) = &check.check_restart else { return };
    let ignored = check.on_update == "ignore";
    checks.block("check_restart", "", |checks| {
        checks.refuse_if(restart.limit < 0, "limit", "must not be negative");
        checks.refuse_if(restart.grace.0 < 0, "grace", "must not be negative");
        let of_nomad = provider == ServiceProvider::Nomad;
        checks.refuse_if(of_nomad && restart.ignore_warnings, "ignore_warnings", "is not possible with provider nomad");
        if ignored {
            checks.refuse_block("is not possible with on_update = \"ignore\"");
        }
    });
}

fn port(checks: &mut Checks<'_>, check: &ServiceCheck, service: &Service, owner: &ServiceOwner<'_>) {
    checks.choice("address_mode", &check.address_mode, &["", "host", "driver", "alloc", "alloc_ipv6"]);
    let numeric_allowed = ["driver", "alloc", "alloc_ipv6"].contains(&check.address_mode.as_str())
        || owner.task.is_none()
        || owner.has_mesh_address;
    if check.port_label.is_empty() {
        if service.published_label().is_empty() {
            checks.refuse("port", "is required, because the service has no port");
        } else if service.port_label.parse::<u32>().is_ok()
            && !numeric_allowed
            && !owner.ports.contains(service.port_label.as_str())
        {
            checks.refuse(
                "port",
                "the service's port is a number: set the label of a port here, or address_mode to driver",
            );
        }
        return;
    }
    port_exists(checks, &check.port_label, owner, numeric_allowed, &check.address_mode);
}
