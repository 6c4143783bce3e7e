//! Loads the complete configuration of an agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use orch_model::driver::{DOCKER, EXEC, MOCK, PODMAN, RAW_EXEC, USUAL_CAPABILITIES};
use orch_tls::RpcFiles;
use serde_json::json;

use crate::addresses::Addresses;
use crate::audit::AuditConfig;
use crate::common::CommonSettings;
use crate::consul::{self, ConsulConfig};
use crate::host::Host;
use crate::http::{self, HttpConfig};
use crate::logging::{self, LoggingConfig};
use crate::merged::MergedSettings;
use crate::source::{self, Sources};
use crate::telemetry::{self, TelemetryConfig};
use crate::vault::VaultConfig;
use crate::{audit, client, https, ingress, server, sockaddr, vault};

/// The configuration of an agent.
#[derive(Debug, Clone)]
pub struct Agent {
    /// Name of the agent.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Whether it is a development agent (`-dev`).
    pub dev: bool,
    /// Temporary data directory of a development agent, to be removed when it stops.
    pub scratch_dir: Option<PathBuf>,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Configuration of the server; `None` if it is disabled.
    pub server: Option<orch_server::Config>,
    /// Configuration of the client; `None` if it is disabled.
    pub client: Option<orch_client::Config>,
    /// Whether a server leaves the cluster when it is stopped by SIGINT. Default false.
    pub leave_on_interrupt: bool,
    /// Whether a server leaves the cluster when it is stopped by SIGTERM. Default false.
    pub leave_on_terminate: bool,
    /// Configuration of the HTTP API.
    pub http: HttpConfig,
    /// The certificate for connections between agents, if the cluster does not issue it.
    pub rpc_files: Option<RpcFiles>,
    /// Configuration of logs.
    pub logging: LoggingConfig,
    /// Where metrics and traces go.
    pub telemetry: TelemetryConfig,
    /// Configuration of the audit log; `None` if it is off.
    pub audit: Option<AuditConfig>,
    /// The proxy for requests from outside; `None` if this node has none.
    pub ingress: Option<orch_ingress::Config>,
    /// Where this node answers the read requests of Consul's API.
    pub consul_addresses: Vec<SocketAddr>,
    /// The Consul agent of this machine; `None` without a `consul` block.
    pub consul: Option<ConsulConfig>,
    /// The Vault clusters that tasks can use.
    pub vault: VaultConfig,
    /// Configuration of drivers, by their name.
    pub plugins: BTreeMap<String, BTreeMap<String, serde_json::Value>>,
    pub plugin_dir: PathBuf,
    /// The programs in `plugin_dir` that a `plugin` block names, by that name.
    pub driver_programs: BTreeMap<String, crate::plugins::DriverProgram>,
    /// Enabled drivers; `None` enables all.
    pub driver_allowlist: Option<BTreeSet<String>>,
    /// Disabled drivers.
    pub driver_denylist: BTreeSet<String>,
    /// Host paths that tasks of the `exec` driver can see, mapped to their paths in the task; empty for the driver's
    /// default.
    pub chroot_env: BTreeMap<String, String>,
    /// Configuration files, in the order they were read.
    pub files: Vec<PathBuf>,
    /// Addresses beyond loopback on which the agent accepts unauthenticated requests if the cluster is open.
    pub open_ports: Vec<String>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// All settings, for `/v1/agent/self`.
    pub shown: serde_json::Value,
}

/// All errors of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// One message per error. For errors in files, it includes position and source line.
    pub problems: Vec<String>,
    /// Whether all of them are an interface or an address that the machine lacks, and may still get.
    pub only_lacks_network: bool,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problems.join("\n\n"))
    }
}

impl std::error::Error for Error {}

/// Reads, merges and checks the configuration.
///
/// # Errors
///
/// All errors that were found, not only the first one.
pub fn load(sources: &Sources, host: &Host) -> Result<Agent, Error> {
    let mut merged = MergedSettings::default();
    let files = source::read(sources, &mut merged);
    let merged = &mut merged;
    sockaddr::expand_settings(merged, &host.interfaces);
    let dev = sources.dev;
    let is_server = merged.bool("server.enabled").unwrap_or(dev);
    let is_client = merged.bool("client.enabled").unwrap_or(dev);
    if !is_server && !is_client && !sources.as_nomad && merged.problems.is_empty() {
        merged.problems.push(
            "the agent is neither server nor client: enable one in a configuration file, or use -server, -client or -dev"
                .to_owned(),
        );
    }
    let keeps_nothing = dev || !is_server && !is_client && sources.as_nomad;
    let scratch_dir = (keeps_nothing && merged.text("data_dir").is_none()).then(|| host.scratch_dir.clone());
    let common = CommonSettings::read(merged, host, dev, scratch_dir.as_deref());
    let plugin_dir = crate::plugins::directory(merged, &common.data_dir);
    let driver_programs = crate::plugins::sort_out(merged, &plugin_dir);
    let logging = logging::build(merged);
    let telemetry = telemetry::build(merged, &common);
    let audit = audit::build(merged, &common.data_dir);
    let http = http::build(merged, &common);
    let rpc_files = https::build_rpc(merged, http.https.as_ref());
    let server = is_server.then(|| server::build(merged, &common));
    let mut client = is_client.then(|| client::build(merged, &common));
    let vault = vault::build(merged);
    let mut ingress = ingress::build(merged);
    if ingress.is_some() && client.is_none() {
        merged.warnings.push("`ingress` has no effect: this agent is no client".to_owned());
        ingress = None;
    }
    if let Some(client) = &mut client {
        client.vaults.clone_from(&vault.clusters);
        client.dev = scratch_dir.is_some();
        client
            .network_address
            .take_if(|address| address.is_loopback() && sources.dev_extras.contains(&crate::DevExtra::Connect));
        client.http_tls = http.https.as_ref().is_some_and(|https| https.is_required);
        client.mesh = crate::client::mesh(merged);
        client.upstream_addresses = orch_proxy::AddressPolicy {
            serves_loopback: ingress::is_on_loopback(client, host),
            denied_ports: http.listen.iter().chain([&common.addresses.rpc]).map(SocketAddr::port).collect(),
        };
        if let Some(ingress) = &mut ingress {
            client.has_ingress = true;
            client.ingress_default_rule.clone_from(&ingress.default_rule);
            client.ingress_attributes = ingress.node_attributes();
            ingress.addresses = client.upstream_addresses.clone();
        }
        let entry_points = ingress.iter().flat_map(|ingress| &ingress.entry_points);
        // No job can have the ports of the proxy and of the agent.
        let own =
            http.listen.iter().chain([&common.addresses.rpc]).chain(&common.addresses.consul).map(SocketAddr::port);
        let taken = entry_points
            .map(|entry_point| entry_point.address.port())
            .chain(own)
            .chain([client.mesh.port])
            .filter(|port| *port > 0);
        let taken = taken.map(|port| port.to_string());
        let taken: Vec<_> = [client.reserved.ports.to_string()].into_iter().chain(taken).collect();
        if let Ok(ports) = taken.join(",").parse() {
            client.reserved.ports = ports;
        }
    }
    if let Some(client) = &client
        && client.servers.is_empty()
        && !is_server
        && !consul::is_on(merged, "client_auto_join")
    {
        merged.warnings.push(
            "this client has no servers to join and waits: set `servers` in the `client` block, or use -servers"
                .to_owned(),
        );
    }
    let open_ports = open_ports(merged, &common.addresses, is_server);
    let plugins = plugins(merged, dev);
    let (driver_allowlist, driver_denylist) = driver_lists(merged);
    if !merged.problems.is_empty() {
        let only_lacks_network = merged.network_problems == merged.problems.len();
        return Err(Error { problems: std::mem::take(&mut merged.problems), only_lacks_network });
    }
    Ok(Agent {
        shown: merged.to_json(),
        name: common.name,
        region: common.region,
        datacenter: common.datacenter,
        dev,
        scratch_dir,
        data_dir: common.data_dir,
        server,
        client,
        leave_on_interrupt: merged.bool("leave_on_interrupt").unwrap_or(false),
        leave_on_terminate: merged.bool("leave_on_terminate").unwrap_or(false),
        http,
        rpc_files,
        logging,
        telemetry,
        audit,
        ingress,
        consul_addresses: common.addresses.consul,
        consul: consul::build(merged, host),
        vault,
        plugins,
        plugin_dir,
        driver_programs,
        driver_allowlist,
        driver_denylist,
        chroot_env: merged.map("client.chroot_env"),
        files,
        open_ports,
        warnings: std::mem::take(&mut merged.warnings),
    })
}

/// Addresses beyond loopback that need no token. Warns if tokens can be read on their way.
fn open_ports(merged: &mut MergedSettings, addresses: &Addresses, is_server: bool) -> Vec<String> {
    let is_https = merged.bool("tls.http").unwrap_or(true);
    // Only clients with a certificate can use the API then.
    let is_verified = merged.bool("tls.verify_https_client").unwrap_or(false);
    let beyond_loopback = |address: &&SocketAddr| !address.ip().is_loopback();
    let http: Vec<_> = addresses.http.iter().filter(beyond_loopback).map(ToString::to_string).collect();
    let is_enabled = merged.bool("acl.enabled");
    if is_enabled != Some(false) && !http.is_empty() && !is_https {
        merged.warnings.push(format!(
            "the agent serves its API on {} without TLS, so tokens can be read on the way: set `http = true` in the `tls` \
             block",
            http.join(" and ")
        ));
    }
    if is_enabled == Some(true) {
        return Vec::new();
    }
    let rpc = [addresses.rpc];
    let rpc = rpc.iter().filter(beyond_loopback).filter(|_| is_server).map(ToString::to_string);
    http.into_iter().filter(|_| !is_verified).chain(rpc).collect()
}

/// Configuration of the drivers. By default, a development agent enables `raw_exec` and the mock driver.
fn plugins(merged: &mut MergedSettings, dev: bool) -> BTreeMap<String, BTreeMap<String, serde_json::Value>> {
    let mut plugins = std::mem::take(&mut merged.plugins);
    let option = merged.map("client.options").get("driver.raw_exec.enable").cloned();
    let option = option.map(|text| matches!(text.as_str(), "1" | "true"));
    for (driver, option) in [(RAW_EXEC.name, option), (MOCK.name, None)] {
        if let Some(enabled) = option.or(dev.then_some(true)) {
            plugins.entry(driver.to_owned()).or_default().entry("enabled".to_owned()).or_insert(enabled.into());
        }
    }
    if dev {
        permit_to_developer(&mut plugins);
    }
    for (key, value) in plugins.get(MOCK.name).into_iter().flatten() {
        if key != "enabled" || !value.is_boolean() {
            merged.problems.push(format!(
                "plugin \"mock_driver\" only has the setting `enabled`, true or false, not `{key} = {value}`"
            ));
        }
    }
    plugins
}

/// Its user can do anything with `raw_exec`, so refusals would protect nobody. A key that is set stays as it is.
fn permit_to_developer(plugins: &mut BTreeMap<String, BTreeMap<String, serde_json::Value>>) {
    let volumes = ("volumes", json!({ "enabled": true }));
    let mut defaults = vec![
        (DOCKER.name, volumes.clone()),
        (DOCKER.name, ("allow_unconfined", json!(true))),
        (EXEC.name, ("allow_caps", json!(USUAL_CAPABILITIES))),
        (EXEC.name, ("allowed_modes", json!({ "pid": ["host"], "ipc": ["host"] }))),
        (EXEC.name, ("denied_host_gids", json!(""))),
    ];
    // A block would switch the driver on.
    if plugins.contains_key(PODMAN.name) {
        defaults.extend([(PODMAN.name, volumes), (PODMAN.name, ("allow_privileged", json!(true)))]);
    }
    for (driver, (key, value)) in defaults {
        plugins.entry(driver.to_owned()).or_default().entry(key.to_owned()).or_insert(value);
    }
}

fn driver_lists(merged: &MergedSettings) -> (Option<BTreeSet<String>>, BTreeSet<String>) {
    let options = merged.map("client.options");
    let list = |names: [&str; 2]| {
        let text = names.iter().find_map(|name| options.get(*name))?;
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
        Some(names.collect::<BTreeSet<_>>())
    };
    let allowed = list(["driver.allowlist", "driver.whitelist"]).filter(|names| !names.is_empty());
    (allowed, list(["driver.denylist", "driver.blacklist"]).unwrap_or_default())
}
