//! Builds the configuration of the server.

use std::time::Duration;

use base64::Engine as _;
use orch_model::ids::Secret;
use orch_model::mesh::Ipv4Net;
use orch_model::operator::{Preemption, SchedulerConfig};
use orch_server::Config;
use orch_server::config::{
    AutopilotConfig, DetectionConfig, GcConfig, MeshConfig, RaftOptions, ReplicationConfig, RpcLimits,
};
use orch_tls::{InvalidJoinToken, JoinToken};

use crate::acme;
use crate::addresses::{DEFAULT_RPC_PORT, format_host_port, with_port};
use crate::common::CommonSettings;
use crate::host::Host;
use crate::keyring;
use crate::merged::MergedSettings;

/// Lower limit for `heartbeat_grace`. With less, normal delays would mark nodes as down.
const MIN_HEARTBEAT_GRACE: Duration = Duration::from_secs(1);

pub(crate) fn build(merged: &mut MergedSettings, common: &CommonSettings<'_>) -> Config {
    let CommonSettings { name, region, datacenter, data_dir, addresses, host, dev } = common;
    let expect = bootstrap_expect(merged, *dev);
    let retry_join = retry_join(merged);
    let is_alone = retry_join.is_empty() && !crate::consul::is_on(merged, "server_auto_join");
    if expect > 1 && is_alone {
        merged.warnings.push(format!(
            "this server expects a cluster of {expect} servers but has no addresses of the others: it waits until they name \
             it in `retry_join`"
        ));
    }
    if expect == 0 && is_alone {
        merged.warnings.push(
            "neither `bootstrap_expect` nor `retry_join` is set: this server can only rejoin the cluster in its data directory"
                .to_owned(),
        );
    }
    if expect > 1 && expect.is_multiple_of(2) {
        merged
            .warnings
            .push(format!("{expect} servers tolerate no more failures than {}: use an odd number", expect - 1));
    }
    let mut raft = RaftOptions::default();
    if let Some(multiplier) = merged.int("server.raft_multiplier", 1, 10) {
        raft.multiplier = multiplier;
    }
    if let Some(threshold) = merged.int("server.raft_snapshot_threshold", 16, i64::MAX) {
        raft.snapshot_threshold = threshold;
    }
    let own_dir = merged.text("server.data_dir").map_or_else(|| data_dir.join("server"), Into::into);
    Config {
        name: name.clone(),
        region: region.clone(),
        datacenter: datacenter.clone(),
        version: host.version.clone(),
        data_dir: own_dir,
        rpc_bind: addresses.rpc,
        rpc_advertise: format_host_port(&addresses.rpc_advertise),
        http_advertise: format_host_port(&addresses.http_advertise),
        bootstrap_expect: expect,
        retry_join,
        retry_interval: merged
            .duration("server.server_join.retry_interval")
            .or_else(|| merged.duration("server.retry_interval"))
            // Without a pause, a server that waits for others would occupy a core.
            .filter(|pause| !pause.is_zero())
            .unwrap_or(Duration::from_secs(1)),
        secret: secret(merged),
        join_token: join_token(merged, host, &["ORCH_JOIN_TOKEN"]),
        operator_certificate: None,
        api_certificate: None,
        raft,
        num_schedulers: merged.int("server.num_schedulers", 0, 1024).filter(|n| *n > 0).unwrap_or(host.cores.max(1)),
        gc: gc(merged),
        detection: detection(merged),
        rpc_limits: rpc_limits(merged),
        access: crate::http::access_mode(merged),
        owner_token_file: data_dir.join("owner-token"),
        requires_introduction: requires_introduction(merged),
        mesh: mesh(merged),
        autopilot: autopilot(merged),
        keyring: keyring::build(merged, host),
        acme: acme::build(merged),
        ingress_pools: merged.list("server.ingress_pools"),
        backup: crate::backup::build(merged, host),
        autoscaler: crate::autoscaler::build(merged),
        gitops: gitops(merged),
        replication: replication(merged, region),
        initial_scheduler: initial_scheduler(merged),
    }
}

/// The agent fills in the other fields.
fn gitops(merged: &mut MergedSettings) -> orch_server::config::GitOpsConfig {
    const URLS: &str = "server.gitops_urls";
    let allowed_urls = merged.list(URLS);
    for problem in allowed_urls.iter().filter_map(|url| orch_model::gitops::RepositoryUrl::parse(url).err()) {
        merged.reject(URLS, problem);
    }
    orch_server::config::GitOpsConfig { allowed_urls, proxy: git_proxy(merged), ..Default::default() }
}

fn git_proxy(merged: &mut MergedSettings) -> Option<orch_server::config::GitProxy> {
    const PROXY: &str = "server.gitops_proxy";
    const EXCEPTIONS: &str = "server.gitops_no_proxy";
    let exceptions = merged.list(EXCEPTIONS);
    let Some(url) = merged.text(PROXY).map(str::to_owned) else {
        if !exceptions.is_empty() {
            merged.reject(EXCEPTIONS, "it needs gitops_proxy");
        }
        return None;
    };
    if !url.starts_with("http://") || url.contains(char::is_whitespace) {
        merged.reject(PROXY, "it must be a URL such as http://proxy.example.com:3128");
    }
    Some(orch_server::config::GitProxy { url, exceptions })
}

fn mesh(merged: &mut MergedSettings) -> MeshConfig {
    const RANGE: &str = "server.mesh_cidr";
    let text = merged.text(RANGE).map(str::to_owned);
    let is_usable = |range: &Ipv4Net| {
        let [first, ..] = range.addr().octets();
        (8..=24).contains(&range.prefix_len())
            && first > 0
            && !range.addr().is_loopback()
            && !range.addr().is_multicast()
    };
    let range = text.as_ref().and_then(|text| text.parse().ok()).filter(is_usable).map(|range| range.trunc());
    if let (Some(text), None) = (text, range) {
        merged.reject(RANGE, format!("must be an IPv4 network from /8 to /24, such as 10.112.0.0/12, not {text:?}"));
    }
    MeshConfig { range, opens_sidecar_ports: merged.bool("server.open_sidecar_ports"), node_ports: node_ports(merged) }
}

fn node_ports(merged: &mut MergedSettings) -> Option<orch_model::node::PortRange> {
    const KEY: &str = "server.node_ports";
    let text = merged.text(KEY)?.to_owned();
    if let [range] = text.parse::<orch_model::node::PortSet>().unwrap_or_default().ranges() {
        return Some(*range);
    }
    merged.reject(KEY, format!("must be one range of ports, such as \"30000-32767\", not {text:?}"));
    None
}

fn initial_scheduler(merged: &mut MergedSettings) -> Option<SchedulerConfig> {
    const BLOCK: &str = "server.default_scheduler_config";
    const ALGORITHM: &str = "server.default_scheduler_config.scheduler_algorithm";
    let algorithm = merged.text(ALGORITHM).filter(|text| !text.is_empty()).map(str::parse).transpose();
    let algorithm = algorithm.unwrap_or_else(|_| {
        // Earlier releases ignored the block.
        merged.warnings.push(format!("`{ALGORITHM}` has no effect: it must be binpack or spread"));
        None
    });
    let is_on = |key: &str| merged.bool(&format!("{BLOCK}.{key}"));
    let preempts = |kind: &str| is_on(&format!("preemption_config.{kind}_scheduler_enabled"));
    let config = SchedulerConfig {
        algorithm: algorithm.unwrap_or_default(),
        memory_oversubscription: is_on("memory_oversubscription_enabled").unwrap_or(false),
        reject_job_registration: is_on("reject_job_registration").unwrap_or(false),
        pause_eval_broker: is_on("pause_eval_broker").unwrap_or(false),
        preemption: Preemption {
            system: preempts("system").unwrap_or(true),
            sysbatch: preempts("sysbatch").unwrap_or(false),
            batch: preempts("batch").unwrap_or(false),
            service: preempts("service").unwrap_or(false),
        },
        ..SchedulerConfig::default()
    };
    (config != SchedulerConfig::default()).then_some(config)
}

fn replication(merged: &mut MergedSettings, own_region: &str) -> Option<ReplicationConfig> {
    let region = merged
        .text("server.authoritative_region")
        .filter(|region| !region.is_empty() && *region != own_region)?
        .to_owned();
    let Some(token) = merged.text("acl.replication_token").filter(|token| !token.is_empty()) else {
        merged.warnings.push(format!("nothing is replicated from region {region:?} without `acl.replication_token`"));
        return None;
    };
    Some(ReplicationConfig { region, token: Secret::new(token.to_owned()) })
}

/// The secret in `server.encrypt`, which has the form of a gossip key in Nomad.
fn secret(merged: &mut MergedSettings) -> Option<Secret<Vec<u8>>> {
    let text = merged.text("server.encrypt").filter(|text| !text.is_empty())?.to_owned();
    match base64::engine::general_purpose::STANDARD.decode(text.trim()) {
        Ok(secret) if [16, 24, 32].contains(&secret.len()) => Some(Secret::new(secret)),
        Ok(_) | Err(_) => {
            merged.reject(
                "server.encrypt",
                "must be 16, 24 or 32 random bytes in base64: `openssl rand -base64 32` makes them",
            );
            None
        }
    }
}

/// Whether new clients need a join token even while the API needs no token.
fn requires_introduction(merged: &mut MergedSettings) -> bool {
    match merged.text("server.client_introduction.enforcement") {
        Some("strict") => {
            if merged.bool("tls.rpc") == Some(true) {
                merged.warnings.push(
                    "`server.client_introduction.enforcement` has no effect on clients with a certificate of \
                     `tls.ca_file`: with `tls.rpc`, that certificate admits a client without a token"
                        .to_owned(),
                );
            }
            true
        }
        None | Some("none" | "warn") => false,
        Some(_) => {
            merged.reject("server.client_introduction.enforcement", "must be none, warn or strict");
            false
        }
    }
}

/// The token with which the agent joins a cluster.
pub(crate) fn join_token(merged: &mut MergedSettings, host: &Host, variables: &[&str]) -> Option<JoinToken> {
    let configured = merged.text("join_token").map(str::to_owned);
    let from_env = || variables.iter().find_map(|name| host.env.get(*name).filter(|text| !text.is_empty()).cloned());
    let text = configured.filter(|text| !text.is_empty()).or_else(from_env)?;
    text.parse().inspect_err(|error: &InvalidJoinToken| merged.reject("join_token", error)).ok()
}

fn autopilot(merged: &mut MergedSettings) -> AutopilotConfig {
    let defaults = AutopilotConfig::default();
    AutopilotConfig {
        cleanup_dead_servers: merged.bool("autopilot.cleanup_dead_servers").unwrap_or(defaults.cleanup_dead_servers),
        min_quorum: merged.int("autopilot.min_quorum", 0, 99).unwrap_or(defaults.min_quorum),
        max_trailing_logs: merged.int("autopilot.max_trailing_logs", 0, i64::MAX).unwrap_or(defaults.max_trailing_logs),
    }
}

fn detection(merged: &mut MergedSettings) -> DetectionConfig {
    let defaults = DetectionConfig::default();
    let silence = merged.duration("server.heartbeat_grace").unwrap_or(defaults.silence);
    if silence < MIN_HEARTBEAT_GRACE {
        merged.reject(
            "server.heartbeat_grace",
            "must be at least 1s: otherwise normal network delays would mark nodes as down",
        );
    }
    let force_detach = merged.duration("server.csi_force_detach_after").unwrap_or(defaults.force_detach);
    DetectionConfig { silence, restart: defaults.restart.max(silence), force_detach, ..defaults }
}

fn rpc_limits(merged: &mut MergedSettings) -> RpcLimits {
    let defaults = RpcLimits::default();
    let given = merged.int("limits.rpc_max_conns_per_client", 0, i64::MAX);
    RpcLimits {
        conns_per_client: given.unwrap_or(defaults.conns_per_client),
        for_loopback: given.is_some(),
        handshake_timeout: merged.duration("limits.rpc_handshake_timeout").unwrap_or(defaults.handshake_timeout),
    }
}

fn bootstrap_expect(merged: &mut MergedSettings, dev: bool) -> u32 {
    let given = merged.int("server.bootstrap_expect", 0, 99);
    if let (true, Some(expect)) = (dev, given)
        && expect != 1
    {
        merged.reject("server.bootstrap_expect", format_args!("must be 1 with -dev, not {expect}"));
    }
    given.unwrap_or(u32::from(dev))
}

fn retry_join(merged: &mut MergedSettings) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for path in
        ["server.server_join.retry_join", "server.server_join.start_join", "server.retry_join", "server.start_join"]
    {
        for address in merged.list(path).into_iter().filter(|address| !address.is_empty()) {
            match with_port(&address, DEFAULT_RPC_PORT) {
                Ok(address) if all.contains(&address) => {}
                Ok(address) => all.push(address),
                Err(message) => merged.reject(path, message),
            }
        }
    }
    all
}

fn gc(merged: &MergedSettings) -> GcConfig {
    let defaults = GcConfig::default();
    let or = |path, default| merged.duration(path).unwrap_or(default);
    GcConfig {
        interval: or("server.job_gc_interval", defaults.interval).max(Duration::from_secs(1)),
        evals: or("server.eval_gc_threshold", defaults.evals),
        batch_evals: or("server.batch_eval_gc_threshold", defaults.batch_evals),
        jobs: or("server.job_gc_threshold", defaults.jobs),
        nodes: or("server.node_gc_threshold", defaults.nodes),
        deployments: or("server.deployment_gc_threshold", defaults.deployments),
        acl_tokens: or("server.acl_token_gc_threshold", defaults.acl_tokens),
    }
}
