//! Rules about the mesh that depend on the cluster's settings and addresses.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orch_model::Job;
use orch_model::admission::{self, Report};
use orch_model::job::{Service, TaskGroup};
use orch_model::load::ServiceName;
use orch_model::mesh::{MAX_SERVICE_ADDRESSES, offered_services};

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn close_sidecar_ports(inputs: &Inputs<'_>, job: &mut Job) {
    if inputs.state.mesh_settings().closes_sidecar_ports {
        admission::close_sidecar_ports(job);
    }
}

/// Refuses services that would get no address. Upstreams need none, so a job with only sidecars is admitted.
pub(super) fn check_addresses(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    if !job.task_groups.iter().any(TaskGroup::has_mesh_address) {
        return;
    }
    let namespace = job.namespace.as_str();
    let names = offered_services(job).into_iter().map(|name| ServiceName::new(namespace, &name));
    let new: BTreeSet<_> = names.filter(|name| state.mesh_service_ip(name).is_none()).collect();
    if !new.is_empty() && state.mesh_service_count(namespace) + new.len() > MAX_SERVICE_ADDRESSES {
        let message = format!(
            "{namespace:?} would have more than {MAX_SERVICE_ADDRESSES} services in the mesh, counting those that have ended within a day"
        );
        report.errors.push(field_error("namespace", message));
    }
}

pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let range = state.mesh_settings().range;
    let mut warnings = Vec::new();
    for group in &job.task_groups {
        for (_, service) in group.all_services() {
            let name = &service.name;
            if service.has_sidecar() && !service.published_label().is_empty() && !group.has_closed_sidecar(service) {
                let remedy = match service.unpublished_port() {
                    Some(_) => "set `open_sidecar_ports = false` on the servers",
                    None => "give the service a port number, and remove the `port` block",
                };
                warnings.push(format!(
                    "the port of service {name:?} is open to all that reach its node, without encryption or intentions: {remedy}"
                ));
            }
            if service.address.parse().is_ok_and(|ip: Ipv4Addr| range.contains(&ip)) {
                warnings.push(format!(
                    "groups in the mesh cannot reach service {name:?}, because its `address` is in the mesh's range {range}"
                ));
            }
        }
    }
    let has_sidecar = job.task_groups.iter().flat_map(|group| &group.services).any(Service::has_sidecar);
    let has_consul = || state.nodes().any(|node| node.described.attributes.contains_key("consul.datacenter"));
    if has_sidecar && state.intentions_in(job.namespace.as_str()).next().is_none() && has_consul() {
        warnings.push("the intentions in Consul do not apply: import them with `orch intention apply`".to_owned());
    }
    warnings
}
