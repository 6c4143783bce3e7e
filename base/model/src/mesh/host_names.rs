//! The host names of allocations in the mesh. Servers and nodes compute them with the same functions, so they always agree.

use std::net::Ipv4Addr;

use crate::interpolation::{Inserted, replace_variables};
use crate::load::fixed_variables;
use crate::naming::is_dns_label;
use crate::{AllocId, Allocation};

/// The form in which names of jobs, tasks, hosts and services are compared. Compose allows `_`, and services do not.
pub fn normal_label(label: &str) -> String {
    label.to_ascii_lowercase().replace('_', "-")
}

/// `10-112-0-5.NAMESPACE.pod.cluster.local`, as in Kubernetes.
pub fn name_of_address(ip: Ipv4Addr, namespace: &str) -> String {
    format!("{}.{}.pod.cluster.local", ip.to_string().replace('.', "-"), namespace.to_ascii_lowercase())
}

/// `NAME.NAMESPACE.svc.cluster.local`
pub fn name_in_services(name: &str, namespace: &str) -> String {
    format!("{name}.{}.svc.cluster.local", namespace.to_ascii_lowercase())
}

impl AllocId {
    /// The host name of its containers if the job sets none. Resolvers would read eight digits as an address.
    pub fn default_hostname(&self) -> String {
        let mut name = self.short();
        if name.bytes().all(|byte| byte.is_ascii_digit()) {
            name.replace_range(..1, "a");
        }
        name
    }
}

impl Allocation {
    /// The short name by which its peers find it; `None` if its `hostname` has a dot, or a variable that only its node knows.
    pub fn host_label(&self) -> Option<String> {
        let group = self.task_group()?;
        let hostname = &group.networks.first()?.hostname;
        if hostname.is_empty() {
            return Some(self.id.default_hostname());
        }
        let index = self.index.to_string();
        let id = self.id.to_string();
        let short_id = self.id.short();
        let inserted = Inserted::default();
        let own = replace_variables(hostname, |name| match name {
            "NOMAD_ALLOC_INDEX" => inserted.count(&index),
            "NOMAD_ALLOC_ID" => inserted.count(&id),
            "NOMAD_SHORT_ALLOC_ID" => inserted.count(&short_id),
            _ => None,
        });
        let label = normal_label(&fixed_variables(&self.job, group, None)(&own));
        is_dns_label(&label).then_some(label)
    }

    /// The `subdomain` of its network, in lower case; empty if it has none.
    pub fn subdomain(&self) -> String {
        let network = self.task_group().and_then(|group| group.networks.first());
        network.map(|network| network.subdomain.to_ascii_lowercase()).unwrap_or_default()
    }

    /// `HOSTNAME.SUBDOMAIN.NAMESPACE.svc.cluster.local`, if its network has a `subdomain`.
    pub fn name_in_subdomain(&self) -> Option<String> {
        let subdomain = self.subdomain();
        if subdomain.is_empty() {
            return None;
        }
        Some(name_in_services(&format!("{}.{subdomain}", self.host_label()?), self.job.namespace.as_str()))
    }

    /// Its name in `hostname -f`, and in PTR and SRV records; `None` if it has no address in the mesh.
    pub fn full_name(&self) -> Option<String> {
        let ip = self.mesh_ip?.addr();
        Some(self.name_in_subdomain().unwrap_or_else(|| name_of_address(ip, self.job.namespace.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::job::NetworkResource;
    use crate::testing;

    fn alloc(hostname: &str, subdomain: &str) -> Allocation {
        let mut job = testing::job("zk", 1);
        let network = NetworkResource { hostname: hostname.into(), subdomain: subdomain.into(), ..Default::default() };
        job.task_groups[0].networks = vec![network];
        Allocation { index: 2, mesh_ip: "10.112.0.5/12".parse().ok(), ..testing::alloc(1, &Arc::new(job)) }
    }

    #[test]
    fn the_full_name_follows_from_the_address_unless_the_network_has_a_subdomain() {
        let hostname = "${NOMAD_JOB_ID}_${NOMAD_ALLOC_INDEX}";
        assert_eq!(alloc(hostname, "").full_name().unwrap(), "10-112-0-5.default.pod.cluster.local");
        assert_eq!(alloc(hostname, "Peers").full_name().unwrap(), "zk-2.peers.default.svc.cluster.local");
    }

    #[test]
    fn peers_learn_no_host_name_with_a_dot_or_a_variable_of_the_node() {
        assert_eq!(["mail.example.com", "${node.unique.name}"].map(|name| alloc(name, "").host_label()), [None, None]);
    }

    #[test]
    fn a_default_host_name_is_never_a_number() {
        let name = |first: &str| format!("{first}-0000-0000-0000-000000000000").parse::<AllocId>().unwrap();
        assert_eq!(["12345678", "1234567f"].map(|id| name(id).default_hostname()), ["a2345678", "1234567f"]);
    }
}
