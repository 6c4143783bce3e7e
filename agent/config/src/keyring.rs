//! Builds the configuration of the keyring from `keyring` blocks.

use std::collections::BTreeMap;

use orch_kms::{KmsSettings, Provider};
use orch_server::config::{KeyringConfig, KmsConfig};

use crate::host::Host;
use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// The label of blocks that stand for the key-encryption key in a file.
const FILES: &str = "aead";

pub(crate) fn build(merged: &mut MergedSettings, host: &Host) -> KeyringConfig {
    let defaults = KeyringConfig::default();
    let mut uses_files = false;
    let mut services = Vec::new();
    for (label, settings) in std::mem::take(&mut merged.keyrings) {
        let kind = label.split('.').next().unwrap_or_default();
        let origin = settings.values().next().map(|setting| format!("{}: ", setting.origin)).unwrap_or_default();
        let mut refuse = |problem: &str| merged.problems.push(format!("{origin}keyring \"{kind}\" {problem}"));
        let mut is_active = true;
        let mut values = BTreeMap::new();
        for (key, Setting { value, .. }) in settings {
            match value {
                SettingValue::Bool(active) if key == "active" => is_active = active,
                SettingValue::Bool(flag) => drop(values.insert(key, flag.to_string())),
                SettingValue::Text(text) => drop(values.insert(key, text)),
                _ => {}
            }
        }
        if kind == FILES {
            uses_files |= is_active;
            if let Some(key) = values.keys().find(|key| *key != "name") {
                refuse(&format!("has no key `{key}`"));
            }
            continue;
        }
        let Some(provider) = Provider::ALL.into_iter().find(|provider| provider.name() == kind) else {
            refuse("names no provider: use aead, transit, awskms, azurekeyvault or gcpckms");
            continue;
        };
        // A block that is only switched off needs no settings.
        if is_active || !values.is_empty() {
            match KmsSettings::read(provider, &values, &host.env) {
                Ok(settings) => services.push(KmsConfig { settings, is_active }),
                Err(error) => refuse(&error.to_string()),
            }
        }
    }
    KeyringConfig {
        // As without any block.
        uses_files: uses_files || !services.iter().any(|service| service.is_active),
        services,
        rotation_age: merged.duration("server.root_key_rotation_threshold").unwrap_or(defaults.rotation_age),
        keep_unused: merged.duration("server.root_key_gc_threshold").unwrap_or(defaults.keep_unused),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER};

    fn load(blocks: &str) -> Result<orch_server::config::KeyringConfig, String> {
        let agent = ConfigFiles::new().with("a.hcl", &format!("{SERVER}{blocks}")).load();
        agent.map(|agent| agent.server.unwrap().keyring).map_err(|error| error.to_string())
    }

    const TRANSIT: &str =
        "keyring \"transit\" {\n  address = \"http://127.0.0.1:8200\"\n  token = \"s3cret\"\n  key_name = \"orch\"\n";

    #[test]
    fn several_blocks_can_encrypt_and_without_an_active_one_the_file_does() {
        let active = |keyring: &orch_server::config::KeyringConfig| {
            (keyring.uses_files, keyring.services.iter().map(|service| service.is_active).collect::<Vec<_>>())
        };
        assert_eq!(active(&load("").unwrap()), (true, vec![]));
        let one = load(&format!("{TRANSIT}}}\n")).unwrap();
        assert_eq!(active(&one), (false, vec![true]));
        assert!(!format!("{one:?}").contains("s3cret"));
        let both = format!("{TRANSIT}}}\n{TRANSIT}  name = \"dr\"\n  active = false\n}}\nkeyring \"aead\" {{}}\n");
        assert_eq!(active(&load(&both).unwrap()), (true, vec![true, false]));
        assert_eq!(active(&load(&format!("{TRANSIT}  active = false\n}}\n")).unwrap()), (true, vec![false]));
    }

    #[test]
    fn a_missing_credential_is_an_error_that_names_its_key() {
        for (block, part) in [
            (
                "keyring \"awskms\" {\n  region = \"eu-central-1\"\n  kms_key_id = \"x\"\n}\n",
                "keyring \"awskms\" needs `access_key`, or the environment variable AWS_ACCESS_KEY_ID",
            ),
            ("keyring \"transit\" {\n  region = \"x\"\n}\n", "keyring \"transit\" has no key `region`"),
            ("keyring \"aead\" {\n  region = \"x\"\n}\n", "keyring \"aead\" has no key `region`"),
            ("keyring \"vault\" {}\n", "names no provider: use aead, transit"),
        ] {
            let error = load(block).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
