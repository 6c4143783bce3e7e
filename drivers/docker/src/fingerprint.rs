use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use bollard::errors::Error as EngineError;
use bollard::models::{NetworkInspect, SystemInfo};
use bollard::query_parameters::InspectNetworkOptions;
use orch_driver::{Fingerprint, Health};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::config::Config;
use crate::dialect::Dialect;
use crate::engine::{self, Engine};

/// How long a caller waits for the engine.
const WAIT: Duration = Duration::from_millis(900);
/// Time after which a silent engine is unhealthy. A busy one takes seconds to answer.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Takes the fingerprints of an engine. A slow query continues in the background, and the last result holds meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Fingerprinter(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    query: Option<AbortOnDropHandle<Fingerprint>>,
    last: Option<Fingerprint>,
}

impl Fingerprinter {
    /// Returns within [`WAIT`]. `query` is only run if no earlier one is still running.
    pub(crate) async fn current(
        &self,
        dialect: Dialect,
        query: impl Future<Output = Fingerprint> + Send + 'static,
    ) -> Fingerprint {
        let mut state = self.0.lock().await;
        if let Some(ended) = state.query.take_if(|query| query.is_finished()) {
            state.last = ended.await.ok();
        }
        let running = state.query.get_or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(query)));
        if let Ok(ended) = timeout(WAIT, running).await {
            *state = State { query: None, last: ended.ok() };
        }
        state.last.clone().unwrap_or_else(|| unanswered(dialect, WAIT))
    }
}

fn unreachable(dialect: Dialect, reason: &str) -> String {
    format!("Failed to connect to {} daemon: {reason}", dialect.name())
}

fn unanswered(dialect: Dialect, time: Duration) -> Fingerprint {
    let description = unreachable(dialect, &format!("no answer within {time:?}"));
    Fingerprint { attributes: BTreeMap::new(), health: Health::Unhealthy, description }
}

/// Queries the engine's version and settings.
///
/// An engine without a socket is `Undetected`, or `Unhealthy` if it `was_available` before.
pub(crate) async fn collect(engine: &Engine, config: &Config, was_available: bool) -> Fingerprint {
    let (health, description) = match timeout(TIMEOUT, query(engine)).await {
        Ok(Ok((info, bridge))) => {
            let mut attributes = match config.dialect {
                Dialect::Docker => attributes(&info, bridge.as_ref(), config),
                Dialect::Podman => podman_attributes(&info),
            };
            attributes.extend(host_attributes(&info, config.dialect));
            return Fingerprint { attributes, health: Health::Healthy, description: "Healthy".to_owned() };
        }
        Ok(Err(error)) => {
            let is_absent = matches!(error, EngineError::SocketNotFoundError(_)) && !was_available;
            let health = if is_absent { Health::Undetected } else { Health::Unhealthy };
            let reason = match &error {
                EngineError::SocketNotFoundError(path) => format!("there is no {path}"),
                other => engine::describe(other),
            };
            (health, unreachable(config.dialect, &reason))
        }
        Err(_elapsed) => return unanswered(config.dialect, TIMEOUT),
    };
    Fingerprint { attributes: BTreeMap::new(), health, description }
}

async fn query(engine: &Engine) -> Result<(SystemInfo, Option<NetworkInspect>), EngineError> {
    let docker = engine.client()?;
    if engine.dialect == Dialect::Podman {
        return Ok((docker.info().await?, None));
    }
    let (info, bridge) = tokio::join!(docker.info(), docker.inspect_network("bridge", None::<InspectNetworkOptions>));
    // The bridge network can be disabled.
    Ok((info?, bridge.ok()))
}

fn attributes(info: &SystemInfo, bridge: Option<&NetworkInspect>, config: &Config) -> BTreeMap<String, String> {
    let mut runtimes: Vec<&str> = info.runtimes.iter().flatten().map(|(name, _)| name.as_str()).collect();
    runtimes.sort_unstable();
    let flag = |set: bool| if set { "true".to_owned() } else { String::new() };
    let attributes = [
        ("", "1".to_owned()),
        (".version", info.server_version.clone().unwrap_or_default()),
        (".os_type", info.os_type.clone().unwrap_or_default()),
        (".runtimes", runtimes.join(",")),
        (".bridge_ip", bridge.and_then(bridge_ip).unwrap_or_default()),
        (".volumes.enabled", flag(config.volumes_enabled)),
        (".privileged.enabled", flag(config.allow_privileged)),
        (
            ".pids.limit",
            config.pids_limit.filter(|limit| *limit > 0).map(|limit| limit.to_string()).unwrap_or_default(),
        ),
    ];
    let present = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    present.map(|(name, value)| (format!("driver.docker{name}"), value)).collect()
}

/// What the node's conditions follow from.
fn host_attributes(info: &SystemInfo, dialect: Dialect) -> Vec<(String, String)> {
    let driver = dialect.name();
    let mut attributes = Vec::new();
    attributes.extend(info.docker_root_dir.clone().map(|dir| (Fingerprint::data_dir_attribute(driver), dir)));
    let lacks_memory = match dialect {
        Dialect::Docker => info.memory_limit == Some(false),
        Dialect::Podman => !orch_host::cgroup::Hierarchies::detect().unwrap_or_default().has_controller("memory"),
    };
    attributes.extend(lacks_memory.then(|| (Fingerprint::unenforced_attribute(driver), "memory".to_owned())));
    attributes
}

fn podman_attributes(info: &SystemInfo) -> BTreeMap<String, String> {
    let is_rootless = info.security_options.iter().flatten().any(|option| option == "name=rootless");
    let attributes = [
        ("", Some("1".to_owned())),
        (".version", info.server_version.clone()),
        (".rootless", Some(is_rootless.to_string())),
        (".cgroupVersion", info.cgroup_version.map(|version| format!("v{version}"))),
    ];
    attributes.into_iter().filter_map(|(name, value)| Some((format!("driver.podman{name}"), value?))).collect()
}

/// The host's address on the bridge: its gateway. A new bridge reports none yet; it will use the first address of the
/// subnet.
fn bridge_ip(bridge: &NetworkInspect) -> Option<String> {
    let pools = bridge.ipam.as_ref()?.config.as_deref()?;
    let gateway = pools.iter().find_map(|pool| pool.gateway.clone());
    gateway.or_else(|| pools.iter().find_map(|pool| first_address(pool.subnet.as_deref()?)))
}

fn first_address(subnet: &str) -> Option<String> {
    let network: Ipv4Addr = subnet.split_once('/')?.0.parse().ok()?;
    Some(Ipv4Addr::from_bits(network.to_bits().checked_add(1)?).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn version_and_settings_become_node_attributes() {
        let info: SystemInfo = serde_json::from_value(json!({
            "ServerVersion": "20.10.24", "OSType": "linux", "Runtimes": {"runc": {"path": "runc"}, "crun": {"path": "crun"}},
        }))
        .unwrap();
        let bridge: NetworkInspect =
            serde_json::from_value(json!({"IPAM": {"Config": [{"Subnet": "172.17.0.0/16", "Gateway": "172.17.0.1"}]}}))
                .unwrap();
        let config = Config { volumes_enabled: true, pids_limit: Some(100), ..Config::default() };
        let attributes = attributes(&info, Some(&bridge), &config);
        let expected = [
            ("driver.docker", "1"),
            ("driver.docker.bridge_ip", "172.17.0.1"),
            ("driver.docker.os_type", "linux"),
            ("driver.docker.pids.limit", "100"),
            ("driver.docker.runtimes", "crun,runc"),
            ("driver.docker.version", "20.10.24"),
            ("driver.docker.volumes.enabled", "true"),
        ];
        let found: Vec<(&str, &str)> = attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn the_bridge_address_is_the_gateway_or_the_first_address() {
        for (pools, address) in [
            (json!([{"Subnet": "172.17.0.0/16"}]), Some("172.17.0.1")),
            (json!([{"Subnet": "fd00::/64"}, {"Subnet": "10.1.2.0/24"}]), Some("10.1.2.1")),
            (json!([{"Subnet": "172.17.0.0/16"}, {"Gateway": "10.0.0.9"}]), Some("10.0.0.9")),
            (json!([]), None),
        ] {
            let bridge: NetworkInspect = serde_json::from_value(json!({"IPAM": {"Config": pools}})).unwrap();
            assert_eq!(bridge_ip(&bridge).as_deref(), address, "{pools}");
        }
    }

    #[tokio::test]
    async fn an_absent_engine_is_undetected_unless_it_was_available_before() {
        let config = Config { endpoint: "unix:///no/such/docker.sock".to_owned(), ..Config::default() };
        for (was_available, health) in [(false, Health::Undetected), (true, Health::Unhealthy)] {
            let fingerprint = collect(&Engine::new(&config), &config, was_available).await;
            assert_eq!(fingerprint.health, health);
            assert_eq!(fingerprint.description, "Failed to connect to docker daemon: there is no /no/such/docker.sock");
            assert!(fingerprint.attributes.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_fingerprint_holds_while_the_engine_is_slow() {
        let fingerprinter = Fingerprinter::default();
        let after = |time: Duration, health| async move {
            tokio::time::sleep(time).await;
            Fingerprint { health, ..Fingerprint::default() }
        };
        let mut seen = Vec::new();
        for (time, health) in [
            (WAIT * 2, Health::Healthy),
            (WAIT * 2, Health::Healthy),
            (TIMEOUT, Health::Unhealthy),
            (TIMEOUT, Health::Unhealthy),
            (Duration::ZERO, Health::Healthy),
        ] {
            seen.push(fingerprinter.current(Dialect::Docker, after(time, health)).await.health == Health::Healthy);
            tokio::time::sleep(TIMEOUT * 2).await;
        }
        assert_eq!(seen, [false, true, true, false, true]);
    }
}
