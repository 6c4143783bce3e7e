//! Attributes of the Vault clusters that this node reaches: `vault.version` and the like.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_model::node::NodeDescription;
use orch_vault::{Health, VaultClient, VaultError};
use tracing::{info, warn};

use crate::node::DescriptionSender;
use crate::node::vaults::VaultClusters;

/// Interval of asking a cluster that was usable.
const USABLE_INTERVAL: Duration = Duration::from_secs(15);
/// The same while one is not. Jobs may be waiting for it.
const UNUSABLE_INTERVAL: Duration = Duration::from_secs(2);

const KEYS: [&str; 4] = ["accessible", "version", "cluster_id", "cluster_name"];

/// Keeps the attributes current. Without configured clusters it only waits.
pub(crate) async fn watch(vaults: Arc<VaultClusters>, description: DescriptionSender) {
    let mut states = BTreeMap::new();
    loop {
        let clusters = vaults.all();
        let mut all_usable = true;
        states.retain(|name: &String, _| {
            let is_configured = clusters.contains_key(name);
            if !is_configured {
                forget(name, &description);
            }
            is_configured
        });
        for (name, client) in &clusters {
            let answer = client.health().await;
            let attributes = attributes(name, &answer);
            let is_usable = matches!(&answer, Ok(health) if health.is_usable);
            all_usable &= is_usable;
            if states.insert(name.clone(), is_usable) != Some(is_usable) {
                report(name, client, &answer);
            }
            publish(&description, &attributes);
        }
        let interval = if all_usable { USABLE_INTERVAL } else { UNUSABLE_INTERVAL };
        tokio::time::sleep(interval).await;
    }
}

fn report(name: &str, client: &VaultClient, answer: &Result<Health, VaultError>) {
    let address = &client.settings().address;
    match answer {
        Ok(health) if health.is_usable => {
            info!(cluster = name, address, version = health.version, "vault is available")
        }
        Ok(_) => warn!(cluster = name, address, "vault is sealed or not initialized"),
        Err(error) => warn!(cluster = name, address, %error, "vault is not available"),
    }
}

/// Attributes of a cluster that the configuration has lost.
fn forget(name: &str, description: &DescriptionSender) {
    let prefix = prefix(name);
    description.send_modify(|current| {
        let mut node = NodeDescription::clone(current);
        node.attributes.retain(|key, _| KEYS.iter().all(|own| *key != format!("{prefix}.{own}")));
        *current = Arc::new(node);
    });
}

fn prefix(name: &str) -> String {
    if name == "default" { "vault".to_owned() } else { format!("vault.{name}") }
}

/// The version stays known while the cluster is away: tasks that need it wait on their node.
fn attributes(name: &str, answer: &Result<Health, VaultError>) -> Vec<(String, String)> {
    let prefix = prefix(name);
    let mut found = Vec::new();
    if let Ok(Health { version, cluster_id, cluster_name, is_usable: true }) = answer {
        let texts = [("version", version), ("cluster_id", cluster_id), ("cluster_name", cluster_name)];
        found.extend(texts.map(|(key, value)| (format!("{prefix}.{key}"), value.clone())));
    }
    let is_accessible = matches!(answer, Ok(health) if health.is_usable);
    found.push((format!("{prefix}.accessible"), is_accessible.to_string()));
    found
}

fn publish(description: &DescriptionSender, attributes: &[(String, String)]) {
    description.send_if_modified(|current| {
        if attributes.iter().all(|(key, value)| current.attributes.get(key) == Some(value)) {
            return false;
        }
        let mut node = NodeDescription::clone(current);
        node.attributes.extend(attributes.iter().cloned());
        *current = Arc::new(node);
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_cluster_keeps_its_version() {
        let (sender, receiver) = tokio::sync::watch::channel(Arc::new(NodeDescription::default()));
        let health =
            Health { version: "2.4.1".into(), cluster_id: "c1".into(), cluster_name: "main".into(), is_usable: true };
        publish(&sender, &attributes("default", &Ok(health.clone())));
        publish(&sender, &attributes("eu", &Ok(Health { is_usable: false, ..health })));
        publish(&sender, &attributes("default", &Err(VaultError::Unavailable("gone".into()))));
        forget("other", &sender);
        let node = Arc::clone(&receiver.borrow());
        let shown: Vec<_> = node.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            shown,
            [
                "vault.accessible=false",
                "vault.cluster_id=c1",
                "vault.cluster_name=main",
                "vault.eu.accessible=false",
                "vault.version=2.4.1"
            ]
        );
        forget("default", &sender);
        assert_eq!(receiver.borrow().attributes.keys().collect::<Vec<_>>(), ["vault.eu.accessible"]);
    }
}
