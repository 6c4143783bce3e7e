//! Functions for services: those of Nomad, and those of Consul.

use orch_model::service::{ServiceRegistration, ServiceStub, choose, usable};

use super::nomad::check_region;
use super::{FunctionTable, exactly, expected, int, text};
use crate::context::RenderContext;
use crate::data::{Dependency, ServiceScope};
use crate::display;
use crate::value::{EvalError, Record, Value};

pub(super) const TABLE: FunctionTable = &[
    ("nomadService", |ctx, args| nomad_service(ctx, args)),
    ("nomadServices", |ctx, args| {
        if !args.is_empty() {
            let [region] = exactly(args)?;
            check_region(ctx, text(region)?.trim_start_matches('@'))?;
        }
        services(ctx, ServiceScope::OwnNamespace)
    }),
    ("service", |ctx, args| consul_service(ctx, args)),
    ("services", |ctx, args| exactly(args).and_then(|[]| services(ctx, ServiceScope::NearestNamespace))),
];

/// What a template asks for: `tag.name@place`, each part but the name optional.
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
    fn find(&self, ctx: &mut RenderContext<'_>, scope: ServiceScope) -> Result<Vec<ServiceRegistration>, EvalError> {
        let answer = ctx.data.service(self.name, scope);
        let mut found = ctx.resolve(Dependency::Service(self.name.to_owned(), scope), answer)?.unwrap_or_default();
        if let Some(tag) = self.tag {
            found.retain(|instance| instance.tags.iter().any(|own| own == tag));
        }
        Ok(found)
    }
}

/// All instances of a service, or `count` of them that are chosen by a key.
fn nomad_service(ctx: &mut RenderContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let (name, chosen) = match args {
        [name] => (name, None),
        [count, key, name] => (name, Some((int(count)?, display::to_text(key)))),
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
fn consul_service(ctx: &mut RenderContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let (given, statuses) = match args {
        [given] => (text(given)?, None),
        [given, statuses] => (text(given)?, Some(text(statuses)?)),
        _ => return Err("takes a name, and optionally the statuses of the instances".into()),
    };
    let (service, inline) = given.split_once('|').map_or((given, None), |(service, inline)| (service, Some(inline)));
    // Consul sorts by distance from the node after `~`, which needs coordinates.
    let query = ServiceQuery::parse(service.split_once('~').map_or(service, |(service, _)| service));
    let mut found = query.find(ctx, ServiceScope::NearestNamespace)?;
    if let Some(datacenter) = query.place {
        found.retain(|instance| instance.datacenter == datacenter);
    }
    let mut found: Vec<_> = match inline.or(statuses) {
        None => usable(&found).cloned().collect(),
        Some(statuses) => {
            let wanted: Vec<_> = statuses.split(',').map(str::trim).collect();
            let is_wanted = |it: &ServiceRegistration| wanted.contains(&"any") || wanted.contains(&it.status.as_str());
            found.into_iter().filter(is_wanted).collect()
        }
    };
    found.sort_by(|a, b| (&a.node_name, &a.id).cmp(&(&b.node_name, &b.id)));
    let values = found.iter().map(|found| {
        let meta = found.meta.iter().map(|(key, value)| (key.as_str().into(), Value::text(value.as_str())));
        let more = [
            ("Node", Value::text(found.node_name.as_str())),
            ("NodeID", Value::text(found.node_id.as_str())),
            ("NodeAddress", Value::text(found.address.as_str())),
            ("NodeDatacenter", Value::text(found.datacenter.as_str())),
            ("ServiceMeta", Value::map(meta.collect())?),
            ("Status", Value::text(found.status.as_str())),
            ("Tags", Value::texts(found.tags.iter().map(String::as_str))?),
        ];
        Value::map(fields(found).into_iter().chain(more).map(|(name, value)| (name.into(), value)).collect())
    });
    Value::list(values.collect::<Result<_, EvalError>>()?)
}

fn services(ctx: &mut RenderContext<'_>, scope: ServiceScope) -> Result<Value, EvalError> {
    let answer = ctx.data.services(scope);
    let found = ctx.resolve(Dependency::Services(scope), answer)?.unwrap_or_default();
    let value = |ServiceStub { service_name, tags }: &ServiceStub| {
        let fields = [("Name", Value::text(service_name.as_str())), ("Tags", sorted(tags)?)];
        Value::record(Record::of(&["Name", "Tags"]), fields)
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
    Value::record(Record::of(WRITTEN), fields(service).into_iter().chain(more))
}
