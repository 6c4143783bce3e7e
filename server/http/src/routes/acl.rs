//! Access control: policies, and what the caller may do.

use std::sync::Arc;

use bytes::Bytes;
use orch_acl::Policy;
use orch_admission::task_variables::policies_of;
use orch_api::Blob;
use orch_api::acl::{AclPolicy, AclPolicyListStub, CallerPermissions, CallerTask, PolicyText};
use orch_model::acl::{ANONYMOUS, AclPolicy as StoredPolicy};
use orch_model::error_code::ErrorCode;
use orch_state::{Command, State, commands};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::Response;
use crate::access::denied;
use crate::call::check_and_set::{CREATE, HASH};
use crate::call::{Call, query};
use crate::control::{Scope, Table};
use crate::error::Error;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Route};

const POLICIES: [Scope; 3] =
    [Scope::Table(Table::AclPolicies), Scope::Table(Table::AclRoles), Scope::Table(Table::AclTokens)];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/acl/policies",
            Access::Token,
            "List policies; without a management token, those of the token",
            all,
        )
        .lists::<AclPolicyListStub>(),
        Route::get("/v1/acl/policy/self", Access::Token, "Read the policies of the token", own)
            .reads::<Vec<AclPolicy>>(),
        Route::get(
            "/v1/acl/policy/{policy_name}",
            Access::Token,
            "Read a policy; needs `management` unless the token has it",
            read_policy,
        )
        .reads::<AclPolicy>(),
        Route::put("/v1/acl/policy/{policy_name}", Access::Management, "Create or update a policy", put)
            .at_home(Home::Authority)
            .params(&[CREATE, HASH])
            .takes::<AclPolicy>(),
        Route::delete("/v1/acl/policy/{policy_name}", Access::Management, "Delete a policy", delete)
            .at_home(Home::Authority),
        Route::get(
            "/v1/orch/acl/permissions",
            Access::Caller,
            "Read what the token of the request permits",
            permissions,
        )
        .reads::<CallerPermissions>(),
    ]
}

/// Fails while access control is off.
pub(crate) fn must_be_enabled(call: &Call) -> Result<(), Error> {
    if call.agent.is_secured() {
        Ok(())
    } else {
        Err(Error::invalid("ACL support disabled").with_code(ErrorCode::AclDisabled))
    }
}

/// Fails while requests need no token. In a private cluster, the owner's token can be read and handed to a browser.
pub(crate) fn must_check_tokens(call: &Call) -> Result<(), Error> {
    if call.agent.is_private() && !call.caller().is_unchecked() { Ok(()) } else { must_be_enabled(call) }
}

/// Proposes a change of access control.
pub(crate) async fn change(call: &Call, change: commands::ChangeAcl) -> Result<orch_state::Committed, Error> {
    call.propose(Command::ChangeAcl(Box::new(change))).await
}

/// A hash of a record's content, by which clients notice changes.
pub(crate) fn hash<T: Serialize>(content: &T) -> Result<Blob, Error> {
    let digest = Sha256::digest(to_value(content)?.to_string());
    Ok(Blob(Bytes::copy_from_slice(&digest)))
}

/// The policies that the caller has, by name.
fn own_policies(call: &Call, state: &State) -> Vec<Arc<StoredPolicy>> {
    let caller = call.caller();
    if call.agent.is_private() {
        return Vec::new();
    }
    if let Some(workload) = caller.workload() {
        return policies_of(state, workload).cloned().collect();
    }
    match caller.accessor().and_then(|accessor| state.acl_token(&accessor)) {
        Some(token) => state.policies_of_token(token).into_iter().cloned().collect(),
        None => state.acl_policy(ANONYMOUS).cloned().into_iter().collect(),
    }
}

/// The policies that the caller may read.
fn readable(call: &Call, state: &State) -> Vec<Arc<StoredPolicy>> {
    if call.acl().is_management() { state.acl_policies().cloned().collect() } else { own_policies(call, state) }
}

fn shape(policy: &StoredPolicy) -> Result<AclPolicy, Error> {
    let mut shape = AclPolicy::of(policy);
    shape.hash = hash(&(&policy.name, &policy.description, &policy.rules, &shape.job_acl))?;
    // A policy that a newer server has accepted may have rules that this one does not know.
    let parsed = Policy::parse(&policy.name, &policy.rules).ok();
    shape.rules_json = parsed.map(|parsed| to_value(&parsed)).transpose()?;
    Ok(shape)
}

async fn all(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::list::<AclPolicyListStub>(&call, &POLICIES, |view, read| {
        let mut found = readable(&call, view).iter().map(|policy| shape(policy)).collect::<Result<Vec<_>, _>>()?;
        found.retain(|policy| policy.name.starts_with(&read.prefix));
        let rows = Rows {
            key: &|policy: &AclPolicy| Key::Text(policy.name.clone()),
            full: &to_value,
            fields: field_names::<AclPolicy>(),
            row: &|policy| policy.clone().stub(),
        };
        page(read, found, &rows)
    })
    .await
}

async fn own(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::list::<AclPolicy>(&call, &POLICIES, |view, _| {
        let own = own_policies(&call, view);
        own.iter().map(|policy| shape(policy)).collect::<Result<Vec<_>, _>>().map(Page::whole)
    })
    .await
}

async fn read_policy(call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::object::<AclPolicy>(&call, &POLICIES, |view| {
        match readable(&call, view).iter().find(|policy| policy.name == name) {
            Some(policy) => shape(policy),
            None if call.acl().is_management() => Err(Error::not_found("ACL policy not found")),
            None => Err(denied()),
        }
    })
    .await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let mut given: AclPolicy = call.json().await?;
    if given.name.is_empty() {
        given.name = name;
    } else if given.name != name {
        return Err(Error::invalid("ACL policy name does not match request path"));
    }
    let policy = given.to_model();
    policy.check().map_err(Error::invalid)?;
    crate::call::hcl::check_size(&[&policy.rules])?;
    Policy::parse(&policy.name, &policy.rules)
        .map_err(|error| Error::invalid(format!("failed to parse rules of the policy:\n{error}")))?;
    let stored_hash = |state: &State| shape(state.acl_policy(&given.name)?).ok().map(|stored| stored.hash);
    let index = call.put_hashed(commands::SettingWrite::Policy(policy), &stored_hash).await?;
    Ok(call.done_at(index))
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let index = change(&call, commands::ChangeAcl::DeletePolicy { name }).await?.index;
    Ok(call.done_at(index))
}

async fn permissions(call: Call) -> Result<Response, Error> {
    must_check_tokens(&call)?;
    query::object(&call, &POLICIES, |view| {
        let caller = call.caller();
        let text = |policy: &Arc<StoredPolicy>| PolicyText { name: policy.name.clone(), rules: policy.rules.clone() };
        Ok(CallerPermissions {
            management: caller.acl().is_management(),
            accessor_id: caller.accessor().map(|accessor| accessor.to_string()).unwrap_or_default(),
            expiration_time: caller.expires().unwrap_or_default().into(),
            policies: own_policies(&call, view).iter().map(text).collect(),
            task: caller.workload().map(|workload| CallerTask {
                namespace: workload.namespace.clone(),
                job_id: workload.job_id.clone(),
                group: workload.group.clone(),
                task: workload.task.clone(),
            }),
        })
    })
    .await
}
