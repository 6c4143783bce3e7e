//! The services that the server sends in one session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_catalog::{Catalog, ChangedServices, FollowedServices};
use orch_model::service::ServiceRegistration;
use orch_proto::v1;
use orch_proto::v1::client_frame::Frame;
use tokio::time::Instant;

use super::frames::{alloc_id, decode};
use super::local_addresses::LocalAddressFilter;

/// How often services that nothing has looked up for long are given up.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Asks the server for what the catalogue follows, and applies what it sends.
#[derive(Debug)]
pub(super) struct Subscription {
    catalog: Arc<Catalog>,
    filter: LocalAddressFilter,
    /// The services that the server was asked for.
    names: BTreeSet<String>,
    list: bool,
    metered: bool,
    /// When to compare that with the catalogue next, unless it follows more before.
    next_comparison: Instant,
    /// The frames of a change that is not complete yet.
    received: ChangedServices,
}

impl Subscription {
    pub(super) fn new(catalog: Arc<Catalog>, filter: LocalAddressFilter) -> Self {
        let names = BTreeSet::new();
        let received = ChangedServices::default();
        Self { catalog, filter, names, list: false, metered: false, next_comparison: Instant::now(), received }
    }

    /// Waits until the catalogue follows other services than the server was asked for. Cancel safe.
    pub(super) async fn next_frame(&mut self) -> Frame {
        loop {
            drop(tokio::time::timeout_at(self.next_comparison, self.catalog.wants_more()).await);
            if self.catalog.follows_metered() && !std::mem::replace(&mut self.metered, true) {
                self.next_comparison = Instant::now();
                return Frame::FollowMetered(v1::Empty {});
            }
            self.next_comparison = Instant::now() + EXPIRY_INTERVAL;
            let FollowedServices { mut names, list } = self.catalog.followed();
            let removed: Vec<_> = self.names.extract_if(.., |name| names.remove(name).is_none()).collect();
            self.names.extend(names.keys().cloned());
            if std::mem::replace(&mut self.list, list) != list || !names.is_empty() || !removed.is_empty() {
                return Frame::Follow(v1::FollowServices { added: names.into_iter().collect(), removed, list });
            }
        }
    }

    pub(super) fn receive(&mut self, v1::ServiceChanges { services, list, continued, held_hosts }: v1::ServiceChanges) {
        for v1::ServiceChange {
            name,
            version,
            complete,
            replaced_allocs,
            instances,
            withdrawn,
            mesh_record,
            declared_in,
        } in services
        {
            let mesh_record = match mesh_record.map(|bytes| decode(&bytes)) {
                // Rules that cannot be read must not pass for no rules.
                Some(None) => continue,
                decoded => decoded.flatten(),
            };
            let change = self.received.services.entry(name).or_default();
            (change.version, change.is_withdrawn) = (version, withdrawn);
            change.mesh_record = mesh_record;
            if let Some(namespaces) = declared_in {
                change.declared_in = Some(Arc::new(namespaces.names.into_iter().collect()));
            }
            if complete {
                change.declared_in.get_or_insert_default();
            } else {
                let ids = replaced_allocs.iter().filter_map(|bytes| Some(alloc_id(bytes)?.to_string()));
                change.replaced_allocs.get_or_insert_default().extend(ids);
            }
            let of_allocs = instances.iter().filter_map(|bytes| decode::<Vec<ServiceRegistration>>(bytes));
            change.instances.extend(of_allocs.flatten().filter(|instance| self.filter.admits(instance)));
        }
        if let Some(list) = list {
            self.received.list = decode(&list);
        }
        if let Some(hosts) = held_hosts {
            self.received.held_hosts = decode(&hosts);
        }
        if !continued {
            self.catalog.apply(std::mem::take(&mut self.received));
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_model::document;

    use super::*;
    use crate::config::BridgeConfig;

    #[tokio::test(start_paused = true)]
    async fn the_server_is_told_what_the_catalogue_follows_and_gives_up() {
        let catalog = Arc::<Catalog>::default();
        let _interest = catalog.follow("db");
        catalog.apply(ChangedServices::of("db", 7, Vec::new()));
        // An earlier session has used the notification up.
        catalog.wants_more().await;
        let mut subscription = Subscription::new(Arc::clone(&catalog), LocalAddressFilter::default());
        let request = |added: &[(&str, u64)], removed: &[&str], list| {
            Frame::Follow(v1::FollowServices {
                added: added.iter().map(|(name, version)| ((*name).to_owned(), *version)).collect(),
                removed: removed.iter().map(|name| (*name).to_owned()).collect(),
                list,
            })
        };
        assert_eq!(subscription.next_frame().await, request(&[("db", 7)], &[], false));
        assert_eq!((catalog.look_up("web"), catalog.list()), (None, None));
        assert_eq!(subscription.next_frame().await, request(&[("web", 0)], &[], true));
        assert_eq!(subscription.next_frame().await, request(&[], &["web"], true));
    }

    #[tokio::test]
    async fn a_change_in_several_frames_takes_effect_with_the_last() {
        let catalog = Arc::<Catalog>::default();
        let _interest = catalog.follow("db");
        let mut subscription = Subscription::new(Arc::clone(&catalog), LocalAddressFilter::default());
        for (id, continued, expected) in [("a", true, None), ("b", false, Some(2))] {
            let instances = [ServiceRegistration { id: id.into(), ..ServiceRegistration::default() }];
            let instances = vec![document::encode(&instances[..]).unwrap().into()];
            let change = v1::ServiceChange { name: "db".into(), complete: true, instances, ..Default::default() };
            subscription.receive(v1::ServiceChanges { services: vec![change], continued, ..Default::default() });
            assert_eq!(catalog.look_up("db").map(|instances| instances.len()), expected);
        }
    }

    #[tokio::test]
    async fn a_node_leaves_out_the_loopback_instances_of_other_machines() {
        let own = orch_model::NodeId::default();
        let instances = [
            ("a", own.to_string(), "127.0.0.1"),
            ("b", "other".into(), "127.0.0.1"),
            ("c", "other".into(), "10.0.0.9"),
        ];
        let instances = instances.map(|(id, node_id, address)| ServiceRegistration {
            id: id.into(),
            node_id,
            address: address.into(),
            ..Default::default()
        });
        for (server, expected) in
            [("orch.example.com:4647", "ac"), ("10.0.0.1", "ac"), ("127.0.0.2:4647", "abc"), ("10.0.0.2", "abc")]
        {
            let catalog = Arc::<Catalog>::default();
            let _interest = catalog.follow("db");
            let filter =
                LocalAddressFilter::new(own, &[server.to_owned()], &[[10, 0, 0, 2].into()], BridgeConfig::default());
            let instances = vec![document::encode(&instances[..]).unwrap().into()];
            let services =
                vec![v1::ServiceChange { name: "db".into(), complete: true, instances, ..Default::default() }];
            Subscription::new(Arc::clone(&catalog), filter)
                .receive(v1::ServiceChanges { services, ..Default::default() });
            assert_eq!(
                catalog.look_up("db").unwrap().iter().map(|instance| instance.id.as_str()).collect::<String>(),
                expected,
                "{server}"
            );
        }
    }
}
