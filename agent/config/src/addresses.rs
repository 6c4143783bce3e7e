//! Addresses that the agent listens on and advertises.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::host::Host;
use crate::merged::MergedSettings;

const DEFAULT_HTTP_PORT: u16 = 4646;
/// Consul's DNS port, where its clients expect a server.
const DEFAULT_DNS_PORT: u16 = 8600;
pub(crate) const DEFAULT_RPC_PORT: u16 = 4647;

/// Addresses that the agent listens on, and those that it advertises to others.
pub(crate) struct Addresses {
    /// The value of `bind_addr`.
    pub(crate) bind: IpAddr,
    pub(crate) http: Vec<SocketAddr>,
    pub(crate) rpc: SocketAddr,
    /// Where clients answer DNS questions.
    pub(crate) dns: Vec<SocketAddr>,
    /// Where clients answer the read requests of Consul's API.
    pub(crate) consul: Vec<SocketAddr>,
    pub(crate) http_advertise: (String, u16),
    pub(crate) rpc_advertise: (String, u16),
}

pub(crate) fn addresses(merged: &mut MergedSettings, host: &Host, dev: bool) -> Addresses {
    let default = if dev { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
    let bind = ip_setting(merged, "bind_addr").unwrap_or(default.into());
    let http_port = merged.int("ports.http", 0, 65_535).unwrap_or(DEFAULT_HTTP_PORT);
    let rpc_port = merged.int("ports.rpc", 0, 65_535).unwrap_or(DEFAULT_RPC_PORT);
    let mut http = ip_settings(merged, "addresses.http", http_port);
    if http.is_empty() {
        http.push(SocketAddr::new(bind, http_port));
    }
    // A Consul agent does not start if its port is taken.
    let dns_port = Some(DEFAULT_DNS_PORT).filter(|_| !merged.has_block("consul"));
    let dns = local_service_addresses(merged, ("ports.dns", "addresses.dns"), dns_port, bind);
    let consul = local_service_addresses(merged, ("ports.consul", "addresses.consul"), None, bind);
    let rpc = SocketAddr::new(ip_setting(merged, "addresses.rpc").unwrap_or(bind), rpc_port);
    let http_advertise = advertise(merged, "advertise.http", http[0], host);
    let rpc_advertise = advertise(merged, "advertise.rpc", rpc, host);
    Addresses { bind, http, rpc, dns, consul, http_advertise, rpc_advertise }
}

/// Addresses of a service for programs on this machine: loopback unless others are configured, and none with port -1.
fn local_service_addresses(
    merged: &mut MergedSettings,
    (port, addresses): (&str, &str),
    default: Option<u16>,
    bind: IpAddr,
) -> Vec<SocketAddr> {
    let port = merged.int(port, -1, 65_535).or_else(|| default.map(i64::from));
    let Some(port) = port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0) else { return Vec::new() };
    let mut found = ip_settings(merged, addresses, port);
    if found.is_empty() {
        let ip = if bind.is_loopback() { bind } else { Ipv4Addr::LOCALHOST.into() };
        found.push(SocketAddr::new(ip, port));
    }
    found
}

/// The address to advertise for `bound`: the configured one, or `bound` itself unless that is a wildcard, or the
/// address of the machine.
fn advertise(merged: &mut MergedSettings, path: &str, bound: SocketAddr, host: &Host) -> (String, u16) {
    if let Some(text) = merged.text(path).map(str::to_owned) {
        match with_port(&text, bound.port()) {
            Ok(address) => {
                let (name, port) = address.rsplit_once(':').unwrap_or((&address, ""));
                let name = name.trim_start_matches('[').trim_end_matches(']');
                return (name.to_owned(), port.parse().unwrap_or(bound.port()));
            }
            Err(message) => merged.reject(path, message),
        }
    }
    let ip =
        if bound.ip().is_unspecified() { host.address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)) } else { bound.ip() };
    (ip.to_string(), bound.port())
}

/// The IP addresses in a setting that can have several.
fn ip_settings(merged: &mut MergedSettings, path: &str, port: u16) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for address in merged.text(path).unwrap_or_default().to_owned().split_whitespace() {
        match parse_ip(address) {
            Ok(ip) => found.push(SocketAddr::new(ip, port)),
            Err(message) => merged.reject(path, message),
        }
    }
    found
}

fn ip_setting(merged: &mut MergedSettings, path: &str) -> Option<IpAddr> {
    let text = merged.text(path)?.to_owned();
    parse_ip(&text).map_err(|message| merged.reject(path, message)).ok()
}

fn parse_ip(text: &str) -> Result<IpAddr, String> {
    text.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .map_err(|_| format!("must be an IP address such as 10.0.0.1, not {text:?}"))
}

/// Adds the default port to `host` or `host:port`, if it is missing.
pub(crate) fn with_port(text: &str, port: u16) -> Result<String, String> {
    if text.contains("provider=") {
        return Err(format!("has {text:?}, but cloud auto-join is not supported yet: use host:port"));
    }
    if text.contains("://") || text.contains(['/', ' ']) || text.is_empty() {
        return Err(format!("must be host or host:port, not {text:?}"));
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, port).to_string());
    }
    match text.rsplit_once(':') {
        None => Ok(format!("{text}:{port}")),
        Some((host, "")) => Ok(format!("{host}:{port}")),
        Some((host, given)) if !host.is_empty() && given.parse::<u16>().is_ok() => Ok(text.to_owned()),
        Some(_) if text.ends_with(']') => Ok(format!("{text}:{port}")),
        Some(_) => Err(format!("must be host or host:port, not {text:?}")),
    }
}

/// Formats `host:port`, with brackets around IPv6 addresses.
pub(crate) fn format_host_port((host, port): &(String, u16)) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether `text` is an HTTP URL that can be shown: credentials would be in its user or its query.
pub(crate) fn is_plain_url(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !b"@?#\"<>\\^`{|}".contains(&byte));
    is_plain && orch_http_client::parse_url(text).is_ok()
}
