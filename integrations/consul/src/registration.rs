//! Services and checks, as Consul's agent API takes them.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::job::ServiceWeights;
use serde::Serialize;

use crate::client::Token;

/// An instance of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Registration {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub tags: Vec<String>,
    pub address: String,
    pub port: u16,
    pub meta: BTreeMap<String, String>,
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub weights: Option<ServiceWeights>,
    pub enable_tag_override: bool,
    pub checks: Vec<Check>,
    /// Used in place of the agent's token.
    #[serde(skip)]
    pub token: Option<Token>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}

/// A health check. One of `http`, `tcp`, `grpc` and `ttl` is set.
///
/// Consul refuses fields that it does not know, so fields of newer versions are left out unless they are used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    #[serde(rename = "CheckID")]
    pub id: String,
    pub name: String,
    pub notes: String,
    /// Counts until Consul has run the check itself.
    pub status: CheckStatus,
    /// Reported with the status of a TTL check.
    #[serde(skip)]
    pub output: String,
    #[serde(rename = "HTTP")]
    pub http: String,
    pub method: String,
    pub header: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    #[serde(rename = "TCP")]
    pub tcp: String,
    #[serde(rename = "GRPC")]
    pub grpc: String,
    #[serde(rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    #[serde(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    #[serde(rename = "TLSServerName", skip_serializing_if = "String::is_empty")]
    pub tls_server_name: String,
    /// For checks that Consul cannot run: how long a reported status is valid.
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    pub success_before_passing: u32,
    pub failures_before_critical: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures_before_warning: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    Passing,
    Warning,
    #[default]
    Critical,
}

/// A duration in the fields of a [`Check`].
pub fn duration(time: Duration) -> String {
    format!("{}ms", time.as_millis())
}

impl Registration {
    pub(crate) fn is_ready(&self) -> bool {
        self.checks.iter().all(|check| check.status != CheckStatus::Critical)
    }

    /// Whether both are the same but for the results of their checks.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let definition = |registration: &Self| {
            let checks = registration.checks.iter().map(|check| Check {
                status: CheckStatus::Critical,
                output: String::new(),
                ..check.clone()
            });
            Self { checks: checks.collect(), ..registration.clone() }
        };
        self == other || definition(self) == definition(other)
    }
}
