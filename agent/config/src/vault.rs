//! Builds the configuration of Vault clusters from `vault` blocks.

use std::collections::BTreeMap;

use orch_client::config::{VaultSettings, VaultTlsSettings};
use orch_model::Nanos;
use orch_model::admission::VaultCluster;
use orch_model::job::WorkloadIdentity;

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// The audience that Vault's own documentation uses.
const AUDIENCE: &str = "vault.io";
const IDENTITY_TTL: Nanos = Nanos::from_secs(3600);

/// The enabled Vault clusters.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VaultConfig {
    /// How clients reach them, by name.
    pub clusters: BTreeMap<String, VaultSettings>,
    /// The settings that servers add to jobs that use these clusters.
    pub admitted: Vec<VaultCluster>,
}

/// The settings of one block.
struct BlockSettings(BTreeMap<String, Setting>);

impl BlockSettings {
    fn text(&self, key: &str) -> Option<String> {
        match &self.0.get(key)?.value {
            SettingValue::Text(text) if !text.is_empty() => Some(text.clone()),
            _ => None,
        }
    }

    fn flag(&self, key: &str) -> bool {
        matches!(self.0.get(key).map(|setting| &setting.value), Some(SettingValue::Bool(true)))
    }
}

pub(crate) fn build(merged: &mut MergedSettings) -> VaultConfig {
    let mut config = VaultConfig::default();
    for (name, settings) in std::mem::take(&mut merged.vaults) {
        let block = BlockSettings(settings);
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if !name.chars().all(is_plain) {
            merged.problems.push(format!("vault {name:?} must have a name of letters, digits, - and _"));
        } else if block.flag("enabled") {
            config.admitted.push(VaultCluster {
                name: name.clone(),
                identity: identity(&block),
                extra_claims: extra_claims(&block),
            });
            config.clusters.insert(name, cluster(&block));
        }
    }
    config
}

fn cluster(block: &BlockSettings) -> VaultSettings {
    let usual = VaultSettings::default();
    let path = |key: &str| block.text(key).map(Into::into);
    let auth_path = block.text("jwt_auth_backend_path").unwrap_or(usual.auth_path);
    VaultSettings {
        address: block.text("address").unwrap_or(usual.address),
        namespace: block.text("namespace").unwrap_or_default(),
        auth_path: auth_path.trim_matches('/').trim_start_matches("auth/").to_owned(),
        role: block.text("create_from_role").unwrap_or_default(),
        tls: VaultTlsSettings {
            ca_file: path("ca_file"),
            ca_path: path("ca_path"),
            cert_file: path("cert_file"),
            key_file: path("key_file"),
            server_name: block.text("tls_server_name"),
            skip_verify: block.flag("tls_skip_verify"),
        },
    }
}

fn extra_claims(block: &BlockSettings) -> BTreeMap<String, String> {
    match block.0.get("default_identity.extra_claims").map(|setting| &setting.value) {
        Some(SettingValue::Map(claims)) => claims.clone(),
        _ => BTreeMap::new(),
    }
}

fn identity(block: &BlockSettings) -> WorkloadIdentity {
    let value = |key: &str| block.0.get(key).map(|setting| &setting.value);
    let audience = match value("default_identity.aud") {
        Some(SettingValue::List(audience)) if !audience.is_empty() => audience.clone(),
        _ => vec![AUDIENCE.to_owned()],
    };
    let ttl = match value("default_identity.ttl") {
        Some(SettingValue::Duration(ttl)) => (*ttl).into(),
        _ => IDENTITY_TTL,
    };
    WorkloadIdentity {
        audience,
        ttl,
        env: block.flag("default_identity.env"),
        file: block.flag("default_identity.file"),
        ..WorkloadIdentity::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ConfigFiles, SERVER};

    fn load(blocks: &str) -> Result<VaultConfig, String> {
        let agent = ConfigFiles::new().with("a.hcl", &format!("{SERVER}{blocks}")).load();
        agent.map(|agent| agent.vault).map_err(|error| error.to_string())
    }

    #[test]
    fn nothing_is_enabled_unless_the_configuration_says_so() {
        assert_eq!(load("").unwrap(), VaultConfig::default());
        assert_eq!(load("vault {\n  address = \"http://127.0.0.1:1\"\n}\n").unwrap(), VaultConfig::default());
    }

    #[test]
    fn clusters_have_names_and_identities_of_their_own() {
        let config = load(concat!(
            "vault {\n  enabled = true\n}\n",
            "vault \"eu\" {\n  enabled = true\n  address = \"https://eu:8200\"\n  namespace = \"ops\"\n",
            "  create_from_role = \"web\"\n  default_identity {\n    aud = [\"eu\"]\n    ttl = \"5m\"\n    file = true\n    extra_claims {\n      id = \"${job.id}\"\n    }\n  }\n}\n",
            "vault {\n  name = \"us\"\n  enabled = true\n}\n",
        ));
        let VaultConfig { clusters, admitted } = config.unwrap();
        assert_eq!(clusters.keys().collect::<Vec<_>>(), ["default", "eu", "us"]);
        assert_eq!(clusters["default"], VaultSettings::default());
        let eu = &clusters["eu"];
        assert_eq!((eu.address.as_str(), eu.namespace.as_str(), eu.role.as_str()), ("https://eu:8200", "ops", "web"));
        let identity = |index: usize| (admitted[index].identity.audience[0].as_str(), admitted[index].identity.ttl);
        assert_eq!((identity(0), identity(1)), (("vault.io", IDENTITY_TTL), ("eu", Nanos::from_secs(300))));
        assert_eq!(admitted[1].extra_claims["id"], "${job.id}");
        assert!(admitted[1].identity.file && !admitted[0].identity.file);
    }

    #[test]
    fn each_key_for_tls_and_the_identity_sets_its_own_field() {
        let VaultConfig { clusters, admitted } = load(concat!(
            "vault {\n enabled = true\n ca_file = \"a\"\n ca_path = \"b\"\n cert_file = \"c\"\n key_file = \"d\"\n",
            " tls_server_name = \"e\"\n tls_skip_verify = true\n default_identity { env = true }\n}\n",
        ))
        .unwrap();
        let [ca_file, ca_path, cert_file, key_file] = ["a", "b", "c", "d"].map(|path| Some(path.into()));
        let server_name = Some("e".into());
        let expected = VaultTlsSettings { ca_file, ca_path, cert_file, key_file, server_name, skip_verify: true };
        assert_eq!(clusters["default"].tls, expected);
        assert!(admitted[0].identity.env && !admitted[0].identity.file);
    }
}
