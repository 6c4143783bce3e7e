//! A [`LeaderContext`] for tests of single services.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::LeaderContext;
use crate::config::{
    AutopilotConfig, AutoscalerConfig, Config, DetectionConfig, GcConfig, KeyringConfig, RaftOptions, RpcLimits,
};
use crate::consensus::testing::SoleServer;
use crate::keyring::Keyring;

/// The configuration of an open server whose files are in `dir`.
pub(crate) fn config(dir: &Path) -> Config {
    Config {
        name: "s1".into(),
        region: "global".into(),
        datacenter: "dc1".into(),
        version: "0.1.0".into(),
        data_dir: dir.to_owned(),
        rpc_bind: ([127, 0, 0, 1], 0).into(),
        rpc_advertise: String::new(),
        http_advertise: String::new(),
        bootstrap_expect: 1,
        retry_join: Vec::new(),
        retry_interval: Duration::from_secs(1),
        secret: None,
        join_token: None,
        operator_certificate: None,
        api_certificate: None,
        raft: RaftOptions::default(),
        num_schedulers: 1,
        gc: GcConfig::default(),
        detection: DetectionConfig::default(),
        rpc_limits: RpcLimits::default(),
        access: orch_node_api::AccessMode::Open,
        owner_token_file: dir.join("owner-token"),
        requires_introduction: false,
        mesh: Default::default(),
        autopilot: AutopilotConfig::default(),
        keyring: KeyringConfig::default(),
        acme: None,
        ingress_pools: Vec::new(),
        backup: None,
        autoscaler: AutoscalerConfig::default(),
        gitops: crate::config::GitOpsConfig::default(),
        replication: None,
        initial_scheduler: None,
    }
}

/// The context of `server`, whose files are in `dir`, with a changed configuration.
pub(super) fn context(server: &Arc<SoleServer>, dir: &Path, change: impl FnOnce(&mut Config)) -> LeaderContext {
    let mut config = config(dir);
    change(&mut config);
    LeaderContext {
        consensus: Arc::clone(server) as _,
        store: Arc::clone(&server.store),
        keyring: Arc::new(Keyring::open(dir, Arc::clone(&server.store), &config.keyring).unwrap()),
        processors: Arc::new(super::scheduling::Processors::new(config.num_schedulers)),
        config: Arc::new(config),
        silence_reports: Arc::default(),
        brake: Arc::default(),
        task_runs: Arc::default(),
        server_health: Arc::default(),
        load: Arc::default(),
        autoscaler: Arc::default(),
        timekeeping: Arc::default(),
    }
}
