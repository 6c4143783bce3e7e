//! The catalogue of services.

use std::collections::BTreeSet;

use orch_api::service::{NodeAddress, ServiceRoute, ServiceSummary};
use orch_explain::Addresses;
use orch_model::allocation::ServiceInstance;
use orch_model::service::{NamespaceServices, ServiceRegistration, choose};
use orch_model::{AllocId, Allocation, Namespace};
use orch_state::by_namespace;

use super::allocations::{self, MISSING};
use super::jobs;
use super::workload::permitted_node;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Route, text};

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Any(&[Access::READ_JOB, Access::Task]);
    const DELETE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const CHOOSE: &str = "Only some instances: `2|key` are two that are always the same for this key, if possible";
    vec![
        Route::get("/v1/services", READ, "List the services that have instances", all).lists::<NamespaceServices>(),
        Route::get(
            "/v1/orch/services",
            Access::READ_JOB,
            "List services with the numbers of their instances",
            summaries,
        )
        .lists::<ServiceSummary>(),
        Route::get("/v1/orch/routes", Access::READ_JOB, "List the routes of the ingress, with their URLs", all_routes)
            .reads::<Vec<ServiceRoute>>(),
        Route::get(
            "/v1/orch/job/{job_id*}/routes",
            Access::READ_JOB,
            "List the URLs of a job: routes, or else web ports",
            job_routes,
        )
        .reads::<Vec<ServiceRoute>>(),
        Route::get("/v1/service/{service_name*}", READ, "List the instances of a service", instances)
            .lists::<ServiceRegistration>()
            .params(&[text("choose", CHOOSE)]),
        Route::delete(
            "/v1/service/{service_name*}",
            DELETE,
            "Remove the instance whose ID follows the name, after a slash. Always refused: instances end with their allocations",
            delete,
        ),
        Route::get("/v1/job/{job_id*}/services", Access::READ_JOB, "List the service instances of a job", list_for_job)
            .lists::<ServiceRegistration>(),
        Route::get(
            "/v1/allocation/{alloc_id}/services",
            allocations::READ,
            "List the service instances of an allocation",
            list_for_alloc,
        )
        .lists::<ServiceRegistration>(),
    ]
}

pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::get("/v1/internal/node-address", Access::NodeSecret, "The address of a node", node_address)
            .params(&[text("node_id", "The node that asks"), text("name", "Name of the other node")])
            .answers::<NodeAddress>(),
    ]
}

fn scope(call: &Call) -> Result<Scope, Error> {
    Ok(match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Services, namespace),
        None => Scope::Table(Table::Services),
    })
}

async fn all(call: Call) -> Result<Response, Error> {
    query::list::<NamespaceServices>(&call, &[scope(&call)?], |view, read| {
        let services = view.services().filter(|(namespace, _)| read.is_in(namespace));
        page(
            read,
            by_namespace(services.map(|(namespace, name)| (namespace, view.service_stubs(namespace, name)))),
            &Rows {
                key: &|services: &NamespaceServices| Key::Text(services.namespace.clone()),
                full: &to_value,
                fields: field_names::<NamespaceServices>(),
                row: &NamespaceServices::clone,
            },
        )
    })
    .await
}

async fn summaries(call: Call) -> Result<Response, Error> {
    query::list::<ServiceSummary>(&call, &[scope(&call)?], |view, read| {
        let services =
            view.services().filter(|(namespace, name)| read.is_in(namespace) && name.starts_with(&read.prefix));
        let services: Vec<_> = services.map(|(namespace, name)| (namespace.clone(), name.to_owned())).collect();
        let row = |(namespace, name): &(Namespace, String)| summary(view, namespace, name);
        page(
            read,
            services,
            &Rows {
                key: &|(namespace, name): &(Namespace, String)| Key::Namespaced(namespace.to_string(), name.clone()),
                full: &|service| to_value(&row(service)),
                fields: field_names::<ServiceSummary>(),
                row: &row,
            },
        )
    })
    .await
}

fn summary(view: &View, namespace: &Namespace, name: &str) -> ServiceSummary {
    let of_jobs = view.instances_of_service(namespace, name).map(|instance| ServiceRegistration::of(&instance));
    let instances: Vec<_> = of_jobs.chain(view.standalone_instances(namespace, name)).collect();
    let ready: Vec<_> = instances.iter().filter(|instance| instance.status.is_ready()).collect();
    let example = ready.first().copied().or(instances.first()).cloned().unwrap_or_default();
    let allocs = instances.iter().filter(|instance| !instance.external);
    let jobs: BTreeSet<_> = allocs.map(|instance| instance.job_id.as_str()).collect();
    let tags: BTreeSet<_> = view.service_stubs(namespace, name).into_iter().flat_map(|stub| stub.tags).collect();
    ServiceSummary {
        namespace: namespace.to_string(),
        service_name: example.service_name,
        tags: tags.into_iter().collect(),
        instances: instances.len() as u64,
        ready: ready.len() as u64,
        jobs: jobs.into_iter().map(str::to_owned).collect(),
        address: example.address,
        port: example.port,
    }
}

async fn all_routes(call: Call) -> Result<Response, Error> {
    let scopes = [scope(&call)?, Scope::Table(Table::Jobs), Scope::Table(Table::Nodes)];
    query::costly(&call, &scopes, |view, read| {
        let mut addresses = Addresses::new(view);
        let jobs = view.jobs().filter(|row| read.is_in(&row.job.namespace));
        let mut routes: Vec<_> = jobs.flat_map(|row| addresses.routes(&row.job)).collect();
        for service in view.standalone_services().filter(|service| read.is_in(&service.namespace.as_str().into())) {
            routes.extend(addresses.standalone_routes(service));
        }
        Ok(routes)
    })
    .await
}

async fn job_routes(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Table::Jobs, Table::Allocs].map(|table| Scope::Job(table, key.clone()));
    query::costly(&call, &scopes, move |view, _| {
        Ok(Addresses::new(view).routes_and_ports(view.job(&key).ok_or_else(jobs::not_found)?))
    })
    .await
}

async fn instances(call: Call, name: String) -> Result<Response, Error> {
    let namespace = call.params.namespace();
    let chosen =
        match call.params.get("choose") {
            "" => None,
            given => Some(given.split_once('|').and_then(|(count, key)| Some((count.parse().ok()?, key))).ok_or_else(
                || Error::invalid(format!("choose must be a number and a key, such as `2|key`, not {given:?}")),
            )?),
        };
    query::list(&call, &[Scope::service(&namespace, &name)], |view, read| {
        let mut instances = registrations(view, view.instances_of_service(&namespace, &name));
        instances.extend(view.standalone_instances(&namespace, &name));
        let mut page = rows(read, instances)?;
        if let Some((count, key)) = chosen {
            page.items = choose(page.items, count, key);
        }
        Ok(page)
    })
    .await
}

async fn list_for_job(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scope = Scope::Job(Table::Allocs, key.clone());
    query::list(&call, &[scope], |view, read| {
        view.job(&key).ok_or_else(jobs::not_found)?;
        page_instances(view, read, view.allocs_of_job(&key).map(|alloc| &**alloc))
    })
    .await
}

async fn list_for_alloc(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, MISSING)?;
    query::list(&call, &[Scope::Alloc(id)], |view, read| {
        let alloc = view.alloc(&id).ok_or_else(|| Error::not_found(MISSING))?;
        page_instances(view, read, [&**alloc])
    })
    .await
}

fn page_instances<'a>(
    view: &View,
    read: &Read,
    allocs: impl IntoIterator<Item = &'a Allocation>,
) -> Result<Page<ServiceRegistration>, Error> {
    let instances = allocs.into_iter().flat_map(Allocation::service_instances);
    rows(read, registrations(view, instances))
}

/// Proxies of others make routes of the tags, so an instance is listed only once its tags have their values.
fn registrations<'a>(view: &View, instances: impl Iterator<Item = ServiceInstance<'a>>) -> Vec<ServiceRegistration> {
    instances.filter(|instance| !instance.awaits_variables()).map(|instance| view.registration(&instance)).collect()
}

fn rows(read: &Read, mut instances: Vec<ServiceRegistration>) -> Result<Page<ServiceRegistration>, Error> {
    instances.sort_by(|a, b| a.id.cmp(&b.id));
    page(
        read,
        instances,
        &Rows {
            key: &|instance: &ServiceRegistration| Key::Text(instance.id.clone()),
            full: &to_value,
            fields: field_names::<ServiceRegistration>(),
            row: &ServiceRegistration::clone,
        },
    )
}

async fn delete(call: Call, name_and_id: String) -> Result<Response, Error> {
    let (name, id) = name_and_id.split_once('/').unwrap_or((&name_and_id, ""));
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let namespace = call.params.namespace();
    let mut found = view.instances_of_service(&namespace, name);
    let found =
        found.find(|instance| instance.id() == id).ok_or_else(|| Error::not_found("service registration not found"))?;
    let alloc = found.alloc.id;
    Err(Error::invalid(format!(
        "this instance belongs to allocation {alloc}, and ends with it: run `orch alloc stop {alloc}`, or remove the \
         service from its job"
    )))
}

async fn node_address(call: Call) -> Result<Response, Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    permitted_node(&call, &view)?;
    let name = call.params.get("name");
    let node = view.nodes().find(|node| node.described.name.eq_ignore_ascii_case(name));
    let address = node.and_then(|node| node.described.attributes.get("unique.network.ip-address")?.parse().ok());
    call.answer(&NodeAddress { address })
}
