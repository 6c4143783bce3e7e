//! Assigns ports to an allocation on a node.

use std::net::IpAddr;

use orch_model::allocation::AllocPort;
use orch_model::job::PortAsk;
use orch_model::plan::Misfit;
use orch_model::seed::Seed;
use orch_state::NodeRow;
use orch_state::fits::is_reserved;
use smallvec::SmallVec;

use crate::obstacle::Obstacle;

/// Number of random attempts to find a free port before the whole range is searched.
const RANDOM_ATTEMPTS: u32 = 20;

/// Ports in use on a node, and those that predecessors hand over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PortUsage<'a> {
    /// The node, with the ports of its allocations.
    pub(crate) row: &'a NodeRow,
    /// Ports of placements that are not committed yet.
    pub(crate) planned: &'a [(IpAddr, u16)],
    /// Ports that predecessors hand over to those placements.
    pub(crate) released: &'a [(IpAddr, u16)],
    /// Ports that the predecessor of the new allocation hands over.
    pub(crate) handed_over: &'a [AllocPort],
}

impl PortUsage<'_> {
    /// Stricter than `fits`, whose verdict on the plans of released versions must not change.
    fn collides(&self, one: (IpAddr, u16), other: (IpAddr, u16)) -> bool {
        one.1 == other.1 && self.row.node.as_ref().is_some_and(|node| node.described.ports_collide(one.0, other.0))
    }

    fn is_free(&self, address: IpAddr, value: u16) -> bool {
        let collides = |other: (IpAddr, u16)| self.collides(other, (address, value));
        if self.planned.iter().copied().any(collides) {
            return false;
        }
        // With `ignore_collision`, several allocations may hold a port: it is free once all of them hand it over.
        let handed_over = self.handed_over.iter().map(|port| (port.address, port.value));
        let leaving = handed_over.chain(self.released.iter().copied()).filter(|port| collides(*port)).count();
        let holders = self.row.ports.count_where(value, |other| collides((other, value)));
        let port = AllocPort { ask: 0, value, address, ignore_collision: false };
        holders <= leaving && (leaving > 0 || !is_reserved(self.row, &port))
    }
}

/// Checks that the static ports are free.
pub(crate) fn static_ports_fit(asks: &[PortAsk], usage: &PortUsage<'_>) -> Result<(), Obstacle> {
    let Some(node) = &usage.row.node else { return Err(Obstacle::Exhausted(Misfit::NodeGone)) };
    for ask in asks.iter().filter(|ask| !ask.ignore_collision) {
        if let Some(value) = ask.value
            && !node.described.port_addresses(&ask.host_network).any(|address| usage.is_free(address, value))
        {
            return Err(Obstacle::Exhausted(Misfit::Port(value)));
        }
    }
    Ok(())
}

/// Assigns an address and a number to each port. Ports without a static number get a random free one from the node's
/// dynamic range.
pub(crate) fn assign_ports(
    asks: &[PortAsk],
    usage: &PortUsage<'_>,
    seed: &mut Seed,
) -> Result<SmallVec<[AllocPort; 1]>, Obstacle> {
    let Some(node) = &usage.row.node else { return Err(Obstacle::Exhausted(Misfit::NodeGone)) };
    let mut ports: SmallVec<[AllocPort; 1]> = SmallVec::new();
    for (ask, number) in asks.iter().zip(0_u16..) {
        let free = |address: IpAddr, value: u16, ports: &[AllocPort]| {
            let is_own = |port: &AllocPort| usage.collides((port.address, port.value), (address, value));
            !ports.iter().any(is_own) && usage.is_free(address, value)
        };
        let (address, value) = match ask.value {
            Some(value) => {
                let found = node
                    .described
                    .port_addresses(&ask.host_network)
                    .find(|address| ask.ignore_collision || free(*address, value, &ports));
                (found.ok_or(Obstacle::Exhausted(Misfit::Port(value)))?, value)
            }
            None => {
                let address = node.described.port_addresses(&ask.host_network).next().ok_or(Obstacle::NoAddress)?;
                let range = node.described.resources.dynamic_ports;
                let value = pick_dynamic(range.first, range.len(), seed, |value| free(address, value, &ports))?;
                (address, value)
            }
        };
        ports.push(AllocPort { ask: number, value, address, ignore_collision: ask.ignore_collision });
    }
    Ok(ports)
}

/// A random free port among the `len` ports that begin at `first`.
fn pick_dynamic(first: u16, len: u32, seed: &mut Seed, is_free: impl Fn(u16) -> bool) -> Result<u16, Obstacle> {
    let nth = |offset: u64| u16::try_from(u64::from(first) + offset).ok();
    for _ in 0..RANDOM_ATTEMPTS {
        if let Some(value) = nth(seed.below(u64::from(len))).filter(|value| len > 0 && is_free(*value)) {
            return Ok(value);
        }
    }
    let free: Vec<u16> = (0..u64::from(len)).filter_map(nth).filter(|value| is_free(*value)).collect();
    let chosen = seed.below(u64::try_from(free.len()).unwrap_or(0));
    usize::try_from(chosen).ok().and_then(|at| free.get(at).copied()).ok_or(Obstacle::NoDynamicPort)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::node::{NodeAddress, PortRange};
    use orch_model::testing::node;
    use orch_state::UsageView;
    use std::sync::Arc;

    fn ask(value: Option<u16>, ignore_collision: bool) -> PortAsk {
        PortAsk {
            label: "http".into(),
            value,
            to: orch_model::job::PortTo::Unset,
            host_network: "default".into(),
            ignore_collision,
            protocol: Default::default(),
        }
    }

    fn row() -> NodeRow {
        let mut described = node(1).description();
        described.resources.dynamic_ports = PortRange { first: 20_000, last: 20_003 };
        described.reserved.ports = "22,20001".parse().unwrap();
        let node = Arc::new(node(1).described(described).build());
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [].into_iter());
        view.row(&node.id).cloned().unwrap()
    }

    #[test]
    fn a_port_gets_the_address_of_its_host_network_and_none_of_its_reserved_ports() {
        let mut described = node(1).description();
        described.resources.networks[0].addresses.push(NodeAddress {
            alias: "public".into(),
            address: "192.0.2.1".into(),
            reserved_ports: "53".parse().unwrap(),
            ipv6: false,
        });
        let node = Arc::new(node(1).described(described).build());
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [].into_iter());
        let usage = PortUsage { row: view.row(&node.id).unwrap(), planned: &[], released: &[], handed_over: &[] };
        for (network, port, expected) in
            [("default", 53, Some("10.0.0.1")), ("public", 80, Some("192.0.2.1")), ("public", 53, None)]
        {
            let asks = [PortAsk { host_network: network.into(), ..ask(Some(port), false) }];
            let ports = assign_ports(&asks, &usage, &mut Seed::new(1)).ok();
            assert_eq!(ports.map(|ports| ports[0].address.to_string()).as_deref(), expected, "{network} {port}");
        }
    }

    /// The address that a static port gets on `row`.
    fn address_on(row: &NodeRow, host_network: &str, port: u16) -> Option<String> {
        let usage = PortUsage { row, planned: &[], released: &[], handed_over: &[] };
        let asks = [PortAsk { host_network: host_network.into(), ..ask(Some(port), false) }];
        Some(assign_ports(&asks, &usage, &mut Seed::new(1)).ok()?[0].address.to_string())
    }

    #[test]
    fn a_port_at_a_chosen_address_collides_with_those_that_are_open_there() {
        let mut row = row();
        Arc::make_mut(&mut row.ports).insert("10.0.0.1".parse().unwrap(), 80);
        Arc::make_mut(&mut row.ports).insert("127.0.0.1".parse().unwrap(), 5432);
        for (network, address) in [("0.0.0.0", "10.0.0.1"), ("10.0.0.1", "10.0.0.1"), ("127.0.0.1", "127.0.0.1")] {
            assert_eq!(address_on(&row, network, 81).as_deref(), Some(address));
            for taken in [22, 80, 5432] {
                assert_eq!(address_on(&row, network, taken), None, "{network} {taken}");
            }
        }
        assert_eq!(address_on(&row, "10.0.0.2", 81), None);
    }

    #[test]
    fn a_further_address_of_the_machine_has_ports_of_its_own_but_none_that_may_be_open_everywhere() {
        let mut described = node(1).description();
        described.attributes.insert(orch_model::job::FURTHER_ADDRESSES_ATTRIBUTE.into(), "192.0.2.1,192.0.2.2".into());
        let node = Arc::new(node(1).described(described).build());
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [].into_iter());
        let mut row = view.row(&node.id).cloned().unwrap();
        Arc::make_mut(&mut row.ports).insert("10.0.0.1".parse().unwrap(), 80);
        Arc::make_mut(&mut row.ports).insert("192.0.2.2".parse().unwrap(), 81);
        assert_eq!([80, 81].map(|port| address_on(&row, "192.0.2.1", port)), [None, Some("192.0.2.1".into())]);
        assert_eq!(address_on(&row, "0.0.0.0", 81), None);
    }

    #[test]
    fn no_address_leads_into_a_named_host_network() {
        let mut described = node(1).description();
        for (alias, address) in [("public", "192.0.2.1"), ("private", "127.0.0.1")] {
            let named = NodeAddress { alias: alias.into(), address: address.into(), ..NodeAddress::default() };
            described.resources.networks[0].addresses.push(named);
        }
        let node = Arc::new(node(1).described(described).build());
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [].into_iter());
        let mut row = view.row(&node.id).cloned().unwrap();
        assert_eq!(["192.0.2.1", "127.0.0.1"].map(|address| address_on(&row, address, 80)), [None, None]);
        Arc::make_mut(&mut row.ports).insert("10.0.0.1".parse().unwrap(), 80);
        assert_eq!(address_on(&row, "private", 80).as_deref(), Some("127.0.0.1"));
    }

    #[test]
    fn dynamic_ports_avoid_used_reserved_and_planned_ones() {
        let mut row = row();
        let address: IpAddr = "10.0.0.1".parse().unwrap();
        Arc::make_mut(&mut row.ports).insert(address, 20_000);
        let planned = [(address, 20_002)];
        let usage = PortUsage { row: &row, planned: &planned, released: &[], handed_over: &[] };
        for seed in 0..50 {
            let ports = assign_ports(&[ask(None, false)], &usage, &mut Seed::new(seed)).unwrap();
            assert_eq!((ports[0].value, ports[0].address), (20_003, address));
        }
        let two = [ask(None, false), ask(None, false)];
        assert_eq!(assign_ports(&two, &usage, &mut Seed::new(1)), Err(Obstacle::NoDynamicPort));
    }

    #[test]
    fn a_used_static_port_is_refused_unless_collisions_are_ignored_or_it_is_handed_over() {
        let mut row = row();
        let address: IpAddr = "10.0.0.1".parse().unwrap();
        Arc::make_mut(&mut row.ports).insert(address, 80);
        let usage = PortUsage { row: &row, planned: &[], released: &[], handed_over: &[] };
        let taken = Err(Obstacle::Exhausted(Misfit::Port(80)));
        assert_eq!(static_ports_fit(&[ask(Some(80), false)], &usage), taken);
        assert_eq!(static_ports_fit(&[ask(Some(22), false)], &usage), Err(Obstacle::Exhausted(Misfit::Port(22))));
        assert_eq!(static_ports_fit(&[ask(Some(80), true)], &usage), Ok(()));
        assert_eq!(static_ports_fit(&[ask(Some(81), false)], &usage), Ok(()));
        let old = [AllocPort { ask: 0, value: 80, address, ignore_collision: false }];
        assert_eq!(static_ports_fit(&[ask(Some(80), false)], &PortUsage { handed_over: &old, ..usage }), Ok(()));
    }
}
