//! Services of the cluster that `forwardauth` names in its address, such as `login.service.consul`.
//!
//! The agent follows them and sends their instances, so the proxy finds them whatever resolver the machine has, and while the
//! agent is away.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use ::http::Uri;
use orch_catalog::{Catalog, Instances, Interest, in_namespace, meant_namespace};
use orch_dns::ServiceName;
use orch_ingress_tags::forward_auth_address;
use orch_model::service::ServiceRegistration;
use orch_proxy::AddressPolicy;

use crate::Config;

/// The agent's side: keeps the services followed.
#[derive(Debug, Default)]
pub(crate) struct FollowedAuthServices(BTreeMap<String, Interest>);

impl FollowedAuthServices {
    /// Follows the services that tags or the operator's middlewares name now. Returns the known instances.
    pub(crate) fn update(&mut self, catalog: &Arc<Catalog>, config: &Config) -> BTreeMap<String, Instances> {
        let list = catalog.list().unwrap_or_default();
        let tags = list.iter().flat_map(|namespace| &namespace.services).flat_map(|service| &service.tags);
        let urls =
            tags.chain(config.middlewares.values().flatten()).filter_map(|setting| forward_auth_address(setting));
        let services = urls.filter_map(|url| ServiceName::of_host(url.parse::<Uri>().ok()?.host()?));
        let names: BTreeSet<_> = services.map(|service| service.name).collect();
        self.0.retain(|name, _| names.contains(name));
        for name in names {
            self.0.entry(name).or_insert_with_key(|name| catalog.follow(name));
        }
        self.0.keys().filter_map(|name| Some((name.clone(), catalog.look_up(name)?))).collect()
    }
}

/// The proxy's side. Both maps have the names of services as keys.
#[derive(Debug, Default)]
pub(crate) struct AuthServices {
    pub(crate) instances: BTreeMap<String, Vec<ServiceRegistration>>,
    pub(crate) declared_in: BTreeMap<String, BTreeSet<String>>,
}

impl AuthServices {
    /// Where a route of `namespace` reaches the service in a URL, in random order. `None` if the URL names no service.
    pub(crate) fn addresses(&self, url: &Uri, namespace: &str, policy: &AddressPolicy) -> Option<Vec<SocketAddr>> {
        if self.instances.is_empty() {
            return None;
        }
        let service = ServiceName::of_host(url.host()?)?;
        let instances = self.instances.get(&service.name).map_or(&[][..], Vec::as_slice);
        let meant =
            meant_namespace(instances, self.declared_in.get(&service.name).unwrap_or(&BTreeSet::new()), namespace);
        let found = service.choose(instances, meant);
        let port = url.port_u16().unwrap_or(80);
        let outside_of_mesh = found.iter().filter(|instance| !instance.mesh_only);
        Some(outside_of_mesh.filter_map(|instance| policy.address_of(&instance.address, port).ok()).collect())
    }

    /// Whether a URL names a service that `namespace` declares. The machine's resolver would find the one of `default`.
    pub(crate) fn is_declared(&self, url: &Uri, namespace: &str) -> bool {
        let service = url.host().and_then(ServiceName::of_host);
        service.and_then(|service| self.declared_in.get(&service.name)).is_some_and(|all| all.contains(namespace))
    }

    /// The instances of the service in a URL that only the mesh reaches, in random order.
    ///
    /// Only those of the route's own namespace: a tenant must not call another's services as the ingress.
    pub(crate) fn in_mesh(&self, url: &Uri, namespace: &str) -> Vec<ServiceRegistration> {
        let Some(service) = url.host().and_then(ServiceName::of_host) else { return Vec::new() };
        let own = in_namespace(self.instances.get(&service.name).map_or(&[][..], Vec::as_slice), namespace);
        service.choose(own, namespace).into_iter().filter(|instance| instance.mesh_only).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use orch_catalog::ChangedServices;
    use orch_model::allocation::ServiceStatus;

    use super::*;

    #[test]
    fn a_name_means_the_own_namespace_or_default_but_no_other() {
        let all = [("a", "10.0.0.1"), ("b", "127.0.0.1"), ("default", "10.0.0.3")].map(|(namespace, address)| {
            let namespace = namespace.to_owned();
            let address = address.to_owned();
            ServiceRegistration { namespace, address, status: ServiceStatus::Passing, ..Default::default() }
        });
        for (instances, url, namespace, expected) in [
            (&all[..], "http://Login.service.consul:9091/x", "a", Some("[10.0.0.1:9091]")),
            (&all[..], "http://login.service.nomad/", "c", Some("[10.0.0.3:80]")),
            (&all[..], "http://login.a.service.nomad/", "c", Some("[10.0.0.1:80]")),
            (&all[..], "http://login.service.consul/", "b", Some("[]")),
            (&all[..], "http://login.service.consul/", "stopped", Some("[]")),
            (&all[..1], "http://login.service.consul/", "c", Some("[]")),
            (&all[..], "http://login.example.com/", "a", None),
        ] {
            let services = AuthServices {
                instances: [("login".to_owned(), instances.to_vec())].into(),
                declared_in: [("login".to_owned(), ["stopped".to_owned()].into())].into(),
            };
            let found = services.addresses(&url.parse().unwrap(), namespace, &AddressPolicy::default());
            assert_eq!(found.map(|found| format!("{found:?}")).as_deref(), expected, "{url} in {namespace}");
        }
    }

    #[test]
    fn the_agent_follows_the_services_in_addresses() {
        let options =
            ["forwardAuth.address = http://v2.login.service.consul:1/", "forwardauth.address=http://a.example/"];
        let config =
            Config { middlewares: [("m".to_owned(), options.map(String::from).into())].into(), ..Config::default() };
        let catalog = Arc::<Catalog>::default();
        let mut followed = FollowedAuthServices::default();
        assert!(followed.update(&catalog, &config).is_empty());
        catalog.apply(ChangedServices::of("login", 1, Vec::new()));
        assert_eq!(Vec::from_iter(followed.update(&catalog, &config).into_keys()), ["login"]);
    }
}
