//! The catalogue of services.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::service::{ChangedServices, CheckResult, FollowedServices, NodeAddress, ServiceList, ServiceVersion};
use orch_model::allocation::ServiceInstance;
use orch_model::job::Service;
use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub, choose};
use orch_model::{AllocId, Allocation, Namespace, StateIndex};
use tokio::time::Instant;

use super::allocations::{self, MISSING};
use super::workload::permitted_node;
use super::{client, jobs};
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::ids;
use crate::lenient::field_names;
use crate::limits;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::params::Read;
use crate::query;
use crate::route::{Access, Capability, Route, text};

pub(crate) fn routes() -> Vec<Route> {
    const DELETE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const CHOOSE: &str = "Only some instances: `2|key` are two that are always the same for this key, if possible";
    vec![
        Route::get("/v1/services", Access::READ_JOB, "List the services that have instances", all)
            .lists::<NamespaceServices>(),
        Route::get("/v1/service/{service_name*}", Access::READ_JOB, "List the instances of a service", instances)
            .lists::<ServiceRegistration>()
            .params(&[text("choose", CHOOSE)]),
        Route::delete(
            "/v1/service/{service_name*}",
            DELETE,
            "Remove the instance whose ID follows the name, after a slash. Always refused: instances end with their allocations",
            delete,
        ),
        Route::get("/v1/job/{job_id*}/services", Access::READ_JOB, "List the service instances of a job", of_job)
            .lists::<ServiceRegistration>(),
        Route::get(
            "/v1/allocation/{alloc_id}/services",
            allocations::READ,
            "List the service instances of an allocation",
            of_alloc,
        )
        .lists::<ServiceRegistration>(),
        Route::get(
            "/v1/allocation/{alloc_id}/checks",
            allocations::READ,
            "The same as /v1/client/allocation/{alloc_id}/checks",
            client::checks,
        )
        .of_every_agent()
        .answers::<BTreeMap<String, CheckResult>>(),
    ]
}

pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::put(
            "/v1/internal/services",
            Access::NodeSecret,
            "Changes in the services that a node follows, once there are any",
            changes,
        )
        .params(&[text("node_id", "The node that asks")])
        .takes::<FollowedServices>()
        .answers::<ChangedServices>(),
        Route::get("/v1/internal/node-address", Access::NodeSecret, "The address of a node", node_address)
            .params(&[text("node_id", "The node that asks"), text("name", "Name of the other node")])
            .answers::<NodeAddress>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Services, namespace),
        None => Scope::Table(Table::Services),
    };
    query::list::<NamespaceServices>(&call, &[scope], |view, read| {
        page(
            read,
            list(view, |namespace| read.is_in(namespace)),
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

/// The services of the namespaces that `is_wanted` accepts.
fn list(view: &View, is_wanted: impl Fn(&Namespace) -> bool) -> Vec<NamespaceServices> {
    let mut found: Vec<NamespaceServices> = Vec::new();
    for (namespace, name) in view.services().filter(|(namespace, _)| is_wanted(namespace)) {
        // Names that differ in case alone are one service in DNS, and two here.
        let mut tags: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for instance in instances_of(view, namespace, name) {
            tags.entry(instance.name()).or_default().extend(instance.tags());
        }
        let services = tags
            .into_iter()
            .map(|(service_name, tags)| ServiceStub { service_name, tags: tags.into_iter().collect() })
            .collect();
        match found.last_mut().filter(|last| last.namespace == namespace.as_str()) {
            Some(last) => last.services.extend::<Vec<_>>(services),
            None => found.push(NamespaceServices { namespace: namespace.to_string(), services }),
        }
    }
    found
}

fn instances_of<'a>(view: &'a View, namespace: &Namespace, name: &'a str) -> impl Iterator<Item = ServiceInstance<'a>> {
    let instances = view.allocs_of_service(namespace, name).flat_map(|alloc| alloc.service_instances());
    instances.filter(move |instance| instance.name().eq_ignore_ascii_case(name))
}

fn registration(view: &View, instance: &ServiceInstance<'_>) -> ServiceRegistration {
    let mut registration = ServiceRegistration::of(instance);
    if let Some(node) = view.node(&instance.alloc.node_id) {
        registration.node_name.clone_from(&node.described.name);
        registration.datacenter.clone_from(&node.described.datacenter);
    }
    registration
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
        let mut found: Vec<_> = instances_of(view, &namespace, &name).map(|it| registration(view, &it)).collect();
        if let Some((count, key)) = chosen {
            found = choose(found, count, key);
        }
        rows(read, found)
    })
    .await
}

async fn of_job(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scope = Scope::Job(Table::Allocs, key.clone());
    query::list(&call, &[scope], |view, read| of_allocs(view, read, view.allocs_of_job(&key).map(|alloc| &**alloc)))
        .await
}

async fn of_alloc(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, MISSING)?;
    query::list(&call, &[Scope::Alloc(id)], |view, read| {
        let alloc = view.alloc(&id).ok_or_else(|| Error::not_found(MISSING))?;
        of_allocs(view, read, [&**alloc])
    })
    .await
}

fn of_allocs<'a>(
    view: &View,
    read: &Read,
    allocs: impl IntoIterator<Item = &'a Allocation>,
) -> Result<Page<ServiceRegistration>, Error> {
    let instances = allocs.into_iter().flat_map(Allocation::service_instances);
    rows(read, instances.map(|instance| registration(view, &instance)).collect())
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
    let mut found = instances_of(&view, &namespace, name);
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

/// Answers once something has changed, or the time for blocking queries has passed.
async fn changes(mut call: Call) -> Result<Response, Error> {
    let followed: FollowedServices = call.json().await?;
    let control = call.agent.control()?;
    let deadline = Instant::now() + limits::DEFAULT_WAIT;
    let mut view = control.view(Consistency::Stale).await?;
    if view.last_index() < StateIndex(followed.index) {
        // The node was connected to a server that is ahead of this one.
        view = control.view(Consistency::Linearizable).await?;
    }
    loop {
        permitted_node(&call, &view)?;
        let changed = changed(&view, &followed);
        if !changed.services.is_empty() || changed.list.is_some() || Instant::now() >= deadline {
            return call.answer(&changed);
        }
        let mut scopes = vec![Scope::Table(Table::Namespaces)];
        if followed.list.is_some() {
            scopes.push(Scope::Table(Table::Services));
        }
        for namespace in namespaces(&view) {
            scopes.extend(followed.names.keys().map(|name| Scope::service(&namespace, name)));
        }
        let newest = view.newest(&scopes);
        drop(view);
        control.wait(&scopes, newest, deadline).await;
        view = control.view(Consistency::Stale).await?;
    }
}

fn namespaces(view: &View) -> Vec<Namespace> {
    view.namespaces().map(|namespace| namespace.name.clone()).collect()
}

/// Whether a job that was not stopped has the service, so that it may get instances.
fn is_offered(view: &View, name: &str) -> bool {
    let is_named = |service: &Service| match service.name.split_once("${") {
        // What follows depends on the allocation.
        Some((before, _)) => name.get(..before.len()).is_some_and(|start| start.eq_ignore_ascii_case(before)),
        None => service.name.eq_ignore_ascii_case(name),
    };
    let jobs = view.jobs().map(|row| &row.job).filter(|job| !job.stop);
    let mut groups = jobs.flat_map(|job| &job.task_groups).filter(|group| group.count > 0);
    groups.any(|group| group.all_services().any(|(_, service)| is_named(service)))
}

fn changed(view: &View, followed: &FollowedServices) -> ChangedServices {
    let namespaces = namespaces(view);
    let mut changed = ChangedServices { index: view.last_index().0, ..ChangedServices::default() };
    for (name, known) in &followed.names {
        let indexes = namespaces.iter().map(|namespace| view.service_index(namespace, name).map_or(0, |index| index.0));
        // Instances can move from one namespace to another without a higher index in any.
        let version = indexes.fold(0, |hash: u64, index| hash.wrapping_mul(0x0000_0100_0000_01b3).wrapping_add(index));
        // 0 is that of a node which has not asked yet, and wants to know that there are no instances.
        let version = version.max(1);
        if version != *known {
            let allocs = namespaces.iter().flat_map(|namespace| view.allocs_of_service(namespace, name));
            let (old, new): (Vec<_>, Vec<_>) =
                allocs.partition(|alloc| *known != 0 && alloc.services_index.0 <= followed.index);
            let is_withdrawn = old.is_empty() && new.is_empty() && !is_offered(view, name);
            let instances = new
                .iter()
                .flat_map(|alloc| alloc.service_instances())
                .filter(|it| it.name().eq_ignore_ascii_case(name));
            let instances = instances.map(|instance| registration(view, &instance)).collect();
            let unchanged = old.iter().map(|alloc| (alloc.id.to_string(), alloc.services_index.0)).collect();
            changed.services.insert(name.clone(), ServiceVersion { version, instances, unchanged, is_withdrawn });
        }
    }
    let version = view.table_index(Table::Services).0.max(1);
    if followed.list.is_some_and(|known| known != version) {
        changed.list = Some(ServiceList { version, namespaces: list(view, |_| true) });
    }
    changed
}
