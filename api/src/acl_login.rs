//! Auth methods, binding rules and logins.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::acl_login::{
    AssertionKeySource, AuthMethod as StoredMethod, BindingRule as StoredRule, ClientAssertion,
};
use orch_model::ids::Secret;

use crate::acl::{AclToken, TextDuration};
use crate::json::{Blob, Time};

/// A way to log in.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclAuthMethod {
    /// Its name.
    pub name: String,
    /// `OIDC` for people, `JWT` for programs.
    pub r#type: String,
    /// `local` for tokens that are valid in this region, or `global`.
    pub token_locality: String,
    /// Name of the tokens, with `${auth_method_type}`, `${auth_method_name}` and `${value.NAME}`.
    pub token_name_format: String,
    /// Lifetime of the tokens.
    #[json(rename = "MaxTokenTTL")]
    pub max_token_ttl: TextDuration,
    /// Whether it is used by logins that name none.
    pub default: bool,
    /// How tokens are verified and read.
    pub config: AclAuthMethodConfig,
    /// Hash of its content.
    pub hash: Blob,
    /// When it was created.
    pub create_time: Time,
    /// When it was last changed.
    pub modify_time: Time,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// How the tokens of an auth method are verified and read.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclAuthMethodConfig {
    /// Public keys in PEM, for JWT.
    #[json(rename = "JWTValidationPubKeys")]
    pub jwt_validation_pub_keys: Vec<String>,
    /// URL of a JSON Web Key Set, for JWT.
    #[json(rename = "JWKSURL")]
    pub jwks_url: String,
    /// Certificate in PEM that the server of the key set is verified with.
    #[json(rename = "JWKSCACert")]
    pub jwks_ca_cert: String,
    /// URL of an OpenID Connect provider.
    #[json(rename = "OIDCDiscoveryURL")]
    pub oidc_discovery_url: String,
    /// ID of this cluster at the provider.
    #[json(rename = "OIDCClientID")]
    pub oidc_client_id: String,
    /// Secret of this cluster at the provider. Answers show `redacted`, which requests may send back.
    #[json(rename = "OIDCClientSecret")]
    pub oidc_client_secret: Secret<String>,
    /// How to prove by a signature that requests to the provider are from this cluster, in place of the secret.
    #[json(rename = "OIDCClientAssertion")]
    pub oidc_client_assertion: Option<OidcClientAssertion>,
    /// Whether to use PKCE.
    #[json(rename = "OIDCEnablePKCE")]
    pub oidc_enable_pkce: bool,
    /// Whether to leave out the claims of the provider's `userinfo`.
    #[json(rename = "OIDCDisableUserInfo")]
    pub oidc_disable_user_info: bool,
    /// Scopes to ask for, besides `openid`.
    #[json(rename = "OIDCScopes")]
    pub oidc_scopes: Vec<String>,
    /// Addresses to which the provider may send people back.
    #[json(rename = "AllowedRedirectURIs")]
    pub allowed_redirect_uris: Vec<String>,
    /// Certificates in PEM that the provider is verified with.
    pub discovery_ca_pem: Vec<String>,
    /// Audiences of which a token must name one.
    pub bound_audiences: Vec<String>,
    /// Issuers of which a token must name one.
    pub bound_issuer: Vec<String>,
    /// Accepted algorithms; default: `RS256`.
    pub signing_algs: Vec<String>,
    /// How long an expired token is accepted; default: 150 s, none if negative.
    pub expiration_leeway: TextDuration,
    /// How long before its begin a token is accepted; default: 150 s, none if negative.
    pub not_before_leeway: TextDuration,
    /// Accepted difference between clocks; default: 60 s, none if negative.
    pub clock_skew_leeway: TextDuration,
    /// Names for `value.NAME` in rules, by claim.
    pub claim_mappings: BTreeMap<String, String>,
    /// Names for `list.NAME` in rules, by claim.
    pub list_claim_mappings: BTreeMap<String, String>,
    /// Whether to log the claims of each login.
    pub verbose_logging: bool,
}

/// A signed token by which the cluster proves its identity to a provider.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OidcClientAssertion {
    /// The key that signs it: `nomad` for that of workload identities, `private_key`, or `client_secret`.
    pub key_source: String,
    /// Audiences; default: `OIDCDiscoveryURL`.
    pub audience: Vec<String>,
    /// Algorithm; default: `RS256`, or `HS256` for a client secret.
    pub key_algorithm: String,
    /// The private key.
    pub private_key: Option<OidcClientAssertionKey>,
    /// Further fields of the token's header.
    pub extra_headers: BTreeMap<String, String>,
    /// The client secret, if `OIDCClientSecret` does not contain it.
    pub client_secret: Secret<String>,
}

/// The private key that signs tokens for a provider, and how the provider finds its public half.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OidcClientAssertionKey {
    /// The key in PEM. Answers show `redacted`, which requests may send back.
    pub pem_key: Secret<String>,
    /// Path of the key on each server.
    pub pem_key_file: String,
    /// Field of the header that names the key: `kid`, `x5t` or `x5t#S256`.
    #[json(rename = "KeyIDHeader")]
    pub key_id_header: String,
    /// Value of `kid`.
    #[json(rename = "KeyID")]
    pub key_id: String,
    /// The certificate in PEM, for the other two.
    pub pem_cert: String,
    /// Path of the certificate on each server.
    pub pem_cert_file: String,
}

/// An auth method in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclAuthMethodListStub {
    /// Its name.
    pub name: String,
    /// `OIDC` or `JWT`.
    pub r#type: String,
    /// Whether it is used by logins that name none.
    pub default: bool,
    /// Hash of its content.
    pub hash: Blob,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// What a login permits, if its claims match.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclBindingRule {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Description.
    pub description: String,
    /// Name of the auth method.
    pub auth_method: String,
    /// An expression about `value.NAME` and `list.NAME`; empty for all logins.
    pub selector: String,
    /// `role`, `policy` or `management`.
    pub bind_type: String,
    /// Name of the role or policy, with `${value.NAME}`.
    pub bind_name: String,
    /// Hash of its content.
    pub hash: Blob,
    /// When it was created.
    pub create_time: Time,
    /// When it was last changed.
    pub modify_time: Time,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A login of a program.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclLoginRequest {
    /// Name of the auth method; default: the default one.
    pub auth_method_name: String,
    /// The program's token, a JWT.
    pub login_token: Secret<String>,
}

/// The first half of a person's login.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclOidcAuthUrlRequest {
    /// Name of the auth method; default: the default one.
    pub auth_method_name: String,
    /// Where the provider sends the person back to.
    #[json(rename = "RedirectURI")]
    pub redirect_uri: String,
    /// A random secret of the caller.
    pub client_nonce: Secret<String>,
}

/// Where a person logs in.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclOidcAuthUrlResponse {
    /// The address to open in a browser.
    #[json(rename = "AuthURL")]
    pub auth_url: String,
}

/// The second half of a person's login, with what the browser has brought.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclOidcCompleteAuthRequest {
    /// Name of the auth method.
    pub auth_method_name: String,
    /// The secret of the first half.
    pub client_nonce: Secret<String>,
    /// `state` in the browser's request.
    pub state: String,
    /// `code` in the browser's request.
    pub code: Secret<String>,
    /// `iss` in the browser's request.
    pub iss: String,
    /// As in the first half.
    #[json(rename = "RedirectURI")]
    pub redirect_uri: String,
}

/// A new one-time token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OneTimeTokenResponse {
    /// The one-time token.
    pub one_time_token: OneTimeToken,
    /// Index of the write.
    pub index: u64,
}

/// A secret that can be exchanged for a token once.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OneTimeToken {
    /// The secret.
    #[json(rename = "OneTimeSecretID")]
    pub one_time_secret_id: Secret<String>,
    /// Public ID of the token.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
    /// When it expires.
    pub expires_at: Time,
    /// Index of its creation.
    pub create_index: u64,
    /// The same: it never changes.
    pub modify_index: u64,
}

/// The exchange of a one-time token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OneTimeTokenExchangeRequest {
    /// The secret.
    #[json(rename = "OneTimeSecretID")]
    pub one_time_secret_id: Secret<String>,
}

/// The token that a one-time token stood for.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct OneTimeTokenExchangeResponse {
    /// The token.
    pub token: Option<AclToken>,
    /// Index of the write.
    pub index: u64,
}

/// Stands for a secret that is set but not shown.
pub const REDACTED: &str = "redacted";

impl OidcClientAssertion {
    fn of(stored: &ClientAssertion, has_stored_secret: bool) -> Self {
        let has_key = stored.key_source == AssertionKeySource::PrivateKey;
        let key = || OidcClientAssertionKey {
            pem_key: Secret::new(if has_stored_secret { REDACTED } else { "" }.to_owned()),
            pem_key_file: stored.key_file.clone(),
            key_id_header: stored.key_id_header.clone(),
            key_id: stored.key_id.clone(),
            pem_cert: stored.certificate.clone(),
            pem_cert_file: stored.certificate_file.clone(),
        };
        Self {
            key_source: stored.key_source.as_str().to_owned(),
            audience: stored.audiences.clone(),
            key_algorithm: stored.algorithm.clone(),
            private_key: has_key.then(key),
            extra_headers: stored.headers.clone(),
            client_secret: Secret::default(),
        }
    }
}

impl AclAuthMethod {
    /// Converts a stored method, without its secret and its hash.
    pub fn of(stored: &StoredMethod) -> Self {
        let config = &stored.config;
        let assertion = config.client_assertion.as_ref();
        // A private key is stored in place of the secret.
        let is_client_secret = assertion.is_none_or(|assertion| assertion.key_source != AssertionKeySource::PrivateKey);
        let client_secret = config.client_secret.as_ref().filter(|_| is_client_secret);
        Self {
            name: stored.name.clone(),
            r#type: stored.kind.as_str().into(),
            token_locality: if stored.global { "global" } else { "local" }.into(),
            token_name_format: stored.token_name_format.clone(),
            max_token_ttl: TextDuration(stored.max_token_ttl),
            default: stored.is_default,
            config: AclAuthMethodConfig {
                jwt_validation_pub_keys: config.public_keys.clone(),
                jwks_url: config.jwks_url.clone(),
                jwks_ca_cert: config.jwks_ca.clone(),
                oidc_discovery_url: config.discovery_url.clone(),
                oidc_client_id: config.client_id.clone(),
                oidc_client_secret: Secret::new(client_secret.map_or("", |_| REDACTED).to_owned()),
                oidc_client_assertion: assertion
                    .map(|assertion| OidcClientAssertion::of(assertion, config.client_secret.is_some())),
                oidc_enable_pkce: config.uses_pkce,
                oidc_disable_user_info: config.skips_userinfo,
                oidc_scopes: config.scopes.clone(),
                allowed_redirect_uris: config.redirect_uris.clone(),
                discovery_ca_pem: config.discovery_ca.clone(),
                bound_audiences: config.bound_audiences.clone(),
                bound_issuer: config.bound_issuers.clone(),
                signing_algs: config.signing_algorithms.clone(),
                expiration_leeway: TextDuration(config.expiration_leeway),
                not_before_leeway: TextDuration(config.not_before_leeway),
                clock_skew_leeway: TextDuration(config.clock_skew_leeway),
                claim_mappings: config.claims.clone(),
                list_claim_mappings: config.list_claims.clone(),
                verbose_logging: config.logs_claims,
            },
            hash: Blob::default(),
            create_time: stored.create_time.into(),
            modify_time: stored.modify_time.into(),
            create_index: stored.create_index.0,
            modify_index: stored.modify_index.0,
        }
    }

    /// The shape in lists.
    pub fn stub(self) -> AclAuthMethodListStub {
        let Self { name, r#type, default, hash, create_index, modify_index, .. } = self;
        AclAuthMethodListStub { name, r#type, default, hash, create_index, modify_index }
    }
}

impl AclBindingRule {
    /// Converts a stored rule, without its hash.
    pub fn of(stored: &StoredRule) -> Self {
        Self {
            id: stored.id.to_string(),
            description: stored.description.clone(),
            auth_method: stored.auth_method.clone(),
            selector: stored.selector.clone(),
            bind_type: stored.kind.as_str().into(),
            bind_name: stored.name.clone(),
            hash: Blob::default(),
            create_time: stored.create_time.into(),
            modify_time: stored.modify_time.into(),
            create_index: stored.create_index.0,
            modify_index: stored.modify_index.0,
        }
    }
}
