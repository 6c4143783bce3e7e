//! Tokens of access control.

use std::sync::Arc;

use orch_api::acl::{AclBootstrapRequest, AclToken, AclTokenListStub, AclTokenRoleLink};
use orch_api::certificate::ClosedCluster;
use orch_model::acl::{AclToken as StoredToken, AclTokenKind, OWNER};
use orch_model::ids::{AclRoleId, AclTokenId, Secret};
use orch_model::keyring::SealedRecord;
use orch_model::{Nanos, StateIndex, Timestamp};
use orch_node_api::{AccessMode, token_of};
use orch_state::{State, commands};
use uuid::Uuid;

use super::acl::{change, hash, must_be_enabled, must_check_tokens};
use super::certificates::certified_agents;
use super::job_policies::{self, JobPolicies};
use crate::Response;
use crate::access::hash_of;
use crate::call::check_and_set::{CREATE, HASH};
use crate::call::{Call, query};
use crate::clock::{now, token_time};
use crate::control::{AclBootstrapFiles, Consistency, ControlPlane, Scope, Table, View};
use crate::error::{Error, Kind};
use crate::forward::other_region::authority;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Prerequisite, Route, flag};

const SCOPES: [Scope; 2] = [Scope::Table(Table::AclTokens), Scope::Table(Table::AclRoles)];
const MISSING: &str = "ACL token not found";
/// Maximum length of a token's name, in characters.
const MAX_NAME: usize = 256;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put(
            "/v1/acl/bootstrap",
            Access::Anyone,
            "Create the first management token; only from a server's own machine, or with its `bootstrap-secret`",
            bootstrap,
        )
        .takes::<AclBootstrapRequest>()
        .answers::<AclToken>(),
        Route::put(
            "/v1/orch/close",
            Access::Management,
            "Require tokens for requests and new agents from now on; only from a server's own machine, as `/v1/acl/bootstrap`",
            close,
        )
        .needs(Prerequisite::CertificateAuthority)
        .answers::<ClosedCluster>(),
        Route::get("/v1/orch/owner-token", Access::Management, "Read the owner's token of a private cluster", owner)
            .answers::<AclToken>(),
        Route::get("/v1/acl/tokens", Access::Management, "List tokens", all)
            .lists::<AclTokenListStub>()
            .params(&[flag("global", "Only tokens that are valid in all regions, or only others")]),
        Route::put("/v1/acl/token", Access::Management, "Create a token", create).at_home(Home::OfToken)
            .params(&[CREATE, HASH])
        .takes::<AclToken>()
            .answers::<AclToken>(),
        Route::get("/v1/acl/token/self", Access::Token, "Read the token of the request", own).reads::<AclToken>(),
        Route::get(
            "/v1/acl/token/{accessor_id}",
            Access::Token,
            "Read a token; needs `management` unless it is that of the request",
            read_token,
        )
        .reads::<AclToken>(),
        Route::put(
            "/v1/acl/token/{accessor_id}",
            Access::Management,
            "Update name, type, policies and roles of a token; creates an unknown one that has a `SecretID` and no `CreateIndex`",
            update,
        ).at_home(Home::OfToken)
        .params(&[CREATE, HASH])
        .takes::<AclToken>()
        .answers::<AclToken>(),
        Route::delete(
            "/v1/acl/token/{accessor_id}",
            Access::Token,
            "Delete a token; needs `management` unless it is that of the request",
            delete,
        ).at_home(Home::OfToken),
    ]
}

/// Associated data (AAD) for sealing the secret of a token.
fn context(accessor: &AclTokenId) -> Vec<u8> {
    SealedRecord::AclToken(*accessor).seal_context()
}

/// A token with the names of its roles, without its secret.
fn shape(state: &State, token: &StoredToken) -> Result<AclToken, Error> {
    let mut shape = AclToken::of(token);
    for (link, id) in shape.roles.iter_mut().zip(&token.roles) {
        link.name = state.acl_role(id).map(|role| role.name.clone()).unwrap_or_default();
    }
    shape.hash = hash(&(&shape.name, &shape.r#type, &shape.policies, &shape.roles, shape.global))?;
    Ok(shape)
}

/// A token with its secret. Without keys the secret is left out, so that the token can still be read and revoked.
pub(super) fn shape_with_secret(
    control: &dyn ControlPlane,
    state: &State,
    token: &StoredToken,
) -> Result<AclToken, Error> {
    let mut shape = shape(state, token)?;
    match control.open(&context(&token.accessor), &token.secret) {
        Ok(secret) => shape.secret_id = Secret::new(String::from_utf8_lossy(&secret).into_owned()),
        Err(error) => tracing::debug!(accessor_id = %token.accessor, %error, "cannot show the secret of an ACL token"),
    }
    Ok(shape)
}

async fn all(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let global = call.params.flag("global")?;
    query::list::<AclTokenListStub>(&call, &SCOPES, |view, read| {
        let tokens = view.acl_tokens().filter(|token| {
            global.is_none_or(|wanted| wanted == token.global) && token.accessor.to_string().starts_with(&read.prefix)
        });
        let mut found = tokens.map(|token| shape(view, token)).collect::<Result<Vec<_>, _>>()?;
        if read.prefix.is_empty() {
            found.sort_by(|a, b| (a.create_index, &a.accessor_id).cmp(&(b.create_index, &b.accessor_id)));
        }
        let by_creation = read.prefix.is_empty();
        let rows = Rows {
            key: &|token: &AclToken| match by_creation {
                true => Key::Created(token.create_index, token.accessor_id.clone()),
                false => Key::Text(token.accessor_id.clone()),
            },
            full: &to_value,
            fields: field_names::<AclTokenListStub>(),
            row: &|token| token.clone().stub(),
        };
        page(read, found, &rows)
    })
    .await
}

async fn owner(call: Call) -> Result<Response, Error> {
    match call.agent.access_mode() {
        AccessMode::Private => {}
        AccessMode::Open => return Err(Error::invalid("the cluster is open: requests need no token")),
        AccessMode::Secured => {
            let message = "the cluster is secured, and has no owner's token: `orch acl token create` makes others";
            return Err(Error::invalid(message));
        }
    }
    let control = call.agent.control()?;
    let secret_id = control.owner_token().await?;
    let view = control.view(Consistency::Stale).await?;
    let stored = view.acl_token(&OWNER).ok_or_else(|| Error::not_found(MISSING))?;
    call.answer(&AclToken { secret_id, ..shape(&view, stored)? })
}

async fn own(call: Call) -> Result<Response, Error> {
    let accessor = call.caller().accessor();
    read(&call, accessor).await
}

async fn read_token(call: Call, id: String) -> Result<Response, Error> {
    let accessor = id.parse().ok();
    must_own(&call, accessor)?;
    read(&call, accessor).await
}

/// Fails unless the token is the caller's, or the caller may do everything.
fn must_own(call: &Call, accessor: Option<AclTokenId>) -> Result<(), Error> {
    let is_own = accessor.is_some() && accessor == call.caller().accessor();
    if is_own || call.acl().is_management() { Ok(()) } else { Err(call.lacks(Access::Management)) }
}

async fn read(call: &Call, accessor: Option<AclTokenId>) -> Result<Response, Error> {
    must_check_tokens(call)?;
    let control = call.agent.control()?;
    query::object::<AclToken>(call, &SCOPES, |view| {
        let token = accessor.and_then(|accessor| view.acl_token(&accessor));
        shape_with_secret(&**control, view, token.ok_or_else(|| Error::not_found(MISSING))?)
    })
    .await
}

async fn delete(call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let accessor: Option<AclTokenId> = id.parse().ok();
    must_own(&call, accessor)?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let accessor = accessor.filter(|id| view.acl_token(id).is_some());
    let accessor = accessor.ok_or_else(|| Error::invalid(format!("Cannot delete nonexistent tokens: {MISSING}")))?;
    let index = change(&call, commands::ChangeAcl::DeleteTokens { accessors: vec![accessor] }).await?.index;
    Ok(call.done_at(index))
}

async fn create(mut call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let given: AclToken = call.json().await?;
    call.note_subject(&given.name);
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let accessor = id_or_new(&given.accessor_id, "AccessorID")?;
    let id = AclTokenId::from_uuid(accessor);
    if view.acl_token(&id).is_some() {
        return write_update(&call, &view, id, given).await;
    }
    write_new(&call, &view, id, &given).await
}

async fn write_new(call: &Call, view: &View, id: AclTokenId, given: &AclToken) -> Result<Response, Error> {
    if !call.params.get("hash").is_empty() {
        return Err(Error::new(Kind::Conflict, "the token with this hash does not exist"));
    }
    let created = token_time(view);
    let expires = expiry(call, given, created)?;
    let token = NewToken { id, secret: id_or_new(given.secret_id.reveal(), "SecretID")?, created, expires };
    write(call, commands::ChangeAcl::CreateToken(token.seal(call, definition(view, given)?)?), id).await
}

async fn update(mut call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let given: AclToken = call.json().await?;
    if !given.accessor_id.is_empty() && given.accessor_id != id {
        return Err(Error::invalid("ACL token accessor ID does not match request path"));
    }
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let id = id.parse().map_err(|_| Error::not_found(MISSING))?;
    // A token that was read from a cluster has an index. Writing it back must not undo its deletion.
    let is_upload = !given.secret_id.reveal().is_empty() && given.create_index == 0;
    if is_upload && view.acl_token(&id).is_none() {
        return write_new(&call, &view, id, &given).await;
    }
    write_update(&call, &view, id, given).await
}

async fn write_update(call: &Call, view: &View, id: AclTokenId, given: AclToken) -> Result<Response, Error> {
    let stored = view.acl_token(&id).ok_or_else(|| Error::not_found(MISSING))?;
    if given.global != stored.global {
        return Err(Error::invalid("cannot toggle global mode of an ACL token"));
    }
    let expires = Some(given.expiration_time.0).filter(|time| !time.is_none());
    if expires.is_some() && expires != stored.expires {
        return Err(Error::invalid("cannot update the expiration time of an ACL token"));
    }
    let Definition { name, kind, policies, roles, global: _ } = definition(view, &given)?;
    let token = StoredToken { name, kind, policies, roles, ..StoredToken::clone(stored) };
    let stored_hash = |state: &State| shape(state, state.acl_token(&id)?).ok().map(|stored| stored.hash);
    let index = call.put_hashed(commands::SettingWrite::Token(token), &stored_hash).await?;
    written(call, id, index).await
}

/// Proposes the change of a token, and answers with the token.
async fn write(call: &Call, wanted: commands::ChangeAcl, id: AclTokenId) -> Result<Response, Error> {
    written(call, id, change(call, wanted).await?.index).await
}

/// Answers with a token that was written at `index`.
async fn written(call: &Call, id: AclTokenId, index: StateIndex) -> Result<Response, Error> {
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let token = view.acl_token(&id).ok_or_else(|| Error::not_found(MISSING))?;
    call.written(&shape_with_secret(&**control, &view, token)?, index)
}

/// A UUID that the caller has chosen, or a random one.
fn id_or_new(given: &str, field: &str) -> Result<Uuid, Error> {
    match given {
        "" => Ok(Uuid::new_v4()),
        // The text may be a secret, so the message leaves it out.
        text => Uuid::try_parse(text).map_err(|_| Error::invalid(format!("{field} must be a UUID"))),
    }
}

/// The fields of a token that an administrator sets.
pub(super) struct Definition {
    pub(super) name: String,
    pub(super) kind: AclTokenKind,
    pub(super) policies: Vec<String>,
    pub(super) roles: Vec<AclRoleId>,
    pub(super) global: bool,
}

fn definition(state: &State, given: &AclToken) -> Result<Definition, Error> {
    if given.name.chars().count() > MAX_NAME {
        return Err(Error::invalid(format!("token name too long: the limit is {MAX_NAME} characters")));
    }
    let has_grants = !given.policies.is_empty() || !given.roles.is_empty();
    let kind = match (given.r#type.as_str(), has_grants) {
        ("client", true) => AclTokenKind::Client,
        ("client", false) => return Err(Error::invalid("client token missing policies or roles")),
        ("management", false) => AclTokenKind::Management,
        ("management", true) => {
            return Err(Error::invalid("management token cannot be associated with policies or roles"));
        }
        (_, _) => return Err(Error::invalid("token type must be client or management")),
    };
    let roles = given.roles.iter().map(|link| role(state, link)).collect::<Result<_, _>>()?;
    let name = given.name.clone();
    let policies = given.policies.clone();
    Ok(Definition { name, kind, policies, roles, global: given.global })
}

/// The role that a request names by ID or name.
fn role(state: &State, link: &AclTokenRoleLink) -> Result<AclRoleId, Error> {
    let found = state.acl_roles().find(|role| match link.id.as_str() {
        "" => role.name == link.name,
        id => role.id.to_string() == id,
    });
    let wanted = if link.id.is_empty() { &link.name } else { &link.id };
    found.map(|role| role.id).ok_or_else(|| Error::invalid(format!("cannot find role {wanted}")))
}

/// When a new token expires.
fn expiry(call: &Call, given: &AclToken, created: Timestamp) -> Result<Option<Timestamp>, Error> {
    let expires = match (given.expiration_time.0, given.expiration_ttl.0) {
        (time, Nanos::ZERO) if time.is_none() => return Ok(None),
        (time, Nanos::ZERO) => time,
        (time, ttl) if time.is_none() => created.plus(ttl),
        (_, _) => return Err(Error::invalid("set either ExpirationTime or ExpirationTTL, not both")),
    };
    let settings = &call.agent.info.acl;
    let min = Nanos::from(settings.min_expiration);
    let max = Nanos::from(settings.max_expiration);
    let ttl = expires.since(created);
    if ttl < min || ttl > max {
        let (side, bound) = if ttl < min { ("less", min) } else { ("more", max) };
        return Err(Error::invalid(format!(
            "expiration time cannot be {side} than {bound} in the future (was {ttl}): the agent's `acl` block permits {min} to {max}"
        )));
    }
    Ok(Some(expires))
}

/// The parts of a new token that are not an administrator's decision.
struct NewToken {
    id: AclTokenId,
    secret: Uuid,
    created: Timestamp,
    expires: Option<Timestamp>,
}

impl NewToken {
    fn seal(self, call: &Call, definition: Definition) -> Result<StoredToken, Error> {
        let Definition { name, kind, policies, roles, global } = definition;
        let text = self.secret.to_string();
        Ok(StoredToken {
            accessor: self.id,
            secret_hash: hash_of(&text),
            secret: call.agent.control()?.seal(&context(&self.id), text.as_bytes())?,
            name,
            kind,
            policies,
            roles,
            global,
            created: self.created,
            expires: self.expires,
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        })
    }
}

/// Creates a token for a login, and answers with it.
pub(super) async fn issue(call: &Call, definition: Definition, ttl: Nanos) -> Result<Response, Error> {
    let created = token_time(&*call.agent.control()?.view(Consistency::Linearizable).await?);
    let new = NewToken {
        id: AclTokenId::from_uuid(Uuid::new_v4()),
        secret: Uuid::new_v4(),
        created,
        expires: Some(created.plus(ttl)),
    };
    let id = new.id;
    write(call, commands::ChangeAcl::CreateToken(new.seal(call, definition)?), id).await
}

/// Fails unless the caller has shown that it operates this server: it is on the same machine, or knows a secret there.
fn must_be_operator(call: &mut Call) -> Result<AclBootstrapFiles, Error> {
    let files = call.agent.control()?.acl_bootstrap_files();
    let sent = hash_of(token_of(call.request_mut().headers()));
    let has_secret = files.secret.as_ref().is_some_and(|secret| hash_of(secret.reveal()) == sent);
    if !has_secret && !call.is_from_this_machine() && !call.agent.info.acl.remote_bootstrap {
        let message = "Permission denied: the first ACL token is only given on a server's own machine, over 127.0.0.1 or \
                       ::1. From elsewhere, send the secret in `<data_dir>/server/bootstrap-secret` as token";
        return Err(Error::new(Kind::Forbidden, message));
    }
    Ok(files)
}

async fn bootstrap(mut call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let files = must_be_operator(&mut call)?;
    let request: AclBootstrapRequest = call.json_if_any().await?.unwrap_or_default();
    let secret = id_or_new(request.bootstrap_secret.reveal(), "BootstrapSecret")?;
    let token = first_token(&call, secret).await?;
    let id = token.accessor;
    write(&call, commands::ChangeAcl::Bootstrap { token, reset: files.reset }, id).await
}

/// A management token, from which all others come.
async fn first_token(call: &Call, secret: Uuid) -> Result<StoredToken, Error> {
    call.agent.control()?.wait_for_keys().await;
    let new = NewToken { id: AclTokenId::from_uuid(Uuid::new_v4()), secret, created: now(), expires: None };
    let name = "Bootstrap Token".to_owned();
    let kind = AclTokenKind::Management;
    let control = call.agent.control()?;
    // The replication would delete a global token that the authoritative region lacks.
    let global = authority(&**control, &*control.view(Consistency::Stale).await?).is_none();
    new.seal(call, Definition { name, kind, policies: Vec::new(), roles: Vec::new(), global })
}

async fn close(mut call: Call) -> Result<Response, Error> {
    if call.caller().accessor().is_none() {
        must_be_operator(&mut call)?;
    }
    let token = first_token(&call, Uuid::new_v4()).await?;
    let id = token.accessor;
    let control = Arc::clone(call.agent.control()?);
    let JobPolicies { policies, warnings } = job_policies::attach(&call).await?;
    let index = control.close_cluster(token).await?;
    let view = control.view(Consistency::Stale).await?;
    let token = view.acl_token(&id).ok_or_else(|| Error::not_found(MISSING))?;
    let token = shape_with_secret(&*control, &view, token)?;
    let policies = policies.iter().map(orch_api::acl::AclPolicy::of).collect();
    call.written(&ClosedCluster { token, agents: certified_agents(&view), policies, warnings }, index)
}
