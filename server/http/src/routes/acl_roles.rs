//! Roles of access control: named sets of policies.

use std::sync::Arc;

use orch_api::acl::AclRole;
use orch_model::StateIndex;
use orch_model::acl::AclRole as StoredRole;
use orch_model::ids::AclRoleId;
use orch_state::{State, commands};
use uuid::Uuid;

use super::acl::{change, hash, must_be_enabled};
use crate::Response;
use crate::access::denied;
use crate::call::check_and_set::{CREATE, HASH};
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Route};

const SCOPES: [Scope; 2] = [Scope::Table(Table::AclRoles), Scope::Table(Table::AclTokens)];
const MISSING: &str = "ACL role not found";

pub(crate) fn routes() -> Vec<Route> {
    const READ: &str = "Read a role; needs `management` unless the token has it";
    vec![
        Route::get("/v1/acl/roles", Access::Token, "List roles; without a management token, those of the token", all)
            .lists::<AclRole>(),
        Route::put("/v1/acl/role", Access::Management, "Create a role", |call| put(call, String::new()))
            .at_home(Home::Authority)
            .params(&[CREATE, HASH])
            .takes::<AclRole>()
            .answers::<AclRole>(),
        Route::get("/v1/acl/role/{role_id}", Access::Token, READ, |call, id| {
            read_role(call, move |role| role.id.to_string() == id)
        })
        .reads::<AclRole>(),
        Route::get("/v1/acl/role/name/{role_name}", Access::Token, READ, |call, name| {
            read_role(call, move |role| role.name == name)
        })
        .reads::<AclRole>(),
        Route::put("/v1/acl/role/{role_id}", Access::Management, "Update a role", put)
            .at_home(Home::Authority)
            .params(&[CREATE, HASH])
            .takes::<AclRole>()
            .answers::<AclRole>(),
        Route::delete("/v1/acl/role/{role_id}", Access::Management, "Delete a role", delete).at_home(Home::Authority),
    ]
}

fn shape(role: &StoredRole) -> Result<AclRole, Error> {
    let mut shape = AclRole::of(role);
    shape.hash = hash(&(&role.name, &role.description, &role.policies))?;
    Ok(shape)
}

/// The roles that the caller may read.
fn readable(call: &Call, state: &State) -> Vec<Arc<StoredRole>> {
    if call.acl().is_management() {
        return state.acl_roles().cloned().collect();
    }
    let token = call.caller().accessor().and_then(|accessor| state.acl_token(&accessor));
    token.iter().flat_map(|token| &token.roles).filter_map(|id| state.acl_role(id)).cloned().collect()
}

async fn all(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::list::<AclRole>(&call, &SCOPES, |view, read| {
        let mut found = readable(&call, view).iter().map(|role| shape(role)).collect::<Result<Vec<_>, _>>()?;
        found.retain(|role| role.id.starts_with(&read.prefix));
        found.sort_by(|a, b| a.id.cmp(&b.id));
        let rows = Rows {
            key: &|role: &AclRole| Key::Text(role.id.clone()),
            full: &to_value,
            fields: field_names::<AclRole>(),
            row: &AclRole::clone,
        };
        page(read, found, &rows)
    })
    .await
}

async fn read_role(call: Call, is_wanted: impl Fn(&StoredRole) -> bool) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::object::<AclRole>(&call, &SCOPES, |view| match readable(&call, view).iter().find(|role| is_wanted(role)) {
        Some(role) => shape(role),
        None if call.acl().is_management() => Err(Error::not_found(MISSING)),
        None => Err(denied()),
    })
    .await
}

async fn put(mut call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let given: AclRole = call.json().await?;
    call.note_subject(&given.name);
    if !id.is_empty() && !given.id.is_empty() && given.id != id {
        return Err(Error::invalid("ACL role ID does not match request path"));
    }
    let id = if given.id.is_empty() { id } else { given.id };
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let id: AclRoleId = match id.parse() {
        Ok(id) if view.acl_role(&id).is_some() => id,
        Err(_) if id.is_empty() => AclRoleId::from_uuid(Uuid::new_v4()),
        Ok(_) | Err(_) => return Err(Error::not_found(MISSING)),
    };
    drop(view);
    let mut policies: Vec<String> = given.policies.into_iter().map(|link| link.name).collect();
    policies.sort_unstable();
    policies.dedup();
    let name = given.name;
    let description = given.description;
    let indexes = StateIndex(0);
    let role = StoredRole { id, name, description, policies, create_index: indexes, modify_index: indexes };
    role.check().map_err(Error::invalid)?;
    let stored_hash = |state: &State| shape(state.acl_role(&id)?).ok().map(|stored| stored.hash);
    let index = call.put_hashed(commands::SettingWrite::Role(role), &stored_hash).await?;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    call.written(&shape(view.acl_role(&id).ok_or_else(|| Error::not_found(MISSING))?)?, index)
}

async fn delete(call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let id = id.parse().map_err(|_| Error::not_found(MISSING))?;
    let index = change(&call, commands::ChangeAcl::DeleteRole { id }).await?.index;
    Ok(call.done_at(index))
}
