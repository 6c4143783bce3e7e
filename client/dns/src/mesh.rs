//! The names of the mesh, which only groups with an address in it resolve.

use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;

use crate::Unavailable;

/// Resolves the names of the mesh for one group.
#[async_trait]
pub trait MeshDirectory: std::fmt::Debug + Send + Sync + 'static {
    /// The namespace of the group.
    fn namespace(&self) -> String;

    fn is_in_range(&self, address: Ipv4Addr) -> bool;

    /// Empty if the name does not exist.
    async fn resolve(&self, name: &MeshHost) -> Result<Vec<IpAddr>, Unavailable>;
}

/// A host name in the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshHost {
    /// In lower case, with `-` for `_`.
    pub service: String,
    pub namespace: String,
    pub selection: Selection,
    /// Whether the name is outside of our zones, so that other name servers may know it.
    pub(crate) is_bare: bool,
}

/// The addresses of a service that a name asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// `db`
    Service,
    /// `tasks.db`
    AllInstances,
    /// `JOB-0.db`
    Instance { job: String, index: u32 },
}

/// The form in which names of jobs, tasks and services are compared. Compose allows `_`, and services do not.
pub fn normal_label(label: &str) -> String {
    label.to_ascii_lowercase().replace('_', "-")
}

impl MeshHost {
    /// Reads a name as a task's resolver would, with its search list.
    pub fn search(host: &str, own_namespace: &str) -> Option<Self> {
        [host.trim_end_matches('.').to_owned(), format!("{host}.svc")]
            .into_iter()
            .find_map(|name| Self::parse(&name.to_ascii_lowercase().split('.').collect::<Vec<_>>(), own_namespace))
    }

    /// `labels` are in lower case.
    pub(crate) fn parse(labels: &[&str], own_namespace: &str) -> Option<Self> {
        let (host, namespace, is_bare) = match labels {
            [host @ .., namespace, "svc", "cluster", "local"] | [host @ .., namespace, "svc"] => {
                (host, *namespace, false)
            }
            // A peer is another cluster, whose service of that name is not ours.
            [_, "virtual", .., "peer", "consul"] => return None,
            [_, "virtual", namespace, "ns", .., "consul"] | [_, "virtual", namespace, "consul"] => {
                (&labels[..1], *namespace, false)
            }
            [_, "virtual", "consul"] | [_, "virtual", _, "dc", "consul"] => (&labels[..1], own_namespace, false),
            [.., "consul" | "nomad"] if labels.len() > 1 => return None,
            [prefix, _] if selection(prefix).is_some() => (labels, own_namespace, true),
            // Not other namespaces: each name such as `example.com` would cost a question to the servers.
            [host @ .., last] if !host.is_empty() && last.eq_ignore_ascii_case(own_namespace) => {
                (host, own_namespace, true)
            }
            _ => (labels, own_namespace, true),
        };
        let (selection, service) = match host {
            [service] => (Selection::Service, service),
            [prefix, service] => (selection(prefix)?, service),
            _ => return None,
        };
        let namespace = if namespace.eq_ignore_ascii_case(own_namespace) { own_namespace } else { namespace };
        Some(Self { service: normal_label(service), namespace: namespace.to_owned(), selection, is_bare })
    }
}

fn selection(label: &str) -> Option<Selection> {
    if label == "tasks" {
        return Some(Selection::AllInstances);
    }
    let (job, index) = label.rsplit_once('-')?;
    Some(Selection::Instance { job: normal_label(job), index: index.parse().ok()? })
}

/// Whether no other name server can know a name. Search lists make many such names, and MySQL looks up each caller's address.
pub(crate) fn is_internal(labels: &[&str], directory: &dyn MeshDirectory) -> bool {
    match labels {
        [.., "svc", "cluster", "local"] => true,
        [d, c, b, a, "in-addr", "arpa"] => {
            [*a, b, c, d].join(".").parse().is_ok_and(|address| directory.is_in_range(address))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Option<(String, Selection)> {
        let host = MeshHost::parse(&name.split('.').collect::<Vec<_>>(), "Shop")?;
        Some((format!("{}/{}", host.namespace, host.service), host.selection))
    }

    #[test]
    fn a_name_without_a_namespace_means_the_own_one() {
        for name in ["my_db", "my-db.shop", "my-db.shop.svc.cluster.local", "my-db.virtual.consul"] {
            assert_eq!(read(name), Some(("Shop/my-db".into(), Selection::Service)), "{name}");
        }
        for name in ["db.virtual.bank.ns.consul", "db.virtual.bank.consul"] {
            assert_eq!(read(name), Some(("bank/db".into(), Selection::Service)), "{name}");
        }
        assert_eq!(read("db.virtual.bank.ns.east.peer.consul"), None);
        assert_eq!(read("tasks.db.bank.svc"), Some(("bank/db".into(), Selection::AllInstances)));
        assert_eq!(read("pg-a-10.db"), Some(("Shop/db".into(), Selection::Instance { job: "pg-a".into(), index: 10 })));
    }

    #[test]
    fn other_names_are_left_to_other_servers() {
        for name in ["example.com", "www.example.com", "db.service.consul", "example.com.shop.svc.cluster.local"] {
            assert_eq!(read(name), None, "{name}");
        }
    }
}
