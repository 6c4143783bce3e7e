//! The network of a service: its names, its ports, and its routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use orch_import::{literal, quoted};
use orch_model::job::{NetworkResource, Port, Service};

use super::container::as_option;
use super::{Draft, Translator};
use crate::item::{Item, Value};

/// The name under which a service is registered. DNS ignores case, and the mesh takes `_` for `-`.
pub(super) fn dns_name(name: &str) -> String {
    name.to_lowercase().replace(['_', '.'], "-")
}

fn is_label(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
}

impl Translator<'_> {
    pub(super) fn network(&mut self, draft: &mut Draft<'_>) {
        let written = draft.keys.take("network_mode").unwrap_or_default();
        let mode = match written.text() {
            _ if draft.is_guest => "",
            "" => "mesh",
            mode @ ("host" | "none" | "bridge") => mode,
            "default" => "bridge",
            _ => {
                self.report.refuse("network_mode", written.place, "orch cannot join this network");
                "bridge"
            }
        };
        let is_in_mesh = mode == "mesh" || draft.group.networks.first().is_some_and(|network| network.mode == "mesh");
        let mut network = NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() };
        if mode == "mesh" {
            draft.group.services = self.names(draft);
            self.own_addresses(draft);
        }
        // Outside the mesh, there are no names to give.
        draft.keys.take("container_name");
        draft.keys.take("links");
        self.routes(draft, mode == "mesh");
        self.resolver(draft, is_in_mesh);

        let [hostname, domain] =
            ["hostname", "domainname"].map(|key| draft.keys.take(key).filter(|name| !name.is_zero()));
        let ports = draft.keys.get("ports").filter(|ports| !ports.is_zero()).map(|ports| ports.place);
        if let Some(place) = ports.filter(|_| !["mesh", "bridge"].contains(&mode)) {
            self.report.warn("ports", place, "it has no effect with this `network_mode`");
            draft.keys.take("ports");
        }
        self.ports(draft, &mut network);
        let hostname_place = hostname.as_ref().map(|name| name.place);
        match (hostname, domain) {
            (Some(name), _) if draft.is_guest => self.report.warn("hostname", name.place, "the service has its host's"),
            (Some(name), Some(domain)) => network.hostname = literal(&format!("{}.{}", name.text(), domain.text())),
            (Some(name), None) => network.hostname = literal(name.text()),
            (None, Some(domain)) => self.report.warn("domainname", domain.place, "it has no effect without `hostname`"),
            (None, None) => {}
        }
        if let Some(place) = hostname_place.filter(|_| mode != "host" && network.hostname.contains('_')) {
            network.hostname = network.hostname.replace('_', "-");
            self.report.warn("hostname", place, "a host name has no `_`: it gets `-` instead");
        }
        if mode == "host" {
            if !network.hostname.is_empty() {
                draft.set("hostname", network.hostname);
            }
        } else if !draft.is_guest {
            draft.group.networks.push(network);
        }
        if draft.group.networks.is_empty() {
            draft.set("network_mode", "host");
        }
    }

    /// A `service` block for each name, with the networks in which it resolves. The service's own name is the first.
    fn names(&mut self, draft: &mut Draft<'_>) -> Vec<Service> {
        let project = self.project;
        let scope = |network: &str| {
            let declared = project.root.get("networks").and_then(|networks| networks.get(network));
            declared.map_or("", |declared| declared.text_at("name"))
        };
        let all: BTreeSet<&str> = draft.keys.entries_at("networks").map(|(network, _)| scope(network)).collect();
        let own = Item::new(draft.name, draft.keys.place);
        let mut written = vec![("services", own, all.clone())];
        for key in ["container_name", "hostname"] {
            let name = draft.keys.get(key).filter(|name| !name.is_zero());
            if let Some(name) = name.filter(|name| key == "hostname" && name.text().contains('.')) {
                self.report.warn(key, name.place, "other services cannot call this name, because it has a dot");
                continue;
            }
            written.extend(name.map(|name| (key, name.clone(), all.clone())));
        }
        for (network, attachment) in draft.keys.entries_mut("networks") {
            for alias in attachment.take("aliases").unwrap_or_default().list() {
                written.push(("networks.aliases", alias.clone(), [scope(network)].into()));
            }
        }
        for link in project.all_services().flat_map(|caller| caller.list_at("links")) {
            if let Some((_, alias)) = link.text().split_once(':').filter(|(callee, _)| *callee == draft.name) {
                written.push(("links", Item::new(alias, link.place), all.clone()));
            }
        }
        if self.options.one_off.is_some() {
            // It must get none of the service's calls.
            written.truncate(1);
            written[0].1.value = format!("{}-run", draft.name).as_str().into();
        }

        let mut scopes: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        let first = dns_name(written[0].1.text());
        for (key, item, networks) in written {
            let name = dns_name(item.text());
            if !is_label(&name) && key == "services" {
                self.report.fail(
                    key,
                    item.place,
                    "DNS needs a name of up to 63 characters that begins and ends with a letter or digit",
                );
            } else if !is_label(&name) {
                self.report.warn(key, item.place, "this name does not resolve, because it is no valid label of DNS");
                continue;
            } else if item.text().contains('.') {
                self.report.warn(
                    key,
                    item.place,
                    format!("names in the mesh have no dots: call it as {}", quoted(&name)),
                );
            }
            scopes.entry(name).or_default().extend(networks);
        }
        let block = |(name, scopes): (String, BTreeSet<&str>)| {
            let meta = [("orch_scope".to_owned(), Vec::from_iter(scopes).join(","))].into();
            Service { name, meta, ..Service::default() }
        };
        scopes.remove_entry(&first).into_iter().chain(scopes).map(block).collect()
    }

    /// Inside, the names of a service are the container's own address, because servers such as Kafka listen at theirs.
    fn own_addresses(&self, draft: &mut Draft<'_>) {
        if self.options.one_off.is_some() {
            return;
        }
        let mut names = vec![draft.name.to_owned(), draft.keys.text_at("container_name").to_owned()];
        names.dedup();
        for name in names.into_iter().filter(|name| is_label(&dns_name(name))) {
            draft.add_block("extra_hosts", format!("{name}:${{NOMAD_ALLOC_IP}}").into());
        }
    }

    /// Labels for Traefik become the tags of the service.
    fn routes(&mut self, draft: &mut Draft<'_>, is_in_mesh: bool) {
        let of_deploy = draft.keys.take("deploy.labels").unwrap_or_default();
        for (name, label) in of_deploy.entries() {
            draft.keys.or_insert("labels", Value::Null).or_insert(name, label.value.clone()).place = label.place;
        }
        // These tell Traefik how to reach the engine's containers.
        let is_of_engine = |name: &str| name.starts_with("traefik.docker.") || name.starts_with("traefik.swarm.");
        let labels =
            draft.keys.entries_at("labels").filter(|(name, _)| name.starts_with("traefik.") && !is_of_engine(name));
        let (ports, mut tags): (Vec<_>, Vec<_>) =
            labels.partition(|(name, _)| name.to_lowercase().ends_with(".server.port"));
        let is_disabled = tags.iter().any(|(name, value)| *name == "traefik.enable" && value.text() == "false");
        let Some((_, first)) = tags.first().filter(|_| !is_disabled && self.options.one_off.is_none()) else { return };
        let place = first.place;
        let Some(service) = draft.group.services.first_mut().filter(|_| is_in_mesh) else {
            return self.report.warn("labels", place, "the ingress has no route to a service with this `network_mode`");
        };
        // Like Traefik, take the lowest port that the container declares.
        let exposed =
            draft.keys.list_at("expose").iter().filter_map(|port| port.text().split('/').next()?.parse().ok());
        let published = draft.keys.list_at("ports").iter().filter_map(|port| port.get("target")?.int());
        let labelled = ports.first().and_then(|(_, port)| port.text().parse().ok());
        let Some(port) = labelled.or_else(|| exposed.chain(published).min()) else {
            let advice = "the ingress needs a port: add the label traefik.http.services.NAME.loadbalancer.server.port";
            return self.report.warn("labels", place, advice);
        };
        service.port_label = port.to_string();
        // Each of these labels also declares a service of Traefik, which routers may name.
        tags.extend(ports);
        service.tags = tags.into_iter().map(|(name, value)| literal(&format!("{name}={}", value.text()))).collect();
    }

    fn resolver(&mut self, draft: &mut Draft<'_>, is_in_mesh: bool) {
        for (key, option) in [("dns", "dns_servers"), ("dns_search", "dns_search_domains"), ("dns_opt", "dns_options")]
        {
            let Some(item) = draft.keys.take(key).filter(|item| !item.is_zero()) else { continue };
            match self.option(option, None) {
                _ if is_in_mesh => {
                    self.report.warn(key, item.place, "it has no effect: the mesh asks the node's name servers")
                }
                Some(option) => draft.set(option, as_option(&item)),
                None => self.report.refuse(key, item.place, "the driver podman has no such option"),
            }
        }
        for host in draft.keys.take("extra_hosts").unwrap_or_default().list() {
            draft.add_block("extra_hosts", literal(&host.text().replacen('=', ":", 1)).into());
        }
    }

    fn ports(&mut self, draft: &mut Draft<'_>, network: &mut NetworkResource) {
        let Some(written) = draft.keys.take("ports").filter(|_| self.options.one_off.is_none()) else { return };
        let mut ports: Vec<Port> = Vec::new();
        for item in written.list() {
            let Some(mut port) = self.port(item) else { continue };
            // One port serves TCP and UDP.
            let is_twin = |other: &&Port| other.value == port.value && (port.value > 0 || other.to == port.to);
            match ports.iter().find(is_twin) {
                Some(twin) if (twin.to, &twin.host_network) == (port.to, &port.host_network) => continue,
                Some(_) if port.value > 0 => {
                    self.report.refuse(
                        "ports",
                        item.place,
                        "a port of the node can have only one address and one target",
                    );
                    continue;
                }
                Some(_) | None => {}
            }
            if port.value == 53 && port.host_network == "0.0.0.0" {
                let reason = "port 53 opens only at the node's own address, because the agent answers at others";
                self.report.warn("ports", item.place, reason);
            }
            let is_tcp_twin = |other: &Item| {
                other.text_at("protocol") == "tcp" && other.text_at("published") == item.text_at("published")
            };
            if !written.list().iter().any(is_tcp_twin) {
                self.report.warn("ports", item.place, "the port is open for TCP too");
            }
            if port.value > 0 && draft.group.count > 1 {
                self.report.warn("ports", item.place, "with this port, a node can run only one replica");
            }
            if ports.iter().any(|other| other.label == port.label) {
                port.label = format!("{}_{}", port.label, ports.len());
            }
            ports.push(port);
        }
        (network.reserved_ports, network.dynamic_ports) = ports.into_iter().partition(|port| port.value > 0);
    }

    fn port(&mut self, item: &Item) -> Option<Port> {
        let address = match item.text_at("host_ip").parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) {
            IpAddr::V6(address) if address.is_unspecified() || address.is_loopback() => {
                self.report.warn("ports", item.place, "the port is open for IPv4 only");
                IpAddr::V4(if address.is_loopback() { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED })
            }
            address => address,
        };
        if item.text_at("protocol") == "sctp" || address.is_loopback() && address != Ipv4Addr::LOCALHOST {
            self.report.refuse("ports", item.place, "orch forwards TCP and UDP, and on loopback only at 127.0.0.1");
            return None;
        }
        let published = item.text_at("published");
        let value = published.parse().unwrap_or_else(|_| {
            if !published.is_empty() {
                self.report.warn("ports", item.place, "the port comes from the node's dynamic range instead");
            }
            0
        });
        let to = item.get("target")?.int()?;
        let is_word =
            |name: &&str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let label = Some(item.text_at("name")).filter(is_word).map_or_else(|| format!("p{to}"), str::to_owned);
        Some(Port { label, value, to, host_network: address.to_string(), ..Port::default() })
    }
}
