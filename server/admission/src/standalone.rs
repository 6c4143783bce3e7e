//! The checks and warnings for a standalone service, whether a request or an application writes it.

use orch_model::Job;
use orch_model::mesh::{MeshName, NETWORK_FEATURE, StandaloneService};
use orch_model::node::NodeStatus;
use orch_model::service::RoutedHost;
use orch_state::State;

/// Groups that the warnings of one service name.
const MAX_WARNINGS: usize = 10;

/// Says why the cluster could not serve `service`.
pub fn check_cluster(state: &State, service: &StandaloneService) -> Result<(), String> {
    // Such a node would neither open the node ports, nor apply the intentions that name the service.
    let mut nodes = state.nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| &node.described);
    if nodes.any(|node| node.has_feature("mesh_links") && !node.has_feature(NETWORK_FEATURE)) {
        return Err("a node runs a release without standalone services: upgrade all nodes first".to_owned());
    }
    if let Some(RoutedHost::Literal(host) | RoutedHost::OfService(host)) = state.foreign_host_of(service) {
        return Err(format!("another namespace holds the host name {host:?}, so the route would not be served"));
    }
    Ok(())
}

/// Warns of the intentions that name a port which the service has had so far.
fn lapsing_intentions(state: &State, service: &StandaloneService) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some(stored) = state.standalone_service(&service.key()) else { return warnings };
    for former in stored.ports.iter().filter(|former| service.ports.iter().all(|port| port.port != former.port)) {
        let mut intentions = state.intentions_for(MeshName::new(&service.namespace, &service.name));
        if intentions.any(|intention| intention.ports.contains(&former.port)) {
            warnings.push(format!("an intention names port {}, which the service no longer has", former.port));
        }
    }
    warnings
}

/// `jobs` are the candidates for its selector.
pub fn warnings(state: &State, service: &StandaloneService, jobs: &[&Job]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !state.mesh_offers(&service.key()).is_empty() {
        warnings.push(format!("a job has a service {:?} too, whose instances share the calls", service.name));
    }
    warnings.extend(lapsing_intentions(state, service));
    let Some(selector) = &service.select else { return warnings };
    let mut selects_any = false;
    for job in
        jobs.iter().filter(|job| job.namespace.as_str() == service.namespace && !job.stop && job.parent_id.is_empty())
    {
        selects_any |= selector.groups(job).next().is_some();
        for group in job.task_groups.iter().filter(|group| selector.describes(job, group)) {
            let name = format!("group {:?} of job {:?}", group.name, job.id.as_str());
            if !group.has_mesh_address() {
                warnings.push(format!("{name} is not selected, because it lacks `network {{ mode = \"mesh\" }}`"));
            } else if group.may_sleep() {
                warnings.push(format!("calls to this service neither wake {name} nor keep it awake"));
            }
        }
    }
    warnings.truncate(MAX_WARNINGS);
    if !selects_any {
        warnings.push("it selects no group yet, so calls are refused".to_owned());
    }
    warnings
}
