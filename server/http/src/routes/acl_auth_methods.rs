//! Auth methods: ways to log in.

use orch_api::acl_login::{AclAuthMethod, AclAuthMethodConfig, AclAuthMethodListStub, OidcClientAssertion, REDACTED};
use orch_model::acl_login::{AssertionKeySource, AuthMethod, AuthMethodConfig, AuthMethodKind, ClientAssertion};
use orch_model::keyring::SealedRecord;
use orch_model::{Nanos, StateIndex, Timestamp};
use orch_oidc::{assertion, is_public_key};
use orch_state::commands::ChangeLogin;
use orch_state::{Command, Committed};

use super::acl::{hash, must_be_enabled};
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::body;
use crate::protocol::lenient::{field_names, unknown_field};
use crate::route::{Access, Home, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::AuthMethods)];
const MISSING: &str = "ACL auth-method not found";
/// Name of the tokens, unless the method has a format of its own.
pub(super) const NAME_FORMAT: &str = "${auth_method_type}-${auth_method_name}";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/acl/auth-methods", Access::Anyone, "List auth methods", all).lists::<AclAuthMethodListStub>(),
        Route::put("/v1/acl/auth-method", Access::Management, "Create an auth method", |call| put(call, String::new()))
            .at_home(Home::Authority)
            .takes::<AclAuthMethod>()
            .answers::<AclAuthMethod>(),
        Route::get("/v1/acl/auth-method/{method_name}", Access::Management, "Read an auth method", read_auth_method)
            .reads::<AclAuthMethod>(),
        Route::put("/v1/acl/auth-method/{method_name}", Access::Management, "Update an auth method", put)
            .at_home(Home::Authority)
            .takes::<AclAuthMethod>()
            .answers::<AclAuthMethod>(),
        Route::delete(
            "/v1/acl/auth-method/{method_name}",
            Access::Management,
            "Delete an auth method with its binding rules",
            delete,
        )
        .at_home(Home::Authority),
    ]
}

/// Proposes a change of auth methods and what belongs to them.
pub(super) async fn change(call: &Call, change: ChangeLogin) -> Result<Committed, Error> {
    call.propose(Command::ChangeLogin(change)).await
}

/// Associated data (AAD) for sealing the client secret of a method.
pub(super) fn secret_context(method: &str) -> Vec<u8> {
    SealedRecord::AuthMethod(method.to_owned()).seal_context()
}

fn shape(method: &AuthMethod) -> Result<AclAuthMethod, Error> {
    let mut shape = AclAuthMethod::of(method);
    shape.hash = hash(&(&shape.name, &shape.r#type, &shape.max_token_ttl, shape.default, &shape.config))?;
    Ok(shape)
}

async fn all(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::list::<AclAuthMethodListStub>(&call, &SCOPES, |view, read| {
        let mut found = view.auth_methods().map(|method| shape(method)).collect::<Result<Vec<_>, _>>()?;
        found.retain(|method| method.name.starts_with(&read.prefix));
        let rows = Rows {
            key: &|method: &AclAuthMethod| Key::Text(method.name.clone()),
            full: &to_value,
            fields: field_names::<AclAuthMethod>(),
            row: &|method| method.clone().stub(),
        };
        page(read, found, &rows)
    })
    .await
}

async fn read_auth_method(call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::object(&call, &SCOPES, |view| shape(view.auth_method(&name).ok_or_else(|| Error::not_found(MISSING))?)).await
}

async fn put(call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let body = call.value().await?.ok_or_else(Error::empty_body)?;
    let given_config = body.as_object().into_iter().flatten().find(|(name, _)| name.eq_ignore_ascii_case("Config"));
    // A misspelt key could leave out a condition, and let everybody in.
    if let Some(unknown) = given_config.and_then(|(_, config)| unknown_field::<AclAuthMethodConfig>(config)) {
        return Err(Error::invalid(format!("the configuration of an auth method has no key {unknown:?}")));
    }
    let mut given: AclAuthMethod = body::decode(body)?;
    if let Some(key) = given.config.jwt_validation_pub_keys.iter().find(|key| !is_public_key(key)) {
        return Err(Error::invalid(format!("JWTValidationPubKeys: {key:?} is not a public key in PEM")));
    }
    if given.name.is_empty() {
        given.name = name;
    } else if !name.is_empty() && given.name != name {
        return Err(Error::invalid("ACL auth method name does not match request path"));
    }
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let stored = view.auth_method(&given.name);
    let given_secret = credential(&given.config);
    let client_secret = match given_secret {
        "" => None,
        REDACTED => stored.and_then(|stored| stored.config.client_secret.clone()),
        secret => Some(control.seal(&secret_context(&given.name), secret.as_bytes())?),
    };
    let client_assertion = given.config.oidc_client_assertion.as_ref().map(client_assertion).transpose()?;
    if let Some(assertion) = &client_assertion {
        check_assertion(assertion, Some(given_secret).filter(|secret| !secret.is_empty()))?;
    }
    let settings = &call.agent.info.acl;
    let min = Nanos::from(settings.min_expiration);
    let max = Nanos::from(settings.max_expiration);
    let ttl = given.max_token_ttl.0;
    if ttl < min || ttl > max {
        return Err(Error::invalid(format!("MaxTokenTTL is {ttl}: the agent's `acl` block permits {min} to {max}")));
    }
    let kind = [AuthMethodKind::Oidc, AuthMethodKind::Jwt].into_iter().find(|kind| kind.as_str() == given.r#type);
    let method = AuthMethod {
        kind: kind.ok_or_else(|| Error::invalid("the type of an auth method must be OIDC or JWT"))?,
        global: match given.token_locality.as_str() {
            "local" => false,
            "global" => true,
            _ => return Err(Error::invalid("the token locality of an auth method must be local or global")),
        },
        token_name_format: match given.token_name_format {
            format if format.is_empty() => NAME_FORMAT.to_owned(),
            format => format,
        },
        max_token_ttl: ttl,
        is_default: given.default,
        config: AuthMethodConfig { client_secret, client_assertion, ..config(given.config) },
        name: given.name,
        create_time: Timestamp::default(),
        modify_time: Timestamp::default(),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    };
    method.check().map_err(Error::invalid)?;
    let name = method.name.clone();
    if method.kind == AuthMethodKind::Oidc && method.config.redirect_uris.is_empty() {
        tracing::warn!(auth_method = name, "OIDC auth method has no AllowedRedirectURIs: every login is refused");
    }
    let index = change(&call, ChangeLogin::PutMethod(Box::new(method))).await?.index;
    let view = control.view(Consistency::Stale).await?;
    call.written(&shape(view.auth_method(&name).ok_or_else(|| Error::not_found(MISSING))?)?, index)
}

/// What proves to a provider that a request is from this cluster: a secret or a private key; may be empty.
fn credential(config: &AclAuthMethodConfig) -> &str {
    let secret = config.oidc_client_secret.reveal();
    match &config.oidc_client_assertion {
        Some(OidcClientAssertion { private_key: Some(key), .. }) => key.pem_key.reveal(),
        Some(assertion) if secret.is_empty() => assertion.client_secret.reveal(),
        _ => secret,
    }
}

fn client_assertion(given: &OidcClientAssertion) -> Result<ClientAssertion, Error> {
    let source = AssertionKeySource::parse(&given.key_source).ok_or_else(|| {
        Error::invalid("the KeySource of OIDCClientAssertion must be nomad, private_key or client_secret")
    })?;
    if given.private_key.is_some() != (source == AssertionKeySource::PrivateKey) {
        return Err(Error::invalid(
            "OIDCClientAssertion needs PrivateKey if its KeySource is private_key, and only then",
        ));
    }
    let key = given.private_key.clone().unwrap_or_default();
    let has_certificate = !key.pem_cert.is_empty() || !key.pem_cert_file.is_empty();
    let key_id_header = match key.key_id_header.as_str() {
        "" if has_certificate => "x5t#S256",
        "" => "kid",
        header @ ("kid" | "x5t" | "x5t#S256") => header,
        _ => return Err(Error::invalid("KeyIDHeader must be kid, x5t or x5t#S256")),
    };
    if key_id_header != "kid" && !has_certificate {
        return Err(Error::invalid(format!("the KeyIDHeader {key_id_header} needs PemCert or PemCertFile")));
    }
    Ok(ClientAssertion {
        key_source: source,
        audiences: given.audience.clone(),
        algorithm: given.key_algorithm.clone(),
        headers: given.extra_headers.clone(),
        key_file: key.pem_key_file,
        key_id_header: if source == AssertionKeySource::PrivateKey { key_id_header.to_owned() } else { String::new() },
        key_id: key.key_id,
        certificate: key.pem_cert,
        certificate_file: key.pem_cert_file,
    })
}

/// Signs once, so that a wrong key is found here and not by the first person who logs in.
fn check_assertion(assertion: &ClientAssertion, secret: Option<&str>) -> Result<(), Error> {
    if assertion.key_source == AssertionKeySource::Nomad {
        return match assertion.algorithm.as_str() {
            "" | "RS256" => Ok(()),
            _ => Err(Error::invalid("the KeySource nomad signs with RS256: leave out KeyAlgorithm")),
        };
    }
    // Files may be missing on this server.
    if secret == Some(REDACTED) || (secret.is_none() && !assertion.key_file.is_empty()) {
        return Ok(());
    }
    let signed = assertion::sign(&AuthMethodConfig::default(), assertion, secret);
    signed.map(drop).map_err(|error| Error::invalid(error.to_string()))
}

fn config(given: AclAuthMethodConfig) -> AuthMethodConfig {
    AuthMethodConfig {
        public_keys: given.jwt_validation_pub_keys,
        jwks_url: given.jwks_url,
        jwks_ca: given.jwks_ca_cert,
        discovery_url: given.oidc_discovery_url,
        discovery_ca: given.discovery_ca_pem,
        client_id: given.oidc_client_id,
        client_secret: None,
        client_assertion: None,
        uses_pkce: given.oidc_enable_pkce,
        skips_userinfo: given.oidc_disable_user_info,
        scopes: given.oidc_scopes,
        redirect_uris: given.allowed_redirect_uris,
        bound_audiences: given.bound_audiences,
        bound_issuers: given.bound_issuer,
        signing_algorithms: given.signing_algs,
        expiration_leeway: given.expiration_leeway.0,
        not_before_leeway: given.not_before_leeway.0,
        clock_skew_leeway: given.clock_skew_leeway.0,
        claims: given.claim_mappings,
        list_claims: given.list_claim_mappings,
        logs_claims: given.verbose_logging,
    }
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let index = change(&call, ChangeLogin::DeleteMethod { name }).await?.index;
    Ok(call.done_at(index))
}
