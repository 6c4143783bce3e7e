//! Standalone services. Writing one needs the rights of a job that could declare the same service.

use orch_admission::standalone::{check_cluster, warnings};
use orch_api::service::{AppliedService, StandaloneService};
use orch_model::load::ServiceName;
use orch_state::Command;
use orch_state::commands::{ChangeService, StandaloneChange};

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::list::Page;
use crate::route::{Access, Capability, Route};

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
    let jobs: Vec<_> = view.jobs_in(&service.namespace).map(|job| &**job).collect();
    let warnings = if may_read_jobs { warnings(&view, &service, &jobs) } else { Vec::new() };
    let change = StandaloneChange::Put(Box::new(service));
    call.propose(Command::ChangeService(ChangeService { namespace, change })).await?;
    call.answer(&AppliedService { warnings })
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    let command = ChangeService { namespace: call.params.namespace(), change: StandaloneChange::Delete(name) };
    call.write_plain(Command::ChangeService(command)).await
}
