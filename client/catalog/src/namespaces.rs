//! The namespace that a service's name means. The instances in a catalogue are ordered by namespace, so none has to be copied.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::Namespace;
use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub};

/// The namespaces in which a caller looks for services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namespaces<'a> {
    /// The caller is in this namespace and names none: see [`meant_namespace`].
    MeantIn(&'a str),
    Only(&'a str),
    All,
}

impl<'a> Namespaces<'a> {
    /// A namespace that a caller names, or `*` for all.
    pub fn named(name: &'a str) -> Self {
        if name == "*" { Self::All } else { Self::Only(name) }
    }

    /// The services in a list, by name. A service of the caller's namespace hides one of `default`.
    pub fn services(self, list: &[NamespaceServices]) -> Vec<ServiceStub> {
        let mut found: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
        let is_named = |listing: &&NamespaceServices| match self {
            Self::MeantIn(namespace) | Self::Only(namespace) => listing.namespace == namespace,
            Self::All => true,
        };
        for service in list.iter().filter(is_named).flat_map(|listing| &listing.services) {
            found.entry(&service.service_name).or_default().extend(&service.tags);
        }
        if matches!(self, Self::MeantIn(_)) {
            let of_default = list.iter().filter(|listing| listing.namespace == Namespace::DEFAULT);
            for service in of_default.flat_map(|listing| &listing.services) {
                found.entry(&service.service_name).or_insert_with(|| service.tags.iter().collect());
            }
        }
        let stub = |(name, tags): (&str, BTreeSet<&String>)| ServiceStub {
            service_name: name.to_owned(),
            tags: tags.into_iter().cloned().collect(),
        };
        found.into_iter().map(stub).collect()
    }
}

/// The instances of a namespace.
pub fn in_namespace<'a>(instances: &'a [ServiceRegistration], namespace: &str) -> &'a [ServiceRegistration] {
    let from = &instances[instances.partition_point(|instance| instance.namespace.as_str() < namespace)..];
    &from[..from.partition_point(|instance| instance.namespace == namespace)]
}

/// The namespace that a service's name means in `own`: `default`, unless `own` declares the service or has instances.
///
/// It is never a third namespace, and does not change when the service stops.
pub fn meant_namespace<'a>(instances: &[ServiceRegistration], declared_in: &BTreeSet<String>, own: &'a str) -> &'a str {
    if declared_in.contains(own) || !in_namespace(instances, own).is_empty() { own } else { Namespace::DEFAULT }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_default_only_if_the_own_namespace_lacks_the_service() {
        let running = ["old", "production"]
            .map(|namespace| ServiceRegistration { namespace: namespace.into(), ..ServiceRegistration::default() });
        let declared_in = ["production", "stopped"].map(String::from).into();
        for (own, expected) in
            [("production", "production"), ("old", "old"), ("stopped", "stopped"), ("new", "default")]
        {
            assert_eq!(meant_namespace(&running, &declared_in, own), expected);
        }
    }

    #[test]
    fn a_list_has_no_service_of_a_third_namespace_unless_that_is_named() {
        let list = [("a", "db"), ("b", "web"), ("default", "db dns")].map(|(namespace, names)| {
            let stub = |name: &str| ServiceStub { service_name: name.into(), tags: vec![namespace.into()] };
            NamespaceServices { namespace: namespace.into(), services: names.split(' ').map(stub).collect() }
        });
        for (namespaces, expected) in [
            (Namespaces::MeantIn("a"), "db:a dns:default"),
            (Namespaces::named("b"), "web:b"),
            (Namespaces::named("*"), "db:a,default dns:default web:b"),
        ] {
            let line = |stub: ServiceStub| format!("{}:{}", stub.service_name, stub.tags.join(","));
            assert_eq!(namespaces.services(&list).into_iter().map(line).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
