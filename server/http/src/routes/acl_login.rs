//! Logging in: a token in exchange for one of another issuer, or for a secret that works once.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orch_api::acl_login::{
    AclLoginRequest, AclOidcAuthUrlRequest, AclOidcAuthUrlResponse, AclOidcCompleteAuthRequest, OneTimeToken,
    OneTimeTokenExchangeRequest, OneTimeTokenExchangeResponse, OneTimeTokenResponse,
};
use orch_model::acl::AclTokenKind;
use orch_model::acl_login::{AssertionKeySource, AuthMethod, AuthMethodKind, BindingKind};
use orch_model::identity::SigningAlgorithm;
use orch_model::ids::Secret;
use orch_model::keyring::Sealed;
use orch_model::{Nanos, RootKeyId};
use orch_oidc::assertion::{self, AssertionClaims, add_headers};
use orch_oidc::{ClientProof, CodeFlow, LoginError, MappedClaims, PendingLogin};
use orch_state::State;
use orch_state::commands::ChangeLogin;
use tracing::{debug, info};
use uuid::Uuid;

use super::acl::{must_be_enabled, must_check_tokens};
use super::acl_auth_methods::{change, secret_context};
use super::acl_tokens::{Definition, issue, shape_with_secret};
use crate::Response;
use crate::access::{denied, hash_of};
use crate::call::Call;
use crate::clock::now;
use crate::control::{Consistency, ControlPlane};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::list::filter::Filter;
use crate::list::to_value;
use crate::route::{Access, Home, Route};

/// Time that a person has to log in.
const LOGIN_TIME: Nanos = Nanos::from_secs(600);
/// Lifetime of one-time tokens.
const ONE_TIME_TTL: Nanos = Nanos::from_secs(600);
/// Associated data (AAD) for sealing the state of a login that has begun.
const STATE_CONTEXT: &[u8] = b"pending login";

/// The claims that name who has logged in, the most readable first.
const HOLDER_CLAIMS: [&str; 3] = ["email", "preferred_username", "sub"];
const MAX_HOLDER_CHARS: usize = 100;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put("/v1/acl/login", Access::Anyone, "Log in with the token of a program", login)
            .at_home(Home::OfLogin(AuthMethodKind::Jwt))
            .takes::<AclLoginRequest>()
            .answers::<orch_api::acl::AclToken>(),
        Route::put("/v1/acl/oidc/auth-url", Access::Anyone, "Begin the login of a person", begin)
            .at_home(Home::OfLogin(AuthMethodKind::Oidc))
            .takes::<AclOidcAuthUrlRequest>()
            .answers::<AclOidcAuthUrlResponse>(),
        Route::put("/v1/acl/oidc/complete-auth", Access::Anyone, "Complete the login of a person", complete)
            .at_home(Home::OfLogin(AuthMethodKind::Oidc))
            .takes::<AclOidcCompleteAuthRequest>()
            .answers::<orch_api::acl::AclToken>(),
        Route::put(
            "/v1/acl/token/onetime",
            Access::Token,
            "Create a secret that can be exchanged for the caller's token once",
            one_time,
        )
        .answers::<OneTimeTokenResponse>(),
        Route::put("/v1/acl/token/onetime/exchange", Access::Anyone, "Exchange a one-time secret", exchange)
            .takes::<OneTimeTokenExchangeRequest>()
            .answers::<OneTimeTokenExchangeResponse>(),
    ]
}

fn failed(error: LoginError) -> Error {
    match error {
        LoginError::Refused(reason) => Error::invalid(reason),
        LoginError::Unavailable(reason) => Error::new(Kind::Unavailable, reason),
    }
}

/// The auth method that a request names, or the default one.
fn method_of(state: &State, kind: AuthMethodKind, name: &str) -> Result<AuthMethod, Error> {
    let found = if name.is_empty() { state.default_auth_method(kind) } else { state.auth_method(name) };
    let missing = || {
        Error::invalid(match name {
            "" => format!("no default auth method found for type {}", kind.as_str()),
            name => format!("auth-method \"{name}\" not found"),
        })
    };
    let method = found.ok_or_else(missing)?;
    if method.kind != kind {
        return Err(Error::invalid(format!("auth-method \"{name}\" is not of type {}", kind.as_str())));
    }
    Ok(AuthMethod::clone(method))
}

/// A token for a login with these claims.
async fn grant(call: &Call, method: &AuthMethod, claims: &serde_json::Value) -> Result<Response, Error> {
    if method.config.logs_claims {
        info!(auth_method = method.name, %claims, "claims of a login");
    }
    let mapped = MappedClaims::of(&method.config, claims).map_err(failed)?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let mut is_management = false;
    let mut policies = Vec::new();
    let mut roles = Vec::new();
    let shown = to_value(&mapped)?;
    for rule in view.binding_rules().filter(|rule| rule.auth_method == method.name) {
        // A selector about a claim that this login lacks does not match.
        let matches = rule.selector.is_empty() || Filter::parse(&rule.selector)?.matches(&shown, &[]).unwrap_or(false);
        let Some(name) = mapped.interpolate(&rule.name).filter(|_| matches) else { continue };
        match rule.kind {
            BindingKind::Management => is_management = true,
            BindingKind::Policy if view.acl_policy(&name).is_some() => policies.push(name),
            BindingKind::Role => roles.extend(view.acl_roles().find(|role| role.name == name).map(|role| role.id)),
            BindingKind::Policy => debug!(rule = %rule.id, policy = name, "a binding rule names a missing policy"),
        }
    }
    drop(view);
    if is_management {
        (policies, roles) = (Vec::new(), Vec::new());
    } else if policies.is_empty() && roles.is_empty() {
        return Err(Error::invalid("no role or policy bindings matched"));
    }
    let format = method.token_name_format.replace("${auth_method_type}", method.kind.as_str());
    let format = format.replace("${auth_method_name}", &method.name);
    let mut name = mapped.interpolate(&format).unwrap_or(format);
    // The default names only the method, and the audit log must tell its users apart.
    if method.token_name_format == super::acl_auth_methods::NAME_FORMAT
        && let Some(holder) = HOLDER_CLAIMS.iter().find_map(|claim| claims[claim].as_str())
    {
        name = format!("{name} ({})", holder.chars().take(MAX_HOLDER_CHARS).collect::<String>());
    }
    let definition = Definition {
        name,
        kind: if is_management { AclTokenKind::Management } else { AclTokenKind::Client },
        policies,
        roles,
        global: method.global,
    };
    issue(call, definition, method.max_token_ttl).await
}

async fn login(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: AclLoginRequest = call.json().await?;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let method = method_of(&view, AuthMethodKind::Jwt, &request.auth_method_name)?;
    drop(view);
    let claims = call.providers.verify(&method.config, request.login_token.reveal()).await.map_err(failed)?;
    grant(&call, &method, &claims).await
}

/// The secret of this cluster at the provider.
fn client_secret(control: &dyn ControlPlane, method: &AuthMethod) -> Result<Option<String>, Error> {
    let Some(sealed) = &method.config.client_secret else { return Ok(None) };
    let plain = control.open(&secret_context(&method.name), sealed)?;
    String::from_utf8(plain).map(Some).map_err(|_| Error::internal("the client secret is damaged"))
}

/// Proves to the provider that the login is one of this cluster.
async fn client_proof(call: &Call, method: &AuthMethod) -> Result<ClientProof, Error> {
    let control = call.agent.control()?;
    let secret = client_secret(&**control, method)?;
    let Some(assertion) = &method.config.client_assertion else {
        return Ok(secret.map_or(ClientProof::None, ClientProof::Secret));
    };
    let token = if assertion.key_source == AssertionKeySource::Nomad {
        let signer = call.signers.signer(&**control, SigningAlgorithm::Rs256).await?;
        let claims = AssertionClaims::new(&method.config, assertion).map_err(failed)?;
        let signed = signer.sign_for_others(&claims, |header| add_headers(header, &assertion.headers));
        signed.map_err(|error| Error::internal(error.to_string()))?
    } else {
        assertion::sign(&method.config, assertion, secret.as_deref()).map_err(failed)?
    };
    Ok(ClientProof::Assertion(token))
}

async fn begin(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: AclOidcAuthUrlRequest = call.json().await?;
    if request.client_nonce.reveal().is_empty() {
        return Err(Error::invalid("missing client nonce"));
    }
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let method = method_of(&view, AuthMethodKind::Oidc, &request.auth_method_name)?;
    drop(view);
    if !method.config.redirect_uris.contains(&request.redirect_uri) {
        return Err(Error::invalid(format!("unauthorized redirect URI: {}", request.redirect_uri)));
    }
    let expires = now().plus(LOGIN_TIME).0 / 1_000_000_000;
    let pending = PendingLogin::new(&method.name, &request.redirect_uri, request.client_nonce.reveal(), expires);
    let pending = pending.map_err(failed)?;
    let plain = serde_json::to_vec(&pending).map_err(|error| Error::internal(error.to_string()))?;
    let sealed = control.seal(STATE_CONTEXT, &plain)?;
    let state = URL_SAFE_NO_PAD.encode([&sealed.key_id.as_uuid().as_bytes()[..], &sealed.bytes].concat());
    let flow = CodeFlow { config: &method.config, proof: ClientProof::None };
    let auth_url = flow.url(&call.providers, &pending, &state).await.map_err(failed)?;
    call.answer(&AclOidcAuthUrlResponse { auth_url })
}

/// The login that has begun with this `state`.
fn pending(control: &dyn ControlPlane, state: &str) -> Option<PendingLogin> {
    let bytes = URL_SAFE_NO_PAD.decode(state).ok()?;
    let (key, sealed) = bytes.split_first_chunk::<16>()?;
    let sealed = Sealed { key_id: RootKeyId::from_uuid(Uuid::from_bytes(*key)), bytes: sealed.into() };
    let pending: PendingLogin = serde_json::from_slice(&control.open(STATE_CONTEXT, &sealed).ok()?).ok()?;
    Some(pending).filter(|pending| pending.expires > now().0 / 1_000_000_000)
}

async fn complete(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: AclOidcCompleteAuthRequest = call.json().await?;
    let control = call.agent.control()?;
    let unknown = || Error::invalid("no login has begun with this state, or it took too long: log in again");
    let pending = pending(&**control, &request.state).ok_or_else(unknown)?;
    // The nonce is not in the browser's request, which others may have seen.
    let is_same = hash_of(&pending.nonce) == hash_of(request.client_nonce.reveal())
        && pending.redirect_uri == request.redirect_uri
        && [pending.method.as_str(), ""].contains(&request.auth_method_name.as_str());
    if !is_same {
        return Err(unknown());
    }
    let view = control.view(Consistency::Stale).await?;
    let method = method_of(&view, AuthMethodKind::Oidc, &pending.method)?;
    drop(view);
    let flow = CodeFlow { config: &method.config, proof: client_proof(&call, &method).await? };
    let claims = flow.complete(&call.providers, &pending, request.code.reveal()).await.map_err(failed)?;
    grant(&call, &method, &claims).await
}

async fn one_time(call: Call) -> Result<Response, Error> {
    must_check_tokens(&call)?;
    let accessor = call.caller().accessor().ok_or_else(denied)?;
    let secret = Uuid::new_v4().to_string();
    let create = ChangeLogin::CreateOneTimeToken { secret: hash_of(&secret).0, accessor, ttl: ONE_TIME_TTL };
    let expires = now().plus(ONE_TIME_TTL);
    let index = change(&call, create).await?.index;
    let one_time_secret_id = Secret::new(secret);
    let accessor_id = accessor.to_string();
    let one_time_token = OneTimeToken {
        one_time_secret_id,
        accessor_id,
        expires_at: expires.into(),
        create_index: index.0,
        modify_index: index.0,
    };
    call.written(&OneTimeTokenResponse { one_time_token, index: index.0 }, index)
}

async fn exchange(call: Call) -> Result<Response, Error> {
    if !call.agent.is_private() {
        must_be_enabled(&call)?;
    }
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: OneTimeTokenExchangeRequest = call.json().await?;
    let secret = hash_of(request.one_time_secret_id.reveal()).0;
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let accessor = view.one_time_token(&secret).map(|token| token.accessor);
    let index = match change(&call, ChangeLogin::UseOneTimeToken { secret }).await {
        Err(error) if error.kind() == Kind::Invalid => return Err(Error::new(Kind::Forbidden, error.to_string())),
        used => used?.index,
    };
    let token = accessor.and_then(|accessor| view.acl_token(&accessor)).filter(|token| !token.has_expired(now()));
    let token = shape_with_secret(&**control, &view, token.ok_or_else(denied)?)?;
    call.written(&OneTimeTokenExchangeResponse { token: Some(token), index: index.0 }, index)
}
