//! Permissions that last: a response that is sent for long ends with the permission to get it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::HttpBody as _;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use orch_model::ids::Secret;
use orch_node_api::AccessMode;
use orch_state::{Scope, Table};
use tokio::time::Instant;

use super::caller::Caller;
use super::resolve::{Credentials, Resolver};
use super::{Access, Target, denied};
use crate::clock::now;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::{Body, Response};

/// Changes of these may end a permission.
const SCOPES: [Scope; 3] =
    [Scope::Table(Table::AclTokens), Scope::Table(Table::AclPolicies), Scope::Table(Table::AclRoles)];

/// Shortest time between two questions to a server.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);
/// Longest time between two checks.
const LONGEST_WAIT: Duration = Duration::from_secs(600);

/// The permission to get the response to a request.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    callers: Arc<Resolver>,
    /// The cluster's mode when the request arrived.
    mode: AccessMode,
    access: Access,
    target: Target,
    credentials: Credentials,
    /// The token itself, on agents that ask a server about it.
    secret: Secret<String>,
    caller: Caller,
}

impl Lease {
    pub(crate) fn new(
        callers: Arc<Resolver>,
        mode: AccessMode,
        access: Access,
        target: Target,
        (caller, credentials): (Caller, Credentials),
        secret: &str,
    ) -> Self {
        let secret = Secret::new(if callers.agent.control.is_some() { String::new() } else { secret.to_owned() });
        Self { callers, mode, access, target, credentials, secret, caller }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Whether the request needed no token when it arrived, but would need one now.
    pub(crate) fn was_open_until_now(&self) -> bool {
        self.caller.is_unchecked() && self.access != Access::Anyone && self.callers.agent.access_mode() > self.mode
    }

    /// The caller as of now; an error if it may no longer get the response.
    pub(crate) async fn renew(&mut self) -> Result<(), Error> {
        if !self.caller.is_checked() {
            return Ok(());
        }
        let agent = &self.callers.agent;
        let caller = match (&agent.control, &agent.local) {
            (Some(control), _) => {
                let view = control.view(Consistency::Stale).await?;
                self.callers.in_state(&view, &self.credentials)?
            }
            (None, Some(local)) => {
                self.callers.remote.caller(local.as_ref(), &self.credentials, self.secret.reveal()).await?
            }
            (None, None) => return Err(denied()),
        };
        if !self.access.permits(&caller, &self.target) {
            return Err(denied());
        }
        self.caller = caller;
        Ok(())
    }

    /// Returns once the permission has ended.
    pub(crate) async fn ended(mut self) {
        if !self.caller.is_checked() {
            return self.closed().await;
        }
        loop {
            let seen = match &self.callers.agent.control {
                Some(control) => control.view(Consistency::Stale).await.ok().map(|view| view.newest(&SCOPES)),
                None => None,
            };
            match self.renew().await {
                Err(error) if error.kind() == Kind::Forbidden => return,
                // Without an answer the permission stands, unless its token expires.
                Err(_) if self.caller.expires().is_some_and(|expires| expires <= now()) => return,
                Ok(()) | Err(_) => {}
            }
            let left = self.caller.expires().map_or(LONGEST_WAIT, |expires| expires.since(now()).to_std());
            match (&self.callers.agent.control, seen) {
                (Some(control), Some(seen)) => {
                    control.wait(&SCOPES, seen, Instant::now() + left.min(LONGEST_WAIT)).await;
                }
                (Some(_) | None, _) => tokio::time::sleep(left.min(self.callers.remote.ttl).max(SHORTEST_WAIT)).await,
            }
        }
    }

    /// Returns once the request would need a token.
    async fn closed(self) {
        if !self.caller.is_unchecked() || self.access == Access::Anyone {
            return std::future::pending().await;
        }
        while !self.was_open_until_now() {
            match &self.callers.agent.control {
                Some(control) => {
                    // An upgraded cluster that turns private stores the owner's token.
                    let scopes = [Scope::Table(Table::Enrolment), Scope::Table(Table::AclTokens)];
                    let Ok(seen) = control.view(Consistency::Stale).await.map(|view| view.newest(&scopes)) else {
                        return;
                    };
                    if !self.was_open_until_now() {
                        control.wait(&scopes, seen, Instant::now() + LONGEST_WAIT).await;
                    }
                }
                None => tokio::time::sleep(self.callers.remote.ttl.max(SHORTEST_WAIT)).await,
            }
        }
    }

    /// Ends the body of `response` with the permission, if it is sent as it comes into being.
    pub(crate) fn limit(self, response: Response) -> Response {
        let may_end = self.caller.is_checked() || self.caller.is_unchecked();
        if !may_end || response.body().size_hint().exact().is_some() {
            return response;
        }
        response.map(|body| Body::from_stream(until(body.into_data_stream(), self.ended())))
    }
}

/// The items of `body`, with an error as the last one if `end` comes first.
fn until(
    body: impl Stream<Item = Result<Bytes, axum::Error>> + Send + 'static,
    end: impl Future<Output = ()> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, axum::Error>> + Send + 'static {
    let parts = Some((Box::pin(body), Box::pin(end)));
    stream::unfold(parts, |parts| async {
        let (mut body, mut end) = parts?;
        tokio::select! {
            biased;
            () = &mut end => Some((Err(axum::Error::new(denied())), None)),
            next = body.next() => next.map(|next| (next, Some((body, end)))),
        }
    })
}
