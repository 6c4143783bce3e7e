//! Templates of go-sockaddr for addresses of the machine, such as `{{ GetPrivateIP }}`.
//!
//! A template is a pipeline: a source of addresses, filters, and a conversion to text. Loops and variables are not
//! supported.

use std::net::IpAddr;

use ipnet::IpNet;
use orch_client::Interface;
use regex::Regex;

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// Settings that may contain templates.
const ADDRESS_SETTINGS: [&str; 13] = [
    "bind_addr",
    "addresses.http",
    "addresses.rpc",
    "advertise.http",
    "advertise.rpc",
    "client.network_interface",
    "client.servers",
    "client.server_join.retry_join",
    "client.server_join.start_join",
    "server.retry_join",
    "server.start_join",
    "server.server_join.retry_join",
    "server.server_join.start_join",
];

/// Why a setting's templates cannot be expanded. The text is the end of a sentence about the setting.
#[derive(Debug, PartialEq, Eq)]
enum TemplateError {
    /// The template is well-formed, and may match once the network is up.
    NoAddress(String),
    Invalid(String),
}

/// An address of an interface.
#[derive(Debug, Clone, Copy)]
struct InterfaceAddress<'i> {
    interface: &'i Interface,
    ip: IpAddr,
    prefix: u8,
}

/// Output of a command, which is the input of the next one.
enum PipelineValue<'i> {
    Addresses(Vec<InterfaceAddress<'i>>),
    Text(String),
}

/// Expands the templates in all settings for addresses.
pub(crate) fn expand_settings(merged: &mut MergedSettings, interfaces: &[Interface]) {
    let mut failures = Vec::new();
    for path in ADDRESS_SETTINGS {
        let Some(mut setting) = merged.take(path) else { continue };
        match expand_value(&mut setting.value, interfaces) {
            Ok(()) => merged.set(path, None, setting),
            Err(error) => failures.push((format!("{}: `{path}`", setting.origin), error)),
        }
    }
    for (name, settings) in &mut merged.host_networks {
        for (key, Setting { value, origin }) in settings {
            if let Err(error) = expand_value(value, interfaces) {
                failures.push((format!("{origin}: `{key}` of host_network \"{name}\""), error));
            }
        }
    }
    for (setting, error) in failures {
        merged.network_problems += usize::from(matches!(error, TemplateError::NoAddress(_)));
        let (TemplateError::NoAddress(message) | TemplateError::Invalid(message)) = error;
        merged.problems.push(format!("{setting} {message}"));
    }
}

fn expand_value(value: &mut SettingValue, interfaces: &[Interface]) -> Result<(), TemplateError> {
    match value {
        SettingValue::Text(text) => *text = expand(text, interfaces)?,
        SettingValue::List(list) => {
            let mut filled = Vec::new();
            for text in &*list {
                // A template may expand to several addresses.
                if text.contains("{{") {
                    filled.extend(expand(text, interfaces)?.split_whitespace().map(str::to_owned));
                } else {
                    filled.push(text.clone());
                }
            }
            *list = filled;
        }
        SettingValue::Bool(_)
        | SettingValue::Int(_)
        | SettingValue::Float(_)
        | SettingValue::Duration(_)
        | SettingValue::Bytes(_)
        | SettingValue::Map(_) => {}
    }
    Ok(())
}

/// Expands the templates in `text` for a machine with these interfaces.
fn expand(text: &str, interfaces: &[Interface]) -> Result<String, TemplateError> {
    let unresolved = |reason: &str| format!("cannot be resolved: {text:?} {reason}");
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let (template, behind) = after
            .split_once("}}")
            .ok_or_else(|| TemplateError::Invalid(format!("has an unterminated template: {text:?}")))?;
        expanded.push_str(before);
        let value = evaluate(template, interfaces).map_err(|reason| TemplateError::Invalid(unresolved(&reason)))?;
        if value.is_empty() {
            return Err(TemplateError::NoAddress(unresolved("matches no address of this machine")));
        }
        expanded.push_str(&value);
        rest = behind;
    }
    expanded.push_str(rest);
    Ok(expanded)
}

fn evaluate(template: &str, interfaces: &[Interface]) -> Result<String, String> {
    let mut value = None;
    for command in commands(template.trim_matches(['-', ' ', '\t', '\n']))? {
        let Some((name, args)) = command.split_first() else { return Err("has an empty command".to_owned()) };
        value = Some(call(name, args, value, interfaces)?);
    }
    match value {
        Some(PipelineValue::Text(text)) => Ok(text),
        Some(PipelineValue::Addresses(_)) => Err("results in a list: add `| attr \"address\"`".to_owned()),
        None => Err("has an empty command".to_owned()),
    }
}

/// Splits a pipeline into commands and their words. Quotes are removed.
fn commands(template: &str) -> Result<Vec<Vec<String>>, String> {
    let mut commands = vec![Vec::new()];
    let mut rest = template.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, behind) = match first {
            '|' => {
                commands.push(Vec::new());
                rest = rest[1..].trim_start();
                continue;
            }
            // No escape sequences: HCL and JSON have already decoded them.
            '"' | '`' => rest[1..].split_once(first).ok_or("has an unterminated string")?,
            _ => rest.split_at(rest.find(|c: char| c.is_whitespace() || c == '|').unwrap_or(rest.len())),
        };
        if let Some(command) = commands.last_mut() {
            command.push(word.to_owned());
        }
        rest = behind.trim_start();
    }
    Ok(commands)
}

fn call<'i>(
    name: &str,
    args: &[String],
    piped: Option<PipelineValue<'i>>,
    interfaces: &'i [Interface],
) -> Result<PipelineValue<'i>, String> {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let found = match (name, args.as_slice(), piped) {
        ("GetAllInterfaces", [], None) => all_addresses(interfaces),
        ("GetDefaultInterfaces", [], None) => {
            all_addresses(interfaces).into_iter().filter(|address| address.interface.default_route).collect()
        }
        ("GetPrivateInterfaces", [], None) => reachable(interfaces, true),
        ("GetPublicInterfaces", [], None) => reachable(interfaces, false),
        ("GetPrivateIP", [], None) => return Ok(first_ip(&reachable(interfaces, true))),
        ("GetPublicIP", [], None) => return Ok(first_ip(&reachable(interfaces, false))),
        ("GetPrivateIPs", [], None) => return join("address", " ", &reachable(interfaces, true)),
        ("GetPublicIPs", [], None) => return join("address", " ", &reachable(interfaces, false)),
        ("GetInterfaceIP", [name], None) => return Ok(first_ip(&interface_addresses(interfaces, name)?)),
        ("GetInterfaceIPs", [name], None) => return join("address", " ", &interface_addresses(interfaces, name)?),
        ("include", [selector, wanted], Some(PipelineValue::Addresses(found))) => {
            filter(found, selector, wanted, true)?
        }
        ("exclude", [selector, unwanted], Some(PipelineValue::Addresses(found))) => {
            filter(found, selector, unwanted, false)?
        }
        ("sort", [fields], Some(PipelineValue::Addresses(found))) => sort(found, fields)?,
        ("limit", [count], Some(PipelineValue::Addresses(found))) => found.into_iter().take(number(count)?).collect(),
        ("offset", [count], Some(PipelineValue::Addresses(found))) => found.into_iter().skip(number(count)?).collect(),
        ("unique", [attribute], Some(PipelineValue::Addresses(found))) => {
            let mut known = std::collections::BTreeSet::new();
            let mut unique = Vec::new();
            for address in found {
                if known.insert(attribute_of(address, attribute)?) {
                    unique.push(address);
                }
            }
            unique
        }
        ("attr", [attribute], Some(PipelineValue::Addresses(found))) => {
            let value = found.first().map(|address| attribute_of(*address, attribute)).transpose()?;
            return Ok(PipelineValue::Text(value.unwrap_or_default()));
        }
        ("join", [attribute, separator], Some(PipelineValue::Addresses(found))) => {
            return join(attribute, separator, &found);
        }
        _ => return Err(format!("has `{name}`, which is unknown or used incorrectly")),
    };
    Ok(PipelineValue::Addresses(found))
}

fn all_addresses(interfaces: &[Interface]) -> Vec<InterfaceAddress<'_>> {
    let mut found = Vec::new();
    for interface in interfaces {
        found.extend(interface.addresses.iter().map(|(ip, prefix)| InterfaceAddress {
            interface,
            ip: *ip,
            prefix: *prefix,
        }));
    }
    found
}

/// Addresses that other machines can reach: first those on the default route, then IPv4 before IPv6, then large
/// networks.
fn reachable(interfaces: &[Interface], private: bool) -> Vec<InterfaceAddress<'_>> {
    let mut found = all_addresses(interfaces);
    found.retain(|address| address.interface.up && is_forwardable(address.ip) && is_private(address.ip) == private);
    found.sort_by_key(|address| (!address.interface.default_route, address.ip.is_ipv6(), address.prefix));
    found
}

/// The addresses of the interface `name`, or else of all interfaces that match it as a regular expression.
fn interface_addresses<'i>(interfaces: &'i [Interface], name: &str) -> Result<Vec<InterfaceAddress<'i>>, String> {
    let pattern = regex(name)?;
    let exact = interfaces.iter().any(|interface| interface.name == name);
    let mut found = all_addresses(interfaces);
    found.retain(|address| {
        let known = &address.interface.name;
        if exact { known == name } else { pattern.is_match(known) }
    });
    found.sort_by_key(|address| (!is_forwardable(address.ip), address.ip.is_ipv6(), address.prefix));
    Ok(found)
}

fn first_ip(found: &[InterfaceAddress<'_>]) -> PipelineValue<'static> {
    PipelineValue::Text(found.first().map(|address| address.ip.to_string()).unwrap_or_default())
}

fn join(attribute: &str, separator: &str, found: &[InterfaceAddress<'_>]) -> Result<PipelineValue<'static>, String> {
    let values = found.iter().map(|address| attribute_of(*address, attribute)).collect::<Result<Vec<_>, _>>()?;
    Ok(PipelineValue::Text(values.join(separator)))
}

fn attribute_of(address: InterfaceAddress<'_>, attribute: &str) -> Result<String, String> {
    match attribute {
        "address" => Ok(address.ip.to_string()),
        "name" => Ok(address.interface.name.clone()),
        "size" | "mask_bits" => Ok(address.prefix.to_string()),
        "network" => {
            let network = IpNet::new(address.ip, address.prefix).map_err(|error| error.to_string())?;
            Ok(network.trunc().to_string())
        }
        "type" => Ok(if address.ip.is_ipv4() { "ipv4" } else { "ipv6" }.to_owned()),
        _ => Err(format!("has the attribute `{attribute}`: use address, name, network, size or type")),
    }
}

fn filter<'i>(
    mut found: Vec<InterfaceAddress<'i>>,
    selector: &str,
    wanted: &str,
    included: bool,
) -> Result<Vec<InterfaceAddress<'i>>, String> {
    let fits: Box<dyn Fn(&InterfaceAddress<'_>) -> bool> = match selector {
        "address" => {
            let pattern = regex(wanted)?;
            Box::new(move |address| pattern.is_match(&address.ip.to_string()))
        }
        "name" => {
            let pattern = regex(wanted)?;
            Box::new(move |address| pattern.is_match(&address.interface.name))
        }
        "network" => {
            let network: IpNet = wanted.parse().map_err(|_| format!("has {wanted:?}, which is not a network"))?;
            Box::new(move |address| network.contains(&address.ip))
        }
        "size" => {
            let size = number(wanted.trim_start_matches('/'))?;
            Box::new(move |address| usize::from(address.prefix) == size)
        }
        "type" => {
            let wanted = wanted.to_ascii_lowercase();
            let is_known = |part: &str| matches!(part, "ip" | "ipv4" | "ipv6" | "unix");
            if !wanted.split('|').all(is_known) {
                return Err(format!("has the type {wanted:?}: use ip, ipv4 or ipv6"));
            }
            Box::new(move |address| {
                wanted.split('|').any(|part| part == "ip" || part == if address.ip.is_ipv4() { "ipv4" } else { "ipv6" })
            })
        }
        "rfc" => match wanted {
            "1918" => Box::new(|address| matches!(address.ip, IpAddr::V4(ip) if ip.is_private())),
            "6890" => Box::new(|address| is_private(address.ip)),
            _ => return Err(format!("has the RFC {wanted:?}: use 1918 or 6890")),
        },
        "flag" | "flags" => {
            let flags = wanted.split('|').map(flag).collect::<Result<Vec<_>, _>>()?;
            Box::new(move |address| flags.iter().all(|flag| flag(address)))
        }
        _ => {
            return Err(format!("filters by `{selector}`: use address, flags, name, network, rfc, size or type"));
        }
    };
    found.retain(|address| fits(address) == included);
    Ok(found)
}

fn flag(name: &str) -> Result<fn(&InterfaceAddress<'_>) -> bool, String> {
    match name {
        "up" => Ok(|address| address.interface.up),
        "loopback" => Ok(|address| address.ip.is_loopback()),
        "forwardable" => Ok(|address| is_forwardable(address.ip)),
        "link-local unicast" => Ok(|address| is_link_local(address.ip)),
        _ => Err(format!("has the flag {name:?}: use up, loopback, forwardable or link-local unicast")),
    }
}

/// Sorts by fields such as `default,-size`. The first field has priority; `-` reverses the order.
fn sort<'i>(mut found: Vec<InterfaceAddress<'i>>, fields: &str) -> Result<Vec<InterfaceAddress<'i>>, String> {
    let fields: Vec<&str> = fields.split(',').map(str::trim).collect();
    for field in fields.into_iter().rev() {
        let name = field.trim_start_matches(['+', '-']);
        match name {
            "address" => found.sort_by_key(|address| address.ip),
            "default" => found.sort_by_key(|address| !address.interface.default_route),
            "name" => found.sort_by(|a, b| a.interface.name.cmp(&b.interface.name)),
            "private" => found.sort_by_key(|address| !is_private(address.ip)),
            "size" => found.sort_by_key(|address| address.prefix),
            "type" => found.sort_by_key(|address| address.ip.is_ipv6()),
            _ => return Err(format!("sorts by `{name}`: use address, default, name, private, size or type")),
        }
        if field.starts_with('-') {
            found.reverse();
        }
    }
    Ok(found)
}

fn number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("has {text:?} where a number is expected"))
}

fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(&orch_go_syntax::regexp::translate(pattern))
        .map_err(|_| format!("has {pattern:?}, which is not a regular expression"))
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Whether routers forward packets to the address.
fn is_forwardable(ip: IpAddr) -> bool {
    !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast() && !is_link_local(ip)
}

/// Whether the address is in a private, link-local or carrier-grade NAT range.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]) || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interfaces() -> Vec<Interface> {
        let interface = |name: &str, default_route, addresses: &[(&str, u8)]| Interface {
            name: name.to_owned(),
            up: true,
            default_route,
            addresses: addresses.iter().map(|(ip, prefix)| (ip.parse().unwrap(), *prefix)).collect(),
        };
        vec![
            interface("lo", false, &[("127.0.0.1", 8), ("::1", 128)]),
            interface("veth0", false, &[("172.17.0.1", 16)]),
            interface("eth0", true, &[("fe80::1", 64), ("fd00::5", 64), ("10.0.0.5", 24)]),
            interface("eth1", false, &[("192.0.2.9", 24), ("10.9.0.5", 16)]),
        ]
    }

    #[test]
    fn templates_expand_as_in_go_sockaddr() {
        for (template, expected) in [
            ("10.1.2.3", "10.1.2.3"),
            ("{{ GetPrivateIP }}", "10.0.0.5"),
            ("{{GetPrivateIP}}:4647", "10.0.0.5:4647"),
            ("{{ GetPublicIP }}", "192.0.2.9"),
            ("{{ GetInterfaceIP \"eth0\" }}", "10.0.0.5"),
            ("{{ GetInterfaceIP `^eth1$` }}", "10.9.0.5"),
            ("{{ GetInterfaceIP \"lo\" }}", "127.0.0.1"),
            ("127.0.0.1 {{ GetPrivateIPs }}", "127.0.0.1 10.0.0.5 fd00::5 172.17.0.1 10.9.0.5"),
            ("{{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}", "10.0.0.5"),
            ("{{ GetPrivateInterfaces | include \"network\" \"10.9.0.0/16\" | attr \"name\" }}", "eth1"),
            (
                "{{ GetAllInterfaces | exclude \"flags\" \"loopback\" | include \"type\" \"ipv4\" | sort \"-address\" | limit 2 | join \"address\" \",\" }}",
                "192.0.2.9,172.17.0.1",
            ),
            ("{{ GetDefaultInterfaces | include \"rfc\" \"1918\" | attr \"network\" }}", "10.0.0.0/24"),
            ("{{ GetAllInterfaces | unique \"name\" | offset 1 | join \"name\" \" \" }}", "veth0 eth0 eth1"),
        ] {
            assert_eq!(expand(template, &interfaces()).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn an_invalid_template_is_rejected_with_a_reason() {
        for (template, reason) in [
            ("{{ GetPrivatIP }}", "`GetPrivatIP`, which is unknown"),
            ("{{ GetPrivateInterfaces }}", "add `| attr \"address\"`"),
            ("{{ GetPrivateIP", "unterminated template"),
            ("{{ GetInterfaceIP \"eth0 }}", "unterminated string"),
            ("{{ }}", "an empty command"),
            ("{{ GetAllInterfaces | include \"colour\" \"red\" }}", "filters by `colour`"),
            ("{{ range GetAllInterfaces }}x{{ end }}", "`range`, which is unknown"),
        ] {
            let error = expand(template, &interfaces()).unwrap_err();
            assert!(matches!(&error, TemplateError::Invalid(text) if text.contains(reason)), "{template}: {error:?}");
        }
    }

    #[test]
    fn a_template_without_a_matching_address_is_not_invalid() {
        let error = expand("{{ GetInterfaceIP `wlan7` }}", &interfaces()).unwrap_err();
        let message = "cannot be resolved: \"{{ GetInterfaceIP `wlan7` }}\" matches no address of this machine";
        assert_eq!(error, TemplateError::NoAddress(message.to_owned()));
    }
}
