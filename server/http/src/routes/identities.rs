//! Tokens of tasks, and the public keys with which others verify them.

use std::cmp::Reverse;
use std::sync::Arc;

use orch_api::identity::IdentityToken;
use orch_identity::{Claims, Holder, Workload, claims_of, extra_claims, key_set};
use orch_model::allocation::ServiceKey;
use orch_model::identity::{API_AUDIENCE, SigningAlgorithm};
use orch_model::ids::Secret;
use orch_model::job::{Task, WorkloadIdentity};
use orch_model::{Allocation, Timestamp};
use serde_json::{Value, json};

use super::workload::permitted_alloc;
use crate::Response;
use crate::call::Call;
use crate::clock::now;
use crate::control::Consistency;
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::protocol::ids;
use crate::route::{Access, Prerequisite, Route, text};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/.well-known/jwks.json", Access::Anyone, "The public keys of workload identities (JWKS)", keys)
            .needs(Prerequisite::Cluster)
            .answers::<Value>(),
        Route::get(
            "/.well-known/openid-configuration",
            Access::Anyone,
            "OpenID Connect discovery for workload identities; needs `oidc_issuer` in the configuration",
            discovery,
        )
        .answers::<Value>(),
    ]
}

/// Routes for clients.
pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/internal/allocation/{alloc_id}/identities",
            Access::NodeSecret,
            "New tokens for a task or service of an allocation",
            tokens,
        )
        .params(&[
            text("node_id", "The node that asks"),
            text("task", "Name of the task"),
            text("names", "Names of the identities, with commas in between"),
            text("service", "Key of a service, in place of a task"),
            text("consul", "If `true`, the identity for a login to Consul in place of `names`, if there is one"),
        ])
        .answers::<Vec<IdentityToken>>(),
    ]
}

/// Others, such as AWS, accept RSA only. For tokens that come back to the servers, a smaller and faster signature will do.
fn algorithm(identity: &WorkloadIdentity) -> SigningAlgorithm {
    if identity.audience == [API_AUDIENCE] { SigningAlgorithm::EdDsa } else { SigningAlgorithm::Rs256 }
}

fn identity_of<'a>(task: &'a Task, name: &str) -> Option<&'a WorkloadIdentity> {
    task.identity.iter().chain(&task.identities).find(|identity| identity.name == name)
}

/// The tokens that a client asks for.
struct Wanted<'a> {
    /// For a service of a group, its first task: extra claims may refer to one.
    task: &'a Task,
    /// The name of the service, if they are for one.
    service: Option<String>,
    identities: Vec<WorkloadIdentity>,
}

fn wanted<'a>(call: &Call, alloc: &'a Allocation) -> Result<Wanted<'a>, Error> {
    let missing = |what: &str, name: &str| Error::not_found(format!("the allocation has no {what} {name:?}"));
    let group = alloc.task_group().ok_or_else(|| missing("group", alloc.group_name()))?;
    let consul = &call.agent.info.consul_identities;
    let key = call.params.get("service");
    let name = call.params.get("task");
    if !key.is_empty() {
        // Its name may have variables, which the client reports.
        let instance =
            alloc.service_instances().find(|instance| key.parse().map(ServiceKey) == Ok(instance.report.key));
        let instance = instance.ok_or_else(|| missing("service", key))?;
        let task = instance.task.or(group.tasks.first()).ok_or_else(|| missing("task", name))?;
        let identities = consul.of_service(instance.task, instance.service).into_iter().collect();
        return Ok(Wanted { task, service: Some(instance.name()), identities });
    }
    let task = group.task(name).ok_or_else(|| missing("task", name))?;
    let identities = if call.params.get("consul") == "true" {
        consul.of_task(group, task).into_iter().collect()
    } else {
        let named = |name| {
            identity_of(task, name)
                .cloned()
                .ok_or_else(|| Error::not_found(format!("the task has no identity {name:?}")))
        };
        call.params.get("names").split(',').map(named).collect::<Result<_, _>>()?
    };
    Ok(Wanted { task, service: None, identities })
}

async fn tokens(call: Call, id: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    let id = ids::parse(&id, "alloc not found")?;
    let alloc = permitted_alloc(&call, &control.view(Consistency::Linearizable).await?, id)?;
    let Wanted { task, service, identities } = wanted(&call, &alloc)?;
    let holder = service.as_deref().map_or(Holder::Task(&task.name), Holder::Service);
    let view = control.view(Consistency::Stale).await?;
    let node = view.node(&alloc.node_id).map(Arc::as_ref);
    let info = &call.agent.info;
    let workload = Workload { alloc: &alloc, task, node, region: &info.region };
    let namespace = view.namespace(&alloc.job.namespace).map(Arc::clone).unwrap_or_default();
    let mut tokens = Vec::new();
    for identity in &identities {
        let name = identity.name.as_str();
        let signer = call.signers.signer(&**control, algorithm(identity)).await?;
        let mut claims = claims_of(&alloc, holder, identity, &info.region, info.oidc_issuer.as_deref(), now());
        claims.extra_claims = extra_claims(&namespace, identity, &workload);
        let vault = info.admission.vaults.iter().filter(|vault| vault.identity_name() == name);
        let vault_claims = vault.flat_map(|vault| &vault.extra_claims);
        claims.extra_claims.extend(vault_claims.map(|(name, value)| (name.clone(), workload.interpolate(value))));
        let token = signer.sign(&claims).map_err(|error| Error::internal(error.to_string()))?;
        tokens.push(issued(name, token, &claims));
    }
    call.answer(&tokens)
}

fn issued(name: &str, token: String, claims: &Claims) -> IdentityToken {
    let time = |seconds: i64| Timestamp(seconds * 1_000_000_000).into();
    IdentityToken {
        name: name.to_owned(),
        token: Secret::new(token),
        issue_time: time(claims.iat),
        expiration_time: claims.exp.map(time).unwrap_or_default(),
    }
}

async fn keys(call: Call) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    // Others fetch the keys before the first token exists.
    for algorithm in [SigningAlgorithm::EdDsa, SigningAlgorithm::Rs256] {
        call.signers.signer(&**control, algorithm).await?;
    }
    let view = control.view(Consistency::Stale).await?;
    let mut keys: Vec<_> = view.signing_keys().map(Arc::as_ref).collect();
    // Some verifiers try only the first key, and know only RSA.
    keys.sort_by_key(|key| (key.algorithm != SigningAlgorithm::Rs256, Reverse(key.create_index)));
    let keys = key_set(keys).map_err(|error| Error::internal(error.to_string()))?;
    call.answer(&keys)
}

async fn discovery(call: Call) -> Result<Response, Error> {
    let issuer = call.agent.info.oidc_issuer.as_deref();
    let issuer = issuer.ok_or_else(|| Error::not_found("`oidc_issuer` is not set in the `server` block"))?;
    call.answer(&json!({
        "issuer": issuer,
        "jwks_uri": format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')),
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["RS256", "EdDSA"],
    }))
}
