//! Records for logging in with the tokens of other issuers: how they are verified, and what they permit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{AclBindingRuleId, AclTokenId, StateIndex};
use crate::keyring::Sealed;
use crate::naming::{check_description, check_name};
use crate::time::{Nanos, Timestamp};

/// How people and programs log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    pub name: String,
    pub kind: AuthMethodKind,
    /// Whether the tokens are valid in all regions.
    pub global: bool,
    /// Name of the tokens, with `${auth_method_type}`, `${auth_method_name}` and `${value.…}`.
    pub token_name_format: String,
    /// Lifetime of the tokens.
    pub max_token_ttl: Nanos,
    /// Whether logins that name no method use this one.
    pub is_default: bool,
    pub config: AuthMethodConfig,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
}

/// The protocol of an auth method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthMethodKind {
    /// A person logs in at a provider, by way of a browser.
    Oidc,
    /// A program presents a token that it has already.
    Jwt,
}

impl AuthMethodKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Oidc => "OIDC",
            Self::Jwt => "JWT",
        }
    }
}

/// How tokens of an auth method are verified and read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthMethodConfig {
    /// Public keys in PEM.
    pub public_keys: Vec<String>,
    /// URL of a JSON Web Key Set.
    pub jwks_url: String,
    /// Certificates in PEM that the server at `jwks_url` is verified with.
    pub jwks_ca: String,
    /// URL of an OpenID Connect provider.
    pub discovery_url: String,
    /// Certificates in PEM that the provider is verified with.
    pub discovery_ca: Vec<String>,
    pub client_id: String,
    /// Proves to the provider that a request is from this cluster: a secret, or the private key of [`ClientAssertion`].
    pub client_secret: Option<Sealed>,
    /// How to prove that by a signature. Without it, `client_secret` is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_assertion: Option<ClientAssertion>,
    pub uses_pkce: bool,
    /// Whether to leave out the claims of the provider's `userinfo`.
    pub skips_userinfo: bool,
    pub scopes: Vec<String>,
    pub redirect_uris: Vec<String>,
    pub bound_audiences: Vec<String>,
    pub bound_issuers: Vec<String>,
    pub signing_algorithms: Vec<String>,
    /// How long tokens are accepted after their end, and before their begin. Zero is the default, and less none at all.
    pub expiration_leeway: Nanos,
    pub not_before_leeway: Nanos,
    pub clock_skew_leeway: Nanos,
    /// Claims by the name that rules use for them.
    pub claims: BTreeMap<String, String>,
    pub list_claims: BTreeMap<String, String>,
    /// Whether to log the claims of each login.
    pub logs_claims: bool,
}

/// A token by which the cluster proves its identity to a provider (RFC 7523).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientAssertion {
    pub key_source: AssertionKeySource,
    /// Audiences; `discovery_url` if empty.
    pub audiences: Vec<String>,
    /// Algorithm, such as `RS256`; empty for the default of the key source.
    pub algorithm: String,
    /// Further fields of the header.
    pub headers: BTreeMap<String, String>,
    /// Path of the private key on each server, unless the key is stored as `client_secret`.
    pub key_file: String,
    /// The field of the header that names the private key: `kid`, `x5t` or `x5t#S256`.
    pub key_id_header: String,
    /// Value of `kid`.
    pub key_id: String,
    /// The certificate of the private key in PEM, for the other two.
    pub certificate: String,
    /// Path of that certificate on each server.
    pub certificate_file: String,
}

/// The key that signs a [`ClientAssertion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AssertionKeySource {
    /// The key of workload identities, which the provider finds at `/.well-known/jwks.json`.
    #[default]
    Nomad,
    PrivateKey,
    ClientSecret,
}

impl AssertionKeySource {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Nomad => "nomad",
            Self::PrivateKey => "private_key",
            Self::ClientSecret => "client_secret",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Nomad, Self::PrivateKey, Self::ClientSecret].into_iter().find(|source| source.as_str() == text)
    }
}

/// What a login permits, if its claims match.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    pub id: AclBindingRuleId,
    pub description: String,
    pub auth_method: String,
    /// An expression about the claims; empty for all logins.
    pub selector: String,
    pub kind: BindingKind,
    /// Name of the role or policy, with `${value.…}`; empty for management.
    pub name: String,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BindingKind {
    Role,
    Policy,
    Management,
}

impl BindingKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Role => "role",
            Self::Policy => "policy",
            Self::Management => "management",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Role, Self::Policy, Self::Management].into_iter().find(|kind| kind.as_str() == text)
    }
}

/// A secret that can be exchanged for a token once, such as by the browser that a command opens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneTimeToken {
    /// The SHA-256 of the secret.
    pub secret: [u8; 32],
    pub accessor: AclTokenId,
    pub expires: Timestamp,
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-'
}

impl AuthMethod {
    /// Validates what does not depend on other records.
    pub fn check(&self) -> Result<(), String> {
        check_name("auth method", &self.name, is_plain, "letters, digits and -")?;
        let AuthMethodConfig { public_keys, jwks_url, discovery_url, client_id, .. } = &self.config;
        let sources = [!public_keys.is_empty(), !jwks_url.is_empty(), !discovery_url.is_empty()];
        let sources = sources.into_iter().filter(|is_set| *is_set).count();
        match self.kind {
            AuthMethodKind::Jwt if sources != 1 => {
                Err("a JWT auth method needs exactly one of JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL".into())
            }
            AuthMethodKind::Oidc if discovery_url.is_empty() => {
                Err("an OIDC auth method needs OIDCDiscoveryURL".into())
            }
            AuthMethodKind::Oidc if client_id.is_empty() => Err("an OIDC auth method needs OIDCClientID".into()),
            AuthMethodKind::Jwt | AuthMethodKind::Oidc => Ok(()),
        }
    }
}

impl BindingRule {
    /// Validates what does not depend on other records.
    pub fn check(&self) -> Result<(), String> {
        check_description(&self.description)?;
        match (self.kind, self.name.is_empty()) {
            (BindingKind::Management, false) => Err("a rule that grants management has no BindName".into()),
            (BindingKind::Role | BindingKind::Policy, true) => {
                Err(format!("a rule that grants a {} needs its name as BindName", self.kind.as_str()))
            }
            (_, _) => Ok(()),
        }
    }
}
