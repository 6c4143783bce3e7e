//! The names of the mesh, which only groups with an address in it resolve.

use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use hickory_proto::rr::{Name, RecordType};
use orch_model::mesh::normal_label;

use crate::Unavailable;
use crate::answer::{Answer, Data, Host, addresses_answer};

/// Resolves the names of the mesh for one group.
#[async_trait]
pub trait MeshDirectory: std::fmt::Debug + Send + Sync + 'static {
    /// The namespace of the group.
    fn namespace(&self) -> String;

    fn is_in_range(&self, address: Ipv4Addr) -> bool;

    /// Whether the group has no way out. Questions to other name servers would be one.
    fn is_internal(&self) -> bool;

    /// Empty if the name does not exist.
    async fn resolve(&self, name: &MeshHost) -> Result<Vec<IpAddr>, Unavailable>;

    /// The hosts and ports of a service whose name [`Self::resolve`] has found.
    fn service_targets(&self, name: &MeshHost) -> Vec<(String, u16)>;

    /// The full name of the allocation or service with an address.
    async fn name_of(&self, address: Ipv4Addr) -> Option<String>;
}

/// A name that may be one of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshHost {
    /// Without its namespace and zone, in lower case, with `-` for `_`: `db`, `tasks.db`, `10-112-0-5`.
    pub name: String,
    pub namespace: String,
    pub zone: MeshZone,
    /// The `http` of `_http._tcp.web`.
    pub port_name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeshZone {
    /// None of ours, so other name servers may know the name.
    Bare,
    /// `svc.cluster.local`
    Services,
    /// `pod.cluster.local`
    Allocations,
}

impl MeshHost {
    /// Reads a name that a user has written; `None` if it belongs to the catalogue, as `db.service.consul` does.
    pub fn of_name(host: &str, own_namespace: &str) -> Option<Self> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        Self::parse(&host.split('.').collect::<Vec<_>>(), own_namespace)
    }

    /// `labels` are in lower case.
    pub(crate) fn parse(labels: &[&str], own_namespace: &str) -> Option<Self> {
        let (host, namespace, zone) = match labels {
            [host @ .., namespace, "svc", "cluster", "local"] | [host @ .., namespace, "svc"] => {
                (host, *namespace, MeshZone::Services)
            }
            [host @ .., namespace, "pod", "cluster", "local"] => (host, *namespace, MeshZone::Allocations),
            // A peer is another cluster, whose service of that name is not ours.
            [_, "virtual", .., "peer", "consul"] => return None,
            [_, "virtual", namespace, "ns", .., "consul"] | [_, "virtual", namespace, "consul"] => {
                (&labels[..1], *namespace, MeshZone::Services)
            }
            [_, "virtual", "consul"] | [_, "virtual", _, "dc", "consul"] => {
                (&labels[..1], own_namespace, MeshZone::Services)
            }
            [.., "consul" | "nomad"] if labels.len() > 1 => return None,
            [prefix, _] if *prefix == "tasks" || instance_label(prefix).is_some() => {
                (labels, own_namespace, MeshZone::Bare)
            }
            // Not other namespaces: each name such as `example.com` would cost a question to the servers.
            [host @ .., last] if !host.is_empty() && last.eq_ignore_ascii_case(own_namespace) => {
                (host, own_namespace, MeshZone::Bare)
            }
            _ => (labels, own_namespace, MeshZone::Bare),
        };
        let (port_name, host) = match host {
            [port, "_tcp" | "_udp", service @ ..] if matches!(service, [_] | ["tasks", _]) => {
                (Some(normal_label(port.strip_prefix('_')?)), service)
            }
            _ => (None, host),
        };
        let namespace = if namespace.eq_ignore_ascii_case(own_namespace) { own_namespace } else { namespace };
        Some(Self { name: normal_label(&host.join(".")), namespace: namespace.to_owned(), zone, port_name })
    }
}

/// The job and the index in `JOB-0`.
pub fn instance_label(label: &str) -> Option<(&str, u32)> {
    let (job, index) = label.rsplit_once('-')?;
    Some((job, index.parse().ok()?))
}

/// A question that the mesh may have the answer to.
#[derive(Debug)]
pub(crate) enum MeshQuestion {
    Host(MeshHost),
    Reverse(Ipv4Addr),
}

impl MeshQuestion {
    pub(crate) fn parse(labels: &[&str], directory: &dyn MeshDirectory) -> Option<Self> {
        if let [d, c, b, a, "in-addr", "arpa"] = labels {
            let address = [*a, b, c, d].join(".").parse().ok()?;
            return directory.is_in_range(address).then_some(Self::Reverse(address));
        }
        MeshHost::parse(labels, &directory.namespace()).map(Self::Host)
    }

    /// `None` leaves the question to other name servers.
    pub(crate) async fn answer(
        &self,
        kind: RecordType,
        directory: &dyn MeshDirectory,
    ) -> Result<Option<Answer>, Unavailable> {
        let host = match self {
            Self::Host(host) => host,
            Self::Reverse(address) => return Ok(Some(reverse_answer(kind, directory.name_of(*address).await))),
        };
        let addresses = match directory.resolve(host).await {
            Ok(addresses) if !addresses.is_empty() => addresses,
            Ok(_) | Err(Unavailable) if host.zone == MeshZone::Bare => return Ok(None),
            Ok(_) => return Ok(Some(Answer::default())),
            Err(Unavailable) => return Err(Unavailable),
        };
        if kind == RecordType::SRV {
            let record =
                |(host, port): (String, u16)| Some(Data::Service { weight: 1, port, target: Host::parse(&host)? });
            let records = directory.service_targets(host).into_iter().filter_map(record).collect();
            return Ok(Some(Answer { exists: true, records }));
        }
        if host.port_name.is_some() {
            return Ok(Some(Answer { exists: true, records: Vec::new() }));
        }
        Ok(Some(addresses_answer(kind, addresses)))
    }
}

fn reverse_answer(kind: RecordType, name: Option<String>) -> Answer {
    let Some(name) = name.and_then(|name| Name::from_ascii(format!("{name}.")).ok()) else { return Answer::default() };
    let is_asked = [RecordType::PTR, RecordType::ANY].contains(&kind);
    Answer { exists: true, records: if is_asked { vec![Data::Pointer(Box::new(name))] } else { Vec::new() } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Option<String> {
        let MeshHost { name, namespace, zone, port_name } = MeshHost::of_name(name, "Shop")?;
        Some(format!("{namespace}/{name} {zone:?} {}", port_name.unwrap_or_default()).trim().to_owned())
    }

    #[test]
    fn a_name_without_a_namespace_means_the_own_one() {
        for (name, meaning) in [
            ("my_db", "Shop/my-db Bare"),
            ("my-db.shop", "Shop/my-db Bare"),
            ("tasks.shop", "Shop/tasks.shop Bare"),
            ("www.example.com", "Shop/www.example.com Bare"),
            ("my-db.shop.svc.cluster.local", "Shop/my-db Services"),
            ("my-db.virtual.consul", "Shop/my-db Services"),
            ("db.virtual.bank.ns.consul", "bank/db Services"),
            ("db.virtual.bank.consul", "bank/db Services"),
            ("tasks.db.bank.svc", "bank/tasks.db Services"),
            ("_sql._tcp.db.bank.svc.cluster.local.", "bank/db Services sql"),
            ("_peer._tcp.tasks.db", "Shop/tasks.db Bare peer"),
            ("10-112-0-5.bank.pod.cluster.local", "bank/10-112-0-5 Allocations"),
        ] {
            assert_eq!(read(name).as_deref(), Some(meaning), "{name}");
        }
    }

    #[test]
    fn names_of_the_catalogue_and_of_peers_are_none_of_the_mesh() {
        assert_eq!(["db.service.consul", "db.virtual.bank.ns.east.peer.consul"].map(read), [None, None]);
    }
}
