//! Binding rules: what logins permit.

use std::collections::BTreeMap;

use orch_api::acl_login::AclBindingRule;
use orch_model::acl_login::{AuthMethodConfig, BindingKind, BindingRule};
use orch_model::ids::AclBindingRuleId;
use orch_model::{StateIndex, Timestamp};
use orch_state::commands::ChangeLogin;
use uuid::Uuid;

use super::acl::{hash, must_be_enabled};
use super::acl_auth_methods::change;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::list::filter::Filter;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::BindingRules)];
const MISSING: &str = "ACL binding rule not found";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/acl/binding-rules", Access::Management, "List binding rules", all).lists::<AclBindingRule>(),
        Route::put("/v1/acl/binding-rule", Access::Management, "Create a binding rule", |call| {
            put(call, String::new())
        })
        .at_home(Home::Authority)
        .takes::<AclBindingRule>()
        .answers::<AclBindingRule>(),
        Route::get("/v1/acl/binding-rule/{rule_id}", Access::Management, "Read a binding rule", read_binding_rule)
            .reads::<AclBindingRule>(),
        Route::put("/v1/acl/binding-rule/{rule_id}", Access::Management, "Update a binding rule", put)
            .at_home(Home::Authority)
            .takes::<AclBindingRule>()
            .answers::<AclBindingRule>(),
        Route::delete("/v1/acl/binding-rule/{rule_id}", Access::Management, "Delete a binding rule", delete)
            .at_home(Home::Authority),
    ]
}

fn shape(rule: &BindingRule) -> Result<AclBindingRule, Error> {
    let mut shape = AclBindingRule::of(rule);
    shape.hash = hash(&(&rule.description, &rule.auth_method, &rule.selector, &shape.bind_type, &rule.name))?;
    Ok(shape)
}

async fn all(call: Call) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    query::list::<AclBindingRule>(&call, &SCOPES, |view, read| {
        let mut found = view.binding_rules().map(|rule| shape(rule)).collect::<Result<Vec<_>, _>>()?;
        found.retain(|rule| rule.id.starts_with(&read.prefix));
        let rows = Rows {
            key: &|rule: &AclBindingRule| Key::Text(rule.id.clone()),
            full: &to_value,
            fields: field_names::<AclBindingRule>(),
            row: &AclBindingRule::clone,
        };
        page(read, found, &rows)
    })
    .await
}

async fn read_binding_rule(call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let id = id.parse().map_err(|_| Error::not_found(MISSING))?;
    query::object(&call, &SCOPES, |view| shape(view.binding_rule(&id).ok_or_else(|| Error::not_found(MISSING))?)).await
}

async fn put(mut call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let given: AclBindingRule = call.json().await?;
    if !id.is_empty() && !given.id.is_empty() && given.id != id {
        return Err(Error::invalid("ACL binding rule ID does not match request path"));
    }
    let id = if given.id.is_empty() { id } else { given.id };
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let id: AclBindingRuleId = match id.parse() {
        Ok(id) if view.binding_rule(&id).is_some() => id,
        Err(_) if id.is_empty() => AclBindingRuleId::from_uuid(Uuid::new_v4()),
        Ok(_) | Err(_) => return Err(Error::not_found(MISSING)),
    };
    // The method of a rule never changes.
    let auth_method = view.binding_rule(&id).map_or(given.auth_method, |stored| stored.auth_method.clone());
    let claims = view.auth_method(&auth_method).map(|method| method.config.clone());
    drop(view);
    let kind = BindingKind::parse(&given.bind_type);
    let rule = BindingRule {
        id,
        description: given.description,
        auth_method,
        selector: given.selector,
        kind: kind.ok_or_else(|| Error::invalid("the bind type of a rule must be role, policy or management"))?,
        name: given.bind_name,
        create_time: Timestamp::default(),
        modify_time: Timestamp::default(),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    };
    rule.check().map_err(Error::invalid)?;
    if let Some(claims) = claims {
        check_claims(&rule, &claims).map_err(Error::invalid)?;
    }
    let index = change(&call, ChangeLogin::PutRule(rule)).await?.index;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    call.written(&shape(view.binding_rule(&id).ok_or_else(|| Error::not_found(MISSING))?)?, index)
}

/// Refuses a rule about claims that its auth method does not read: a condition such as `!=` would hold for everybody.
fn check_claims(rule: &BindingRule, config: &AuthMethodConfig) -> Result<(), String> {
    let has = |claims: &BTreeMap<String, String>, name: &String| claims.values().any(|known| known == name);
    let is_known = |path: &[String]| match path {
        [kind, name, ..] if kind == "value" => has(&config.claims, name),
        [kind, name, ..] if kind == "list" => has(&config.list_claims, name),
        [kind] => ["value", "list"].contains(&kind.as_str()),
        _ => false,
    };
    let unknown = |name: &str| {
        let method = &rule.auth_method;
        format!("the auth method {method:?} reads no claim as {name:?}: see its ClaimMappings and ListClaimMappings")
    };
    if !rule.selector.is_empty() {
        let selector = Filter::parse_condition(&rule.selector).map_err(|error| format!("invalid selector: {error}"))?;
        if let Some(name) = selector.unknown_selector(&is_known) {
            return Err(format!("invalid selector: {}", unknown(&name)));
        }
    }
    let mut variables = rule.name.split("${").skip(1).filter_map(|rest| rest.split_once('}')).map(|(name, _)| name);
    let is_missing = |name: &&str| !is_known(&name.split('.').map(str::to_owned).collect::<Vec<_>>());
    variables.find(is_missing).map_or(Ok(()), |name| Err(format!("invalid BindName: {}", unknown(name))))
}

async fn delete(call: Call, id: String) -> Result<Response, Error> {
    must_be_enabled(&call)?;
    let id = id.parse().map_err(|_| Error::not_found(MISSING))?;
    let index = change(&call, ChangeLogin::DeleteRule { id }).await?.index;
    Ok(call.done_at(index))
}
