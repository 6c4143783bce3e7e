//! Forwarding requests to the region that serves them. That region checks the caller's token.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Uri};
use orch_model::StateIndex;
use orch_model::region::Region;
use orch_state::State;
use serde_json::Value;
use tokio::time::Instant;

use super::region_rollout::OfferedRollout;
use super::{Answerer, tunnel};
use crate::access::{Access, Door, permit_region};
use crate::call::{Call, INDEX, Shared};
use crate::control::{Consistency, ControlPlane, Scope, Table};
use crate::error::{Error, Kind};
use crate::protocol::body::field;
use crate::route::Home;
use crate::{Request, Response};

/// Each region that forwards a request adds this header.
const HOP: HeaderName = HeaderName::from_static("x-orch-region-hop");

/// A request goes to the region that it names, and perhaps on to the authoritative one.
const MAX_HOPS: usize = 2;

/// How long the answer to a write in the authoritative region waits until this region has the change, too.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The region whose records this one replicates. `None` until the first replication, so that an operator can prepare it.
pub(crate) fn authority<'a>(control: &dyn ControlPlane, state: &'a State) -> Option<&'a Arc<Region>> {
    state.region(control.authoritative_region()?).filter(|region| region.replicated.is_some())
}

/// Forwards a request to the region `name`, through a server if this agent is none.
pub(crate) async fn forward(shared: &Shared, name: &str, mut request: Request) -> Result<Response, Error> {
    let agent = &shared.agent;
    let Some(control) = &agent.control else { return tunnel(shared, request).await };
    let mut region = control.view(Consistency::Stale).await?.region(name).cloned();
    if region.is_none() {
        // It may have joined a moment ago.
        region = control.view(Consistency::Linearizable).await.ok().and_then(|view| view.region(name).cloned());
    }
    let region = region.ok_or_else(|| Error::other_region(name, &agent.info.region))?;
    if request.headers().get_all(HOP).iter().count() >= MAX_HOPS {
        return Err(Error::invalid("the request goes in circles: give all regions the same `authoritative_region`"));
    }
    if region.description.is_open {
        let (caller, _) =
            shared.callers.caller(Door::of(&request), Access::Management, request.headers(), None).await?;
        permit_region(caller.acl(), &region.description)?;
    }
    request.headers_mut().append(HOP, HeaderValue::from_static("1"));
    *request.uri_mut() = with_region(request.uri(), name)?;
    shared.upgrades.forward(None, request, |request| control.region_http(&region.description, request)).await
}

/// `uri` with `name` as its only parameter `region`.
fn with_region(uri: &Uri, name: &str) -> Result<Uri, Error> {
    let others = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).filter(|(key, _)| key != "region");
    let query =
        form_urlencoded::Serializer::new(String::new()).extend_pairs(others).append_pair("region", name).finish();
    format!("{}?{query}", uri.path()).parse().map_err(|_| Error::invalid("the request's address is too long"))
}

/// Forwards an authorised request whose `home` is another region. `name` is the value of the path's parameter.
pub(crate) async fn to_home(mut call: Call, home: Home, name: &str) -> Result<Answerer, Error> {
    let control = Arc::clone(call.agent.control()?);
    let view = control.view(Consistency::Stale).await?;
    if view.regions().next().is_none() || call.extension::<OfferedRollout>().is_some() {
        return Ok(Answerer::Here(call));
    }
    let authority = authority(&*control, &view);
    let region = match home {
        Home::Requested => None,
        Home::OfJob => {
            let body = call.peek_json().await?;
            region_of_job(&body, call.params.get("region"), &call.agent.info.region, &view)
        }
        Home::Authority => authority,
        Home::OfToken | Home::OfLogin(_) if authority.is_none() => None,
        Home::OfToken => {
            let body = call.peek_json().await?;
            authority.filter(|_| is_about_global_token(&body, name, &view))
        }
        Home::OfLogin(kind) => {
            let body = call.peek_json().await?;
            let method = match text(&body, "AuthMethodName") {
                "" => view.default_auth_method(kind),
                name => view.auth_method(name),
            };
            authority.filter(|_| method.is_some_and(|method| method.global))
        }
    };
    let Some(region) = region.map(|region| &region.description) else { return Ok(Answerer::Here(call)) };
    let has_local_token =
        call.caller().accessor().and_then(|id| view.acl_token(&id)).is_some_and(|token| !token.global);
    let name = region.name.clone();
    let shared = Arc::clone(&call.shared);
    if has_local_token && !region.is_open {
        let message = format!("Permission denied: region {name:?} answers this request, so it takes a global token");
        return Err(Error::new(Kind::Forbidden, message));
    }
    drop(view);
    let response = forward(&shared, &name, call.into_request()).await?;
    let written = response.headers().get(INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
    if let Some(written) = written.filter(|_| home != Home::OfJob && response.status().is_success()) {
        wait_for_replication(&*control, &name, StateIndex(written)).await;
    }
    Ok(Answerer::Forwarded(response))
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or_default()
}

/// The joined region for the job in `body`; `None` for this one. The handler refuses regions that are not joined.
fn region_of_job<'a>(body: &Value, requested: &str, own: &str, state: &'a State) -> Option<&'a Arc<Region>> {
    let job = field(body, "Job");
    if let Some(regions) = field(field(job, "Multiregion"), "Regions").as_array() {
        let names = || regions.iter().map(|region| text(region, "Name"));
        let joined = names().filter_map(|name| state.region(name));
        return joined.min_by_key(|region| region.absence.is_some()).filter(|_| names().all(|name| name != own));
    }
    [requested, text(body, "Region"), text(job, "Region")]
        .into_iter()
        .find(|name| !name.is_empty())
        .and_then(|name| state.region(name))
}

fn is_about_global_token(body: &Value, accessor: &str, state: &State) -> bool {
    let accessor = if accessor.is_empty() { text(body, "AccessorID") } else { accessor };
    match accessor.parse().ok().and_then(|accessor| state.acl_token(&accessor)) {
        Some(stored) => stored.global,
        None => *field(body, "Global") == Value::Bool(true),
    }
}

/// Lets a caller read its own write. The write has succeeded even if the replication lags.
async fn wait_for_replication(control: &dyn ControlPlane, region: &str, index: StateIndex) {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    let scopes = [Scope::Table(Table::Regions)];
    while let Ok(view) = control.view(Consistency::Stale).await {
        if view.region(region).is_none_or(|region| region.replicated >= Some(index)) || Instant::now() >= deadline {
            return;
        }
        control.wait(&scopes, view.newest(&scopes), deadline).await;
    }
}

#[cfg(test)]
mod tests {
    use orch_model::Timestamp;
    use orch_model::region::RegionDescription;
    use orch_state::commands::ChangeRegion;
    use orch_state::{Command, Entry, RULES, apply};

    use super::*;

    #[test]
    fn a_job_that_names_the_region_global_goes_there_if_that_is_joined() {
        let body = serde_json::json!({"Job": {"Region": "global"}});
        let mut state = State::default();
        assert_eq!(region_of_job(&body, "", "east", &state), None);
        let description = RegionDescription { name: "global".into(), ..RegionDescription::default() };
        let join = Command::ChangeRegion(Box::new(ChangeRegion::Join { description, token: None }));
        apply(&mut state, 1, &Entry::new(RULES, Timestamp(1), join));
        assert_eq!(region_of_job(&body, "", "east", &state), state.region("global"));
        assert_eq!(region_of_job(&body, "east", "east", &state), None, "the request's own region takes precedence");
    }

    #[test]
    fn a_forwarded_request_names_only_its_target_region() {
        let uri = "/v1/job/a%2Fb?regio%6E=west&filter=a+%26+b&region=x".parse().unwrap();
        assert_eq!(with_region(&uri, "e&st").unwrap(), "/v1/job/a%2Fb?filter=a+%26+b&region=e%26st");
    }
}
