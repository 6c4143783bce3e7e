//! Where a Vault cluster is, and how to reach it.

use orch_http_client::TlsSettings;

/// A Vault cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultSettings {
    /// URL of its API, without `/v1`.
    pub address: String,
    /// The namespace of all requests; may be empty.
    pub namespace: String,
    /// Path of the auth method at which tasks log in.
    pub auth_path: String,
    /// Role of tasks that name none. If it is empty, Vault decides.
    pub role: String,
    pub tls: TlsSettings,
}

impl Default for VaultSettings {
    fn default() -> Self {
        Self {
            address: "https://127.0.0.1:8200".into(),
            namespace: String::new(),
            auth_path: "jwt-nomad".into(),
            role: String::new(),
            tls: TlsSettings::default(),
        }
    }
}
