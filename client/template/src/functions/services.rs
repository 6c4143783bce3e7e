//! Functions for services: those of Nomad, and those of Consul.

use std::collections::BTreeSet;

use orch_go_template::functions::{exactly, expected, int, text};
use orch_go_template::{EvalError, Record, Value, to_text};
use orch_model::service::{ServiceRegistration, ServiceStub, choose, usable};

use super::TaskFunctions;
use super::nodes::family_tags;
use super::nomad::check_region;
use crate::context::TaskContext;
use crate::data::{Dependency, ServiceScope};

pub(super) const TABLE: TaskFunctions = &[
    ("nomadService", |ctx, args| nomad_service(ctx, args)),
    ("nomadServices", |ctx, args| {
        if !args.is_empty() {
            let [region] = exactly(args)?;
            check_region(ctx, text(region)?.trim_start_matches('@'))?;
        }
        service_list(&service_stubs(ctx, ServiceScope::OwnNamespace)?)
    }),
    ("service", |ctx, args| consul_service(ctx, args)),
    ("services", |ctx, args| consul_services(ctx, args)),
];

/// A query for a service: `tag.name@place`, each part but the name optional.
struct ServiceQuery<'a> {
    tag: Option<&'a str>,
    name: &'a str,
    place: Option<&'a str>,
}

impl<'a> ServiceQuery<'a> {
    fn parse(text: &'a str) -> Self {
        let (service, place) = text.split_once('@').map_or((text, None), |(service, place)| (service, Some(place)));
        let (tag, name) = service.rsplit_once('.').map_or((None, service), |(tag, name)| (Some(tag), name));
        Self { tag, name, place }
    }

    /// The instances with the tag, from the datacenter or region that the query names.
    fn find(&self, ctx: &mut TaskContext<'_>, scope: ServiceScope) -> Result<Vec<ServiceRegistration>, EvalError> {
        let answer = ctx.data.service(self.name, scope.clone());
        let mut found = ctx.resolve(Dependency::Service(self.name.to_owned(), scope), answer)?.unwrap_or_default();
        if let Some(tag) = self.tag {
            found.retain(|instance| instance.tags.iter().any(|own| own == tag));
        }
        Ok(found)
    }
}

/// Takes `?ns=NAMESPACE` off the end of a name.
fn split_namespace(text: &str) -> (&str, ServiceScope) {
    match text.split_once("?ns=") {
        Some((name, namespace)) => (name, ServiceScope::Named(namespace.to_owned())),
        None => (text, ServiceScope::OwnOrDefault),
    }
}

/// All instances of a service, or `count` of them that are chosen by a key.
fn nomad_service(ctx: &mut TaskContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let (name, chosen) = match args {
        [name] => (name, None),
        [count, key, name] => (name, Some((int(count)?, to_text(key)))),
        _ => return Err("takes a name, or a count, a key and a name".into()),
    };
    let query = ServiceQuery::parse(text(name)?);
    check_region(ctx, query.place.unwrap_or_default())?;
    let mut found = query.find(ctx, ServiceScope::OwnNamespace)?;
    if let Some((count, key)) = chosen {
        let count = usize::try_from(count).map_err(|_| expected("a count", &Value::Int(count)))?;
        found = choose(found, count, &key);
    }
    found.sort_by(|a, b| (&a.node_id, &a.id).cmp(&(&b.node_id, &b.id)));
    Value::list(found.iter().map(instance).collect::<Result<_, _>>()?)
}

/// The instances of a service that should get requests, or those with the statuses after `|`.
fn consul_service(ctx: &mut TaskContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let (given, statuses) = match args {
        [given] => (text(given)?, None),
        [given, statuses] => (text(given)?, Some(text(statuses)?)),
        _ => return Err("takes a name, and optionally the statuses of the instances".into()),
    };
    let (service, inline) = given.split_once('|').map_or((given, None), |(service, inline)| (service, Some(inline)));
    // Consul sorts by distance from the node after `~`, which needs coordinates.
    let query = ServiceQuery::parse(service.split_once('~').map_or(service, |(service, _)| service));
    let (name, scope) = split_namespace(query.name);
    let mut found = ServiceQuery { name, ..query }.find(ctx, scope)?;
    if let Some(datacenter) = query.place {
        found.retain(|instance| instance.datacenter == datacenter);
    }
    let mut found: Vec<_> = match inline.or(statuses) {
        None => usable(&found).cloned().collect(),
        Some(statuses) => {
            let wanted: Vec<_> = statuses.split(',').map(str::trim).collect();
            let is_wanted = |algorithm: &ServiceRegistration| {
                wanted.contains(&"any") || wanted.contains(&algorithm.status.as_str())
            };
            found.into_iter().filter(is_wanted).collect()
        }
    };
    found.sort_by(|a, b| (&a.node_name, &a.id).cmp(&(&b.node_name, &b.id)));
    Value::list(found.iter().map(consul_instance).collect::<Result<_, _>>()?)
}

fn consul_instance(service: &ServiceRegistration) -> Result<Value, EvalError> {
    // The catalogue has only the weight for the present status.
    let weights = ["Passing", "Warning"].map(|status| (status, Value::Int(i64::from(service.weight))));
    let tags = family_tags(&service.address);
    let address = [("Address", Value::text(service.address.as_str())), ("Port", Value::Int(i64::from(service.port)))];
    let address = Value::record(Record::with_fields(&["Address", "Port"]), address)?;
    let node_addresses = ["lan", "wan"].iter().chain(tags).map(|tag| (*tag, service.address.as_str()));
    let more = [
        ("Node", Value::text(service.node_name.as_str())),
        ("NodeID", Value::text(service.node_id.as_str())),
        ("NodeAddress", Value::text(service.address.as_str())),
        ("NodeDatacenter", Value::text(service.datacenter.as_str())),
        ("NodeTaggedAddresses", Value::text_map(node_addresses)?),
        // In Consul this is the metadata of its own agent, so the client's does not belong here.
        ("NodeMeta", Value::text_map([])?),
        ("ServiceMeta", Value::text_map(service.meta.iter().map(|(key, value)| (key.as_str(), value.as_str())))?),
        ("ServiceTaggedAddresses", Value::map(tags.iter().map(|tag| ((*tag).into(), address.clone())).collect())?),
        ("Status", Value::text(service.status.as_str())),
        ("Tags", sorted(&service.tags)?),
        ("Weights", Value::record(Record::with_fields(&["Passing", "Warning"]), weights)?),
    ];
    Value::map(fields(service).into_iter().chain(more).map(|(name, value)| (name.into(), value)).collect())
}

/// The services, or those of the namespace after `?ns=` and with instances in the datacenter after `@`.
fn consul_services(ctx: &mut TaskContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let given = match args {
        [] => "",
        [given] => text(given)?,
        _ => return Err("takes at most one text, such as \"?ns=NAMESPACE@DATACENTER\"".into()),
    };
    let (query, datacenter) = match given.split_once('@') {
        Some(parts) => parts,
        None if given.starts_with("?ns=") => (given, ""),
        None => ("", given),
    };
    let (_, scope) = split_namespace(query);
    let stubs = service_stubs(ctx, scope.clone())?;
    if datacenter.is_empty() {
        return service_list(&stubs);
    }
    let mut local = Vec::new();
    for ServiceStub { service_name, .. } in stubs {
        let query = ServiceQuery { tag: None, name: &service_name, place: None };
        let mut found = query.find(ctx, scope.clone())?;
        found.retain(|instance| instance.datacenter == datacenter);
        if !found.is_empty() {
            let tags: BTreeSet<_> = found.into_iter().flat_map(|instance| instance.tags).collect();
            local.push(ServiceStub { service_name, tags: tags.into_iter().collect() });
        }
    }
    service_list(&local)
}

fn service_stubs(ctx: &mut TaskContext<'_>, scope: ServiceScope) -> Result<Vec<ServiceStub>, EvalError> {
    let answer = ctx.data.services(scope.clone());
    Ok(ctx.resolve(Dependency::Services(scope), answer)?.unwrap_or_default())
}

fn service_list(found: &[ServiceStub]) -> Result<Value, EvalError> {
    let value = |ServiceStub { service_name, tags }: &ServiceStub| {
        let fields = [("Name", Value::text(service_name.as_str())), ("Tags", sorted(tags)?)];
        Value::record(Record::with_fields(&["Name", "Tags"]), fields)
    };
    Value::list(found.iter().map(value).collect::<Result<_, _>>()?)
}

fn sorted(tags: &[String]) -> Result<Value, EvalError> {
    let mut tags: Vec<_> = tags.iter().map(String::as_str).collect();
    tags.sort_unstable();
    Value::texts(tags)
}

/// The fields that instances have in both dialects.
fn fields(service: &ServiceRegistration) -> [(&'static str, Value); 5] {
    [
        ("ID", Value::text(service.id.as_str())),
        ("Name", Value::text(service.service_name.as_str())),
        ("Namespace", Value::text(service.namespace.as_str())),
        ("Address", Value::text(service.address.as_str())),
        ("Port", Value::Int(i64::from(service.port))),
    ]
}

fn instance(service: &ServiceRegistration) -> Result<Value, EvalError> {
    const WRITTEN: &[&str] = &["ID", "Name", "Node", "Address", "Port", "Datacenter", "Tags", "JobID", "AllocID"];
    let more = [
        ("Node", Value::text(service.node_id.as_str())),
        ("Datacenter", Value::text(service.datacenter.as_str())),
        ("JobID", Value::text(service.job_id.as_str())),
        ("AllocID", Value::text(service.alloc_id.as_str())),
        ("Tags", sorted(&service.tags)?),
    ];
    Value::record(Record::with_fields(WRITTEN), fields(service).into_iter().chain(more))
}
