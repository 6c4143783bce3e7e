//! The settings of a `keyring` block.

use std::collections::BTreeMap;
use std::fmt;

use orch_model::ids::Secret;

use crate::{InvalidSettings, Provider};

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

/// The keys of a `keyring` block, completed by environment variables.
#[derive(Clone, PartialEq, Eq)]
pub struct KmsSettings {
    pub(crate) provider: Provider,
    /// Values by key, with secrets among them.
    values: BTreeMap<&'static str, String>,
}

impl fmt::Debug for KmsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KmsSettings({} with {:?})", self.provider.name(), self.values.keys())
    }
}

/// The keys of each provider, and the variables that stand in for missing keys.
const fn keys(provider: Provider) -> &'static [(&'static str, &'static [&'static str])] {
    match provider {
        Provider::Transit => &[
            ("address", &["VAULT_ADDR", "BAO_ADDR"]),
            ("token", &["VAULT_TOKEN", "BAO_TOKEN"]),
            ("key_name", &[]),
            ("mount_path", &[]),
            ("namespace", &["VAULT_NAMESPACE", "BAO_NAMESPACE"]),
            ("key_id_prefix", &[]),
            ("disable_renewal", &[]),
            ("tls_ca_cert", &["VAULT_CACERT", "BAO_CACERT"]),
            ("tls_client_cert", &["VAULT_CLIENT_CERT", "BAO_CLIENT_CERT"]),
            ("tls_client_key", &["VAULT_CLIENT_KEY", "BAO_CLIENT_KEY"]),
            ("tls_server_name", &["VAULT_TLS_SERVER_NAME", "BAO_TLS_SERVER_NAME"]),
            ("tls_skip_verify", &["VAULT_SKIP_VERIFY", "BAO_SKIP_VERIFY"]),
        ],
        Provider::AwsKms => &[
            ("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]),
            ("access_key", &["AWS_ACCESS_KEY_ID"]),
            ("secret_key", &["AWS_SECRET_ACCESS_KEY"]),
            ("session_token", &["AWS_SESSION_TOKEN"]),
            ("kms_key_id", &[]),
            ("endpoint", &["AWS_ENDPOINT_URL_KMS"]),
        ],
        Provider::AzureKeyVault => &[
            ("tenant_id", &["AZURE_TENANT_ID"]),
            ("client_id", &["AZURE_CLIENT_ID"]),
            ("client_secret", &["AZURE_CLIENT_SECRET"]),
            ("environment", &["AZURE_ENVIRONMENT"]),
            ("vault_name", &[]),
            ("key_name", &[]),
            ("resource", &["AZURE_AD_RESOURCE"]),
        ],
        Provider::GcpCkms => &[
            ("credentials", &["GOOGLE_CREDENTIALS", "GOOGLE_APPLICATION_CREDENTIALS"]),
            ("project", &["GOOGLE_PROJECT"]),
            ("region", &["GOOGLE_REGION"]),
            ("key_ring", &[]),
            ("crypto_key", &[]),
        ],
    }
}

/// The keys that have neither a default nor another way to be left out.
const fn required(provider: Provider) -> &'static [&'static str] {
    match provider {
        Provider::Transit => &["address", "token", "key_name"],
        Provider::AwsKms => &["region", "access_key", "secret_key", "kms_key_id"],
        Provider::AzureKeyVault => &["tenant_id", "client_id", "client_secret", "vault_name", "key_name"],
        Provider::GcpCkms => &["credentials", "project", "region", "key_ring", "crypto_key"],
    }
}

impl KmsSettings {
    /// Takes the keys of a block, and variables for the keys that it lacks. Fails if a key is missing or unknown.
    pub fn read(
        provider: Provider,
        block: &BTreeMap<String, String>,
        environment: &Variables,
    ) -> Result<Self, InvalidSettings> {
        let known = keys(provider);
        if let Some(unknown) = block.keys().find(|key| *key != "name" && !known.iter().any(|(known, _)| known == key)) {
            let known: Vec<_> = known.iter().map(|(key, _)| *key).collect();
            return Err(InvalidSettings(format!("has no key `{unknown}`, only {}", known.join(", "))));
        }
        let mut values = BTreeMap::new();
        for (key, variables) in known.iter().copied().chain([("name", &[][..])]) {
            let configured = block.get(key).or_else(|| variables.iter().find_map(|name| environment.get(*name)));
            if let Some(value) = configured.filter(|value| !value.is_empty()) {
                values.insert(key, value.clone());
            }
        }
        let settings = Self { provider, values };
        required(provider).iter().try_for_each(|key| settings.required(key).map(drop))?;
        Ok(settings)
    }

    /// The name of the block, or an empty string.
    pub(crate) fn name(&self) -> &str {
        self.get("name").unwrap_or_default()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    pub(crate) fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"))
    }

    pub(crate) fn required(&self, key: &str) -> Result<String, InvalidSettings> {
        self.get(key).map(str::to_owned).ok_or_else(|| {
            let variables = keys(self.provider).iter().find(|(known, _)| *known == key).map_or(&[][..], |(_, all)| all);
            InvalidSettings(match variables.first() {
                Some(variable) => format!("needs `{key}`, or the environment variable {variable}"),
                None => format!("needs `{key}`"),
            })
        })
    }

    pub(crate) fn secret(&self, key: &str) -> Result<Secret<String>, InvalidSettings> {
        self.required(key).map(Secret::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_complete_the_block_and_a_missing_key_is_named_with_its_variable() {
        let environment = Variables::from([("VAULT_TOKEN".to_owned(), "s3cret".to_owned())]);
        let keys = [("address", "http://127.0.0.1:8200"), ("key_name", "orch")];
        let mut block = BTreeMap::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let read = KmsSettings::read(Provider::Transit, &block, &environment).unwrap();
        assert_eq!((read.get("token"), read.name()), (Some("s3cret"), ""));
        assert!(!format!("{read:?}").contains("s3cret"));
        let error = KmsSettings::read(Provider::Transit, &block, &Variables::new()).unwrap_err().to_string();
        assert_eq!(error, "needs `token`, or the environment variable VAULT_TOKEN");
        block.remove("key_name");
        let error = KmsSettings::read(Provider::Transit, &block, &environment).unwrap_err().to_string();
        assert_eq!(error, "needs `key_name`");
    }

    #[test]
    fn keys_of_other_providers_are_refused() {
        let block = BTreeMap::from([("region".to_owned(), "x".to_owned())]);
        let error = KmsSettings::read(Provider::Transit, &block, &Variables::new()).unwrap_err().to_string();
        assert!(error.starts_with("has no key `region`, only address, token"), "{error}");
    }
}
