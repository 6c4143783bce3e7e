//! Builds the configuration of the proxy for requests from outside.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use orch_ingress::{CertificateFiles, Config, EntryPoint, MAX_ENTRY_POINTS};
use orch_proxy::transport::Transport;

use crate::host::Host;
use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

const LOOPBACK: &str = "lo";

/// The proxy's configuration; `None` without the block.
pub(crate) fn build(merged: &mut MergedSettings) -> Option<Config> {
    let blocks = std::mem::take(&mut merged.entry_points);
    if !merged.has_block("ingress") && blocks.is_empty() {
        return None;
    }
    let mut entry_points = Vec::new();
    for (name, settings) in blocks {
        let origin = settings.values().next().map(|setting| setting.origin.clone()).unwrap_or_default();
        match entry_point(&name, &settings) {
            Ok(entry_point) => entry_points.push(entry_point),
            Err(problem) => merged.problems.push(format!("{origin}: entrypoint \"{name}\" {problem}")),
        }
    }
    if entry_points.is_empty() {
        let of = |name: &str, port, is_tls| EntryPoint {
            name: name.to_owned(),
            address: (Ipv6Addr::UNSPECIFIED, port).into(),
            is_udp: false,
            is_tls,
            certificate: None,
        };
        entry_points = vec![of("web", 80, false), of("websecure", 443, true)];
    }
    if entry_points.len() > MAX_ENTRY_POINTS {
        merged.problems.push(format!("`ingress` can have {MAX_ENTRY_POINTS} entry points, not {}", entry_points.len()));
    }
    let config = Config {
        entry_points,
        default_rule: merged.text("ingress.default_rule").map(str::to_owned),
        middlewares: middlewares(merged),
        transports: transports(merged),
        trusted_proxies: trusted_proxies(merged),
        access_log: merged.bool("ingress.access_log").unwrap_or(false),
        threads: merged.int("ingress.threads", 1, 1024),
        ..Config::default()
    };
    if let Err(error) = config.check() {
        merged.problems.push(format!("`ingress`: {error}"));
    }
    Some(config)
}

fn middlewares(merged: &mut MergedSettings) -> BTreeMap<String, Vec<String>> {
    let blocks = std::mem::take(&mut merged.middlewares);
    let options = |settings: BTreeMap<String, Setting>| match settings.get("options").map(|setting| &setting.value) {
        Some(SettingValue::List(options)) => options.clone(),
        _ => Vec::new(),
    };
    blocks.into_iter().map(|(name, settings)| (name.to_ascii_lowercase(), options(settings))).collect()
}

fn transports(merged: &mut MergedSettings) -> BTreeMap<String, Transport> {
    let mut transports = BTreeMap::new();
    for (name, settings) in std::mem::take(&mut merged.transports) {
        let origin = settings.values().next().map(|setting| setting.origin.clone()).unwrap_or_default();
        match transport(&settings) {
            Ok(transport) => drop(transports.insert(name.to_ascii_lowercase(), transport)),
            Err(problem) => merged.problems.push(format!("{origin}: servers_transport \"{name}\" {problem}")),
        }
    }
    transports
}

fn transport(settings: &BTreeMap<String, Setting>) -> Result<Transport, String> {
    let skips = matches!(
        settings.get("insecure_skip_verify").map(|attribute| &attribute.value),
        Some(SettingValue::Bool(true))
    );
    let transport = match text(settings, "ca_file") {
        Some(_) if skips => return Err("has a `ca_file`, but `insecure_skip_verify = true`".to_owned()),
        None if skips => Transport::unverified(),
        file => Transport::verified(file.map(Path::new)).map_err(|error| format!("has no usable CA: {error}"))?,
    };
    let Some(name) = text(settings, "server_name") else { return Ok(transport) };
    transport.with_server_name(name).ok_or_else(|| format!("has the `server_name` {name:?}, which is not a host name"))
}

fn text<'a>(settings: &'a BTreeMap<String, Setting>, key: &str) -> Option<&'a str> {
    match settings.get(key).map(|setting| &setting.value) {
        Some(SettingValue::Text(text)) if !text.is_empty() => Some(text),
        _ => None,
    }
}

fn trusted_proxies(merged: &mut MergedSettings) -> Vec<IpNet> {
    let mut networks = Vec::new();
    for text in merged.list("ingress.trusted_proxies") {
        match text.parse().or_else(|_| text.parse().map(|address: IpAddr| address.into())) {
            Ok(network) => networks.push(network),
            Err(_) => merged.reject("ingress.trusted_proxies", format_args!("has {text:?}, which is not a network")),
        }
    }
    networks
}

fn entry_point(name: &str, settings: &BTreeMap<String, Setting>) -> Result<EntryPoint, String> {
    let text = |key: &str| text(settings, key);
    let address = text("address").ok_or("needs an `address` such as \":80\"")?;
    let certificate = match (text("cert_file"), text("key_file")) {
        (Some(certificate), Some(key)) => {
            Some(CertificateFiles { certificate: certificate.into(), key: PathBuf::from(key) })
        }
        (None, None) => None,
        _ => return Err("needs both `cert_file` and `key_file`".to_owned()),
    };
    let is_tls = match settings.get("tls").map(|setting| &setting.value) {
        Some(SettingValue::Bool(false)) if certificate.is_some() => {
            return Err("has a certificate, but `tls = false`".to_owned());
        }
        Some(SettingValue::Bool(is_tls)) => *is_tls,
        _ => certificate.is_some() || ["websecure", "https"].contains(&name),
    };
    let (address, is_udp) = match address.strip_suffix("/udp") {
        Some(address) => (address, true),
        None => (address.strip_suffix("/tcp").unwrap_or(address), false),
    };
    if is_udp && is_tls {
        return Err("is for UDP, where `tls` is not possible".to_owned());
    }
    Ok(EntryPoint { name: name.to_owned(), address: parse_address(address)?, is_udp, is_tls, certificate })
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let invalid =
        || format!("has the address {text:?}, which must be an IP address and port, or a port such as \":80\"");
    match text.strip_prefix(':') {
        Some(port) => Ok(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port.parse().map_err(|_| invalid())?)),
        None => text.parse().map_err(|_| invalid()),
    }
}

/// Whether the ports of this node's own tasks are on loopback, so that instances must be reached there.
///
/// A node that merely lacks a default route does not count: jobs must not reach its loopback ports because of that.
pub(crate) fn is_on_loopback(client: &orch_client::Config, host: &Host) -> bool {
    match (client.network_address, &client.network_interface) {
        (Some(address), _) => address.is_loopback(),
        (None, Some(name)) => name == LOOPBACK,
        (None, None) => matches!(&host.interfaces[..], [only] if only.name == LOOPBACK),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ConfigFiles, host};

    fn load(blocks: &str) -> Result<Config, String> {
        let text = format!("data_dir = \"/d\"\nclient {{ enabled = true }}\ningress {{\n{blocks}\n}}");
        let agent = ConfigFiles::new().with("a.hcl", &text).load().map_err(|error| error.to_string())?;
        Ok(agent.ingress.unwrap())
    }

    #[test]
    fn transports_verify_unless_they_say_otherwise() {
        let blocks = "servers_transport \"Empty\" {}\nservers_transport \"skip\" { insecure_skip_verify = true }";
        let expected = [("empty", Transport::verified(None).unwrap()), ("skip", Transport::unverified())];
        assert_eq!(
            load(blocks).unwrap().transports,
            expected.map(|(name, transport)| (name.to_owned(), transport)).into()
        );
        for (keys, expected) in [
            ("ca_file = \"/no/ca.pem\"", "/no/ca.pem"),
            ("ca_file = \"/no/ca.pem\"\ninsecure_skip_verify = true", "but `insecure_skip_verify = true`"),
            ("server_name = \"a b\"", "is not a host name"),
        ] {
            let error = load(&format!("servers_transport \"a\" {{\n{keys}\n}}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_node_whose_interface_is_lo_serves_instances_on_loopback() {
        let mut agent =
            ConfigFiles::new().with("a.hcl", "data_dir = \"/d\"\nclient { enabled = true }").load().unwrap();
        let client = agent.client.as_mut().unwrap();
        let mut host = host();
        for (interface, expected) in [(Some("lo"), true), (Some("eth0"), false), (None, false)] {
            client.network_interface = interface.map(str::to_owned);
            assert_eq!(is_on_loopback(client, &host), expected, "{interface:?}");
        }
        host.interfaces[0].name = LOOPBACK.to_owned();
        assert!(is_on_loopback(client, &host), "the machine has no other interface");
    }
}
