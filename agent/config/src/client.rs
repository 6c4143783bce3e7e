//! Builds the configuration of the client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_client::Config;
use orch_client::config::{
    BridgeConfig, FurtherAddresses, GcConfig, HostVolume, Ipv6Net, MeshConfig, ShutdownDrain, Subnet, TelemetryConfig,
};
use orch_model::node::{DrainDeadline, HostNetwork, NodeReserved, PortRange, PortSet};
use orch_model::{MebiBytes, Mhz};

use crate::addresses::{Addresses, DEFAULT_RPC_PORT, format_host_port, with_port};
use crate::artifacts_and_templates;
use crate::common::CommonSettings;
use crate::host::Host;
use crate::merged::{MergedSettings, Setting};
use crate::server::join_token;
use crate::value::SettingValue;
use crate::{devices, edge};

pub(crate) fn build(merged: &mut MergedSettings, common: &CommonSettings<'_>) -> Config {
    let CommonSettings { name, region, datacenter, data_dir, addresses, host, dev } = common;
    let directory =
        |merged: &MergedSettings, path, name| merged.text(path).map_or_else(|| data_dir.join(name), Into::into);
    let state_dir = directory(merged, "client.state_dir", "client");
    let alloc_dir = directory(merged, "client.alloc_dir", "alloc");
    let mut config = Config::new(state_dir, alloc_dir);
    config.name.clone_from(name);
    config.region.clone_from(region);
    config.join_token = join_token(merged, host, &["ORCH_JOIN_TOKEN", "NOMAD_CLIENT_INTRO_TOKEN"]);
    config.datacenter.clone_from(datacenter);
    config.version.clone_from(&host.version);
    config.http_addr = format_host_port(&addresses.http_advertise);
    config.servers = servers(merged);
    config.dns_addresses.clone_from(&addresses.dns);
    if let Some(class) = merged.text("client.node_class") {
        class.clone_into(&mut config.node_class);
    }
    if let Some(pool) = merged.text("client.node_pool") {
        if pool == "all" {
            merged.reject("client.node_pool", "must not be \"all\", which stands for the nodes of every pool");
        } else {
            pool.clone_into(&mut config.node_pool);
        }
    }
    config.meta = meta(merged);
    config.reserved = reserved(merged);
    config.dynamic_ports = dynamic_ports(merged);
    config.host_networks = host_networks(merged);
    config.host_volumes = host_volumes(merged);
    config.host_volumes_dir = directory(merged, "client.host_volumes_dir", "host_volumes");
    config.host_volume_plugin_dir = directory(merged, "client.host_volume_plugin_dir", "host_volume_plugins");
    config.trash_retention = merged.duration("client.trash_retention").unwrap_or(config.trash_retention);
    network(merged, addresses, host, &mut config);
    config.bridge =
        BridgeConfig { further_addresses: further_addresses(merged, &config.host_networks), ..bridge(merged) };
    config.cni.path = merged.text("client.cni_path").map_or(config.cni.path, Into::into);
    config.cni.config_dir = merged.text("client.cni_config_dir").map_or(config.cni.config_dir, Into::into);
    config.cpu_total_compute = merged.int("client.cpu_total_compute", 0, u32::MAX.into()).filter(|n| *n > 0).map(Mhz);
    config.memory_total = mebibytes(merged, "client.memory_total_mb");
    config.disk_total = mebibytes(merged, "client.disk_total_mb");
    config.disk_free = mebibytes(merged, "client.disk_free_mb");
    config.max_allocs = merged.int("client.node_max_allocs", 0, u32::MAX.into()).unwrap_or(0);
    config.enforce_disk_limit = merged.bool("client.enforce_disk_limit").unwrap_or(false);
    config.disable_remote_exec = merged.bool("client.disable_remote_exec").unwrap_or(false);
    config.default_ineligible = merged.bool("client.default_ineligible").unwrap_or(false);
    if let Some(parent) = merged.text("client.cgroup_parent") {
        parent.trim_matches('/').clone_into(&mut config.cgroup_parent);
    }
    if let Some(timeout) = merged.duration("client.max_kill_timeout") {
        config.max_kill_timeout = timeout;
    }
    if let Some(delay) = merged.duration("client.offline_restart_delay") {
        config.offline_restart_delay = delay;
    }
    config.reservable_cores = cores(merged, "client.reservable_cores");
    config.reserved_cores = cores(merged, "client.reserved.cores").unwrap_or_default();
    config.drain_on_shutdown = drain_on_shutdown(merged);
    config.devices = devices::build(merged);
    config.gc = gc(merged, *dev);
    if let Some(age) = merged.duration("client.log_retention") {
        config.log_retention.max_age = age;
    }
    if let Some(mib) = merged.int::<u64>("client.log_retention_mb", 0, 1 << 20) {
        config.log_retention.max_bytes = mib << 20;
    }
    config.telemetry = telemetry(merged, *dev);
    config.host_env = host.env.clone();
    // With this variable, a task would believe that systemd supervises it.
    config.host_env.remove("NOTIFY_SOCKET");
    options(merged, &mut config);
    artifacts_and_templates::build(merged, &mut config);
    edge::build(merged, &mut config);
    config
}

/// The drain of a client that leaves the cluster, if the block is present.
fn drain_on_shutdown(merged: &mut MergedSettings) -> Option<ShutdownDrain> {
    const BLOCK: &str = "client.drain_on_shutdown";
    const DEADLINE: &str = "client.drain_on_shutdown.deadline";
    if !merged.has_block(BLOCK) {
        return None;
    }
    let deadline = merged.duration(DEADLINE).unwrap_or(Duration::from_secs(3600));
    if deadline.is_zero() {
        merged.reject(DEADLINE, "must be positive: to stop all allocations at once, set `force`");
    }
    let force = merged.bool("client.drain_on_shutdown.force").unwrap_or(false);
    if !["leave_on_interrupt", "leave_on_terminate"].iter().any(|key| merged.bool(key) == Some(true)) {
        merged.warnings.push(format!(
            "`{BLOCK}` has no effect: the node is drained only if the agent leaves the cluster, with `leave_on_interrupt` \
             or `leave_on_terminate`"
        ));
    }
    Some(ShutdownDrain {
        deadline: if force { DrainDeadline::Immediate } else { DrainDeadline::After(deadline.into()) },
        ignore_system_jobs: merged.bool("client.drain_on_shutdown.ignore_system_jobs").unwrap_or(false),
    })
}

/// Garbage collection of allocations. On a development machine, a full disk is usually not caused by the agent.
fn gc(merged: &mut MergedSettings, dev: bool) -> GcConfig {
    let mut gc = GcConfig::default();
    if dev {
        gc.interval = Duration::from_secs(600);
        (gc.disk_usage_threshold, gc.inode_usage_threshold) = (99.0, 99.0);
    }
    if let Some(count) = merged.int("client.gc_max_allocs", 0, i64::MAX) {
        gc.max_allocs = count;
    }
    if let Some(count) = merged.int("client.gc_parallel_destroys", 1, 1024) {
        gc.parallel_destroys = count;
    }
    if let Some(percent) = merged.percent("client.gc_disk_usage_threshold") {
        gc.disk_usage_threshold = percent;
    }
    if let Some(percent) = merged.percent("client.gc_inode_usage_threshold") {
        gc.inode_usage_threshold = percent;
    }
    if let Some(interval) = merged.interval("client.gc_interval") {
        gc.interval = interval;
    }
    gc
}

fn telemetry(merged: &mut MergedSettings, dev: bool) -> TelemetryConfig {
    let defaults = TelemetryConfig::default();
    TelemetryConfig {
        interval: merged.interval("telemetry.collection_interval").unwrap_or(defaults.interval),
        node: merged.bool("telemetry.publish_node_metrics").unwrap_or(dev),
        allocations: merged.bool("telemetry.publish_allocation_metrics").unwrap_or(dev),
    }
}

fn servers(merged: &mut MergedSettings) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for path in ["client.servers", "client.server_join.retry_join", "client.server_join.start_join"] {
        for list in merged.list(path) {
            // The flag -servers takes a comma-separated list.
            for address in list.split(',').map(str::trim).filter(|address| !address.is_empty()) {
                match with_port(address, DEFAULT_RPC_PORT) {
                    Ok(address) if all.contains(&address) => {}
                    Ok(address) => all.push(address),
                    Err(message) => merged.reject(path, message),
                }
            }
        }
    }
    all
}

fn meta(merged: &mut MergedSettings) -> BTreeMap<String, String> {
    let meta = merged.map("client.meta");
    for key in meta.keys() {
        if key.is_empty() || key.contains(['\0', '"', '\'', ' ']) || key.starts_with('.') || key.ends_with('.') {
            merged.reject("client.meta", format_args!("has the invalid key {key:?}: jobs could not refer to it"));
        }
    }
    meta
}

fn reserved(merged: &mut MergedSettings) -> NodeReserved {
    let ports = ports_of(merged.text("client.reserved.reserved_ports")).unwrap_or_else(|message| {
        merged.reject("client.reserved.reserved_ports", message);
        PortSet::default()
    });
    NodeReserved {
        cpu: Mhz(merged.int("client.reserved.cpu", 0, u32::MAX.into()).unwrap_or(0)),
        memory: mebibytes(merged, "client.reserved.memory").unwrap_or_default(),
        disk: mebibytes(merged, "client.reserved.disk").unwrap_or_default(),
        ports,
    }
}

fn ports_of(text: Option<&str>) -> Result<PortSet, String> {
    text.map_or(Ok(PortSet::default()), |text| text.parse().map_err(|error| format!("is not valid: {error}")))
}

/// Parses a set of cores such as `0-3,8`.
fn cores(merged: &mut MergedSettings, path: &str) -> Option<BTreeSet<u16>> {
    let text = merged.text(path)?.to_owned();
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first = first.trim().parse::<u16>().ok()?;
        let last = last.trim().parse::<u16>().ok()?;
        (first <= last).then_some(first..=last)
    };
    let ranges: Option<Vec<_>> = text.split(',').map(range).collect();
    if ranges.is_none() {
        merged.reject(path, format_args!("must be a set of cores such as \"0-3,8\", not {text:?}"));
    }
    ranges.map(|ranges| ranges.into_iter().flatten().collect())
}

fn mebibytes(merged: &mut MergedSettings, path: &str) -> Option<MebiBytes> {
    merged.int(path, 0, i64::MAX).filter(|size| *size > 0).map(MebiBytes)
}

fn dynamic_ports(merged: &mut MergedSettings) -> PortRange {
    let defaults = PortRange::default();
    let first = merged.int("client.min_dynamic_port", 1, 65_535).unwrap_or(defaults.first);
    let last = merged.int("client.max_dynamic_port", 1, 65_535).unwrap_or(defaults.last);
    if first > last {
        merged.problems.push(format!(
            "`client.min_dynamic_port` ({first}) is above `client.max_dynamic_port` ({last}): the range is empty"
        ));
    }
    PortRange { first, last }
}

fn host_networks(merged: &mut MergedSettings) -> BTreeMap<String, HostNetwork> {
    let mut networks = BTreeMap::new();
    for (name, settings) in std::mem::take(&mut merged.host_networks) {
        let text = |key: &str| match settings.get(key) {
            Some(Setting { value: SettingValue::Text(text), .. }) => text.clone(),
            _ => String::new(),
        };
        let reserved_ports = ports_of(Some(&text("reserved_ports"))).unwrap_or_else(|message| {
            let origin = settings.get("reserved_ports").map(|setting| setting.origin.clone()).unwrap_or_default();
            merged.problems.push(format!("{origin}: `reserved_ports` of host_network \"{name}\" {message}"));
            PortSet::default()
        });
        let network =
            HostNetwork { name: name.clone(), cidr: text("cidr"), interface: text("interface"), reserved_ports };
        networks.insert(name, network);
    }
    networks
}

fn host_volumes(merged: &mut MergedSettings) -> BTreeMap<String, HostVolume> {
    let mut volumes = BTreeMap::new();
    for (name, settings) in std::mem::take(&mut merged.host_volumes) {
        let path = match settings.get("path") {
            Some(Setting { value: SettingValue::Text(path), .. }) => PathBuf::from(path),
            _ => PathBuf::new(),
        };
        if !path.is_absolute() {
            let origin = settings.values().next().map(|setting| setting.origin.clone()).unwrap_or_default();
            let message = format!("{origin}: host_volume \"{name}\" needs a `path`, which must be absolute");
            merged.problems.push(message);
        }
        let read_only = matches!(settings.get("read_only"), Some(Setting { value: SettingValue::Bool(true), .. }));
        volumes.insert(name, HostVolume { path, read_only });
    }
    volumes
}

/// Network settings. If the agent itself is bound to a loopback address, its allocations get the same address.
fn network(merged: &mut MergedSettings, addresses: &Addresses, host: &Host, config: &mut Config) {
    config.network_interface = merged.text("client.network_interface").map(str::to_owned);
    if let Some(name) = &config.network_interface
        && !host.interfaces.iter().any(|interface| interface.name == *name)
    {
        let known: Vec<&str> = host.interfaces.iter().map(|interface| interface.name.as_str()).collect();
        let known = known.join(", ");
        merged.reject("client.network_interface", format_args!("is {name:?}, but this machine has only {known}"));
        merged.network_problems += 1;
    }
    match merged.text("client.preferred_address_family") {
        None | Some("ipv4") => {}
        Some("ipv6") => config.prefers_ipv6 = true,
        Some(other) => {
            let warning =
                format!("`client.preferred_address_family` has no effect: {other:?} is neither ipv4 nor ipv6");
            merged.warnings.push(warning);
        }
    }
    config.network_speed_mbits = merged.int("client.network_speed", 0, u32::MAX.into()).filter(|speed| *speed > 0);
    // Without a default route, nothing else tells which interface others use.
    let is_only_known = !addresses.bind.is_unspecified() && host.address.is_none_or(|address| address.is_loopback());
    if config.network_interface.is_none() && (addresses.bind.is_loopback() || is_only_known) {
        config.network_address = Some(addresses.bind);
    }
}

fn bridge(merged: &mut MergedSettings) -> BridgeConfig {
    let is_routed = merged.bool("client.bridge_network_routed").unwrap_or(false);
    let mut bridge = BridgeConfig { is_routed, ..BridgeConfig::default() };
    if let Some(name) = merged.text("client.bridge_network_name").map(str::to_owned) {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if name.is_empty() || name.len() > 15 || !name.chars().all(is_allowed) || name.starts_with('.') {
            merged.reject(
                "client.bridge_network_name",
                "must be the name of an interface: 1 to 15 letters, digits, - or _",
            );
        }
        bridge.name = name;
    }
    match merged.text("client.bridge_network_subnet").map(str::parse::<Subnet>) {
        Some(Ok(subnet)) => bridge.subnet = subnet,
        Some(Err(error)) => merged.reject("client.bridge_network_subnet", error),
        None => {}
    }
    if let Some(text) = merged.text("client.bridge_network_subnet_ipv6").map(str::to_owned) {
        bridge.subnet_ipv6 = text.parse().ok().filter(|subnet: &Ipv6Net| subnet.prefix_len() <= 126);
        if bridge.subnet_ipv6.is_none() {
            let message = format!("must be an IPv6 network such as fd00:a110:c8::/64, not {text:?}");
            merged.reject("client.bridge_network_subnet_ipv6", message);
        }
    }
    bridge
}

pub(crate) fn mesh(merged: &mut MergedSettings) -> MeshConfig {
    const ADVERTISE: &str = "client.mesh.advertise";
    let port = merged.int("ports.mesh", 1, 65_535).unwrap_or(MeshConfig::default().port);
    let text = merged.text(ADVERTISE).map(str::to_owned);
    let parse = |text: &str| text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, port)));
    let advertise =
        text.as_deref().and_then(parse).filter(|address| !address.ip().is_unspecified() && address.port() > 0);
    if let (Some(text), None) = (text, advertise) {
        merged.reject(ADVERTISE, format!("must be an IP address, with or without a port, not {text:?}"));
    }
    MeshConfig { port, advertise, is_hub: merged.bool("client.mesh.hub").unwrap_or(false) }
}

/// Ports of host networks must not be shadowed by a bridge's port with the same number.
fn further_addresses(merged: &mut MergedSettings, host_networks: &BTreeMap<String, HostNetwork>) -> FurtherAddresses {
    const WILDCARD: &str = "client.bind_wildcard_default_host_network";
    if merged.bool(WILDCARD) == Some(true) {
        if host_networks.is_empty() {
            return FurtherAddresses::All;
        }
        merged.warnings.push(format!("`{WILDCARD}` is not used on a client with `host_network` blocks"));
    }
    let is_loopback = |network: &HostNetwork| network.interface == "lo" || network.cidr.starts_with("127.");
    if host_networks.values().any(is_loopback) { FurtherAddresses::None } else { FurtherAddresses::Loopback }
}

fn options(merged: &mut MergedSettings, config: &mut Config) {
    let mut env_allowlist = None;
    let mut env_denylist = None;
    for (key, value) in merged.map("client.options") {
        let values = || value.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned);
        match key.as_str() {
            "env.allowlist" => env_allowlist = Some(values().collect()),
            "env.denylist" | "env.blacklist" => env_denylist = Some(values().collect()),
            // Options of drivers, which `agent` reads.
            "driver.allowlist"
            | "driver.whitelist"
            | "driver.denylist"
            | "driver.blacklist"
            | "driver.raw_exec.enable" => {}
            "user.denylist" | "user.blacklist" => config.user_denylist = values().collect(),
            "user.checked_drivers" => config.user_checked_drivers = values().collect(),
            _ => merged
                .warnings
                .push(format!("`client.options` has {key}, which is not a known option and has no effect")),
        }
    }
    if let Some(denylist) = env_denylist {
        // An operator who lists what tasks must not have permits the rest.
        config.env_allowlist = env_allowlist.unwrap_or_else(|| ["*".to_owned()].into());
        config.env_denylist = denylist;
    } else if let Some(allowlist) = env_allowlist {
        config.env_allowlist = allowlist;
        config.env_denylist.retain(|name| !config.env_allowlist.contains(name));
    }
}

#[cfg(test)]
mod tests {
    use crate::Sources;
    use crate::tests::{SERVER, host};

    fn client_with(lines: &str) -> orch_client::Config {
        let mut host = host();
        host.env.insert("HOME".to_owned(), "/root".to_owned());
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        std::fs::write(&file, format!("{SERVER}client {{\nenabled = true\n{lines}\n}}")).unwrap();
        crate::load(&Sources { files: vec![file.path().into()], ..Sources::default() }, &host).unwrap().client.unwrap()
    }

    #[test]
    fn either_list_of_variables_is_a_permission() {
        for (options, allowed, denies_token) in [
            ("", "", true),
            (r#""env.allowlist" = "A, B_*""#, "A B_*", true),
            (r#""env.allowlist" = "VAULT_TOKEN""#, "VAULT_TOKEN", false),
            (r#""env.denylist" = "VAULT_TOKEN""#, "*", true),
            (r#""env.denylist" = "VAULT_TOKEN", "env.allowlist" = "VAULT_TOKEN""#, "VAULT_TOKEN", true),
        ] {
            let client = client_with(&format!("options = {{ {options} }}"));
            assert_eq!(client.env_denylist.contains("VAULT_TOKEN"), denies_token, "{options}");
            assert_eq!(Vec::from_iter(client.env_allowlist).join(" "), allowed, "{options}");
        }
    }

    #[test]
    fn downloads_use_only_a_file_of_logins_that_is_configured() {
        assert_eq!(client_with("").artifacts.netrc, None);
        assert_eq!(client_with("artifact { netrc = \"/etc/logins\" }").artifacts.netrc, Some("/etc/logins".into()));
    }

    #[test]
    fn tasks_do_not_inherit_the_socket_of_the_service_manager() {
        let mut host = host();
        host.env = ["LANG", "NOTIFY_SOCKET"].map(|name| (name.to_owned(), "x".to_owned())).into();
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        std::fs::write(&file, format!("{SERVER}client {{ enabled = true }}")).unwrap();
        let agent = crate::load(&Sources { files: vec![file.path().into()], ..Sources::default() }, &host).unwrap();
        assert_eq!(agent.client.unwrap().host_env.into_keys().collect::<Vec<_>>(), ["LANG"]);
    }
}
