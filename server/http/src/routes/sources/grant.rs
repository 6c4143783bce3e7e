//! The rights that a source gets from whoever applies it. Whoever can push gets them too.

use orch_acl::VariableCapability;
use orch_model::apps::Grant;
use orch_model::gitops::{SourceSettings, is_allowed_url};
use orch_state::State;

use crate::call::Call;
use crate::error::{Error, Kind};

pub(super) fn of_caller(call: &Call, state: &State, settings: &SourceSettings) -> Result<Option<Grant>, Error> {
    let caller = call.caller();
    let of_operator = Grant { policies: settings.policies.clone(), is_of_operator: true, ..Grant::default() };
    if caller.is_owner() {
        // Without access control they count for nothing, but they keep the source working when it begins.
        return Ok(Some(of_operator).filter(|grant| !grant.policies.is_empty()));
    }
    if caller.acl().is_management() {
        if let Some(name) = settings.policies.iter().find(|name| state.acl_policy(name).is_none()) {
            return Err(Error::invalid(format!("there is no policy {name:?}")));
        }
        if settings.policies.is_empty() {
            return Err(Error::invalid(
                "push access to the repository grants the rights of the source, so a management token must choose them with -policy: \
                 write `namespace \"default\" { policy = \"write\" }` into deploy.hcl, run `orch acl policy apply deploy \
                 deploy.hcl`, and add `-policy deploy`",
            ));
        }
        return Ok(Some(of_operator));
    }

    let forbidden = |reason: &str| Error::new(Kind::Forbidden, format!("Permission denied: {reason}"));
    let token = caller.accessor().and_then(|accessor| state.acl_token(&accessor));
    let token = token.ok_or_else(|| forbidden("a source takes the policies of a token, so it needs one"))?;
    // A part of the caller's policies could be more than all of them, which may have a `deny`.
    if !settings.policies.is_empty() || !settings.namespaces.is_empty() {
        return Err(forbidden("only a management token can set -policy and -namespaces"));
    }
    if !is_allowed_url(&settings.url, call.agent.control()?.allowed_urls()) {
        return Err(forbidden("the URL is not below one of the servers' `gitops_urls`"));
    }
    let path = &settings.credentials;
    if !path.is_empty()
        && !caller.acl().allows_variable(call.params.namespace().as_str(), path, VariableCapability::Read)
    {
        return Err(forbidden("the token may not read the variable with the credentials"));
    }
    Ok(Some(Grant { policies: token.policies.clone(), roles: token.roles.clone(), ..Grant::default() }))
}
