//! Standalone services. Writing one needs the rights of a job that could declare the same service.

use orch_api::service::{AppliedService, StandaloneService};
use orch_model::load::ServiceName;
use orch_model::mesh::{MeshName, NETWORK_FEATURE};
use orch_model::node::NodeStatus;
use orch_model::service::RoutedHost;
use orch_state::commands::{ChangeService, StandaloneChange};
use orch_state::{Command, State};

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::list::Page;
use crate::route::{Access, Capability, Route};

/// Groups that the warnings of one request name.
const MAX_WARNINGS: usize = 10;

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const SERVICE: &str = "/v1/orch/standalone-service/{name}";
    vec![
        Route::get("/v1/orch/standalone-services", Access::READ_JOB, "List standalone services", list)
            .reads::<Vec<StandaloneService>>(),
        Route::get(SERVICE, Access::READ_JOB, "Read a standalone service", read).reads::<StandaloneService>(),
        Route::put(SERVICE, WRITE, "Create or replace a standalone service", put)
            .takes::<StandaloneService>()
            .answers::<AppliedService>(),
        Route::delete(SERVICE, WRITE, "Delete a standalone service", delete),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::StandaloneServices, namespace),
        None => Scope::Table(Table::StandaloneServices),
    };
    query::list(&call, &[scope], |view, read| {
        let listed = view.standalone_services().filter(|service| read.is_in(&service.namespace.as_str().into()));
        Ok(Page::whole(listed.map(|service| StandaloneService::clone(service)).collect()))
    })
    .await
}

async fn read(call: Call, name: String) -> Result<Response, Error> {
    let namespace = call.params.namespace();
    let name = ServiceName::new(namespace.as_str(), &name);
    query::object(&call, &[Scope::Namespace(Table::StandaloneServices, namespace)], |view| {
        let found = view.standalone_service(&name).ok_or_else(|| Error::not_found("standalone service not found"))?;
        Ok(StandaloneService::clone(found))
    })
    .await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let mut service: StandaloneService = call.json().await?;
    let namespace = call.params.namespace();
    if service.name.is_empty() {
        service.name.clone_from(&name);
    }
    if service.namespace.is_empty() {
        service.namespace = namespace.to_string();
    }
    if !service.name.eq_ignore_ascii_case(&name) || service.namespace != namespace.as_str() {
        return Err(Error::invalid("the service must have the name and the namespace of the request"));
    }
    let service = service.canonical().map_err(Error::invalid)?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    check_cluster(&view, &service).map_err(Error::invalid)?;
    let may_read_jobs = call.acl().allows(namespace.as_str(), &[Capability::ReadJob]);
    let warnings = if may_read_jobs { warnings(&view, &service) } else { Vec::new() };
    let change = StandaloneChange::Put(Box::new(service));
    call.propose(Command::ChangeService(ChangeService { namespace, change })).await?;
    call.answer(&AppliedService { warnings })
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    let command = ChangeService { namespace: call.params.namespace(), change: StandaloneChange::Delete(name) };
    call.write_plain(Command::ChangeService(command)).await
}

fn check_cluster(state: &State, service: &StandaloneService) -> Result<(), String> {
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

fn warnings(state: &State, service: &StandaloneService) -> Vec<String> {
    let mut warnings = Vec::new();
    if !state.mesh_offers(&service.key()).is_empty() {
        warnings.push(format!("a job has a service {:?} too, whose instances share the calls", service.name));
    }
    warnings.extend(lapsing_intentions(state, service));
    let Some(selector) = &service.select else { return warnings };
    let mut selects_any = false;
    for job in state.jobs_in(&service.namespace).filter(|job| !job.stop && job.parent_id.is_empty()) {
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
