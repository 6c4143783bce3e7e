//! Middlewares: what happens to a request between its route and an instance.
//!
//! [`orch_ingress_tags`] reads each middleware in the tags as one or more [`Action`]s. To add a middleware, add its action
//! there, and its arm in [`MiddlewareRunner::run`]. A middleware of more than a few lines has a file in this folder.

mod basic_auth;
mod cors;
mod forward_auth;
mod limits;
mod passwords;
mod redirect;

use std::borrow::Cow;
use std::sync::Arc;

use ::http::StatusCode;
use ::http::header::{AUTHORIZATION, STRICT_TRANSPORT_SECURITY};
use orch_ingress_tags::Action;
use percent_encoding::percent_decode_str;

use self::forward_auth::AuthClient;
use self::limits::Limits;
use self::passwords::Passwords;
use crate::request::{ClientRequest, Outgoing, ResponseChange, set};
use crate::response::{Reply, refusal, too_long};
use crate::table::Route;
use crate::traffic::Exchange;
use crate::{Config, path};

/// Applies the middlewares of routes. It holds the state that they keep between requests, for all threads.
pub(crate) struct MiddlewareRunner {
    passwords: Passwords,
    pub(crate) forward_auth: AuthClient,
    limits: Limits,
}

impl MiddlewareRunner {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        Self { passwords: Passwords::default(), forward_auth: AuthClient::new(config), limits: Limits::default() }
    }

    /// Returns the request as an instance gets it. An error is the response of a middleware that ends the request.
    pub(crate) async fn apply<'a>(
        &self,
        request: &'a ClientRequest,
        route: &Route,
        exchange: &mut Exchange,
    ) -> Result<Outgoing<'a>, Box<Reply>> {
        let mut outgoing = Outgoing::new(request);
        for action in &route.router.actions {
            if let Err(mut reply) = self.run(action, request, route, exchange, &mut outgoing).await {
                outgoing.change_response(reply.headers_mut());
                return Err(reply);
            }
        }
        // A path that was cut in the middle of a segment, such as `/a../b`, must not lead out of what the route serves.
        if matches!(&outgoing.path, Cow::Owned(changed) if path::climbs(changed.path())) {
            return Err(refusal(StatusCode::BAD_REQUEST));
        }
        Ok(outgoing)
    }

    /// Each action sees the request as the previous action has left it.
    async fn run(
        &self,
        action: &Action,
        request: &ClientRequest,
        route: &Route,
        exchange: &mut Exchange,
        outgoing: &mut Outgoing<'_>,
    ) -> Result<(), Box<Reply>> {
        // The futures of logins are boxed, so that they do not enlarge the future of every request.
        match action {
            Action::RedirectScheme { scheme, port, permanent } => {
                redirect::to_scheme(request, outgoing, scheme, *port, *permanent)?;
            }
            Action::RedirectRegex { pattern, replacement, permanent } => {
                redirect::by_pattern(request, outgoing, pattern, replacement, *permanent)?;
            }
            Action::Redirect { code, url } => redirect::as_fabio(request, outgoing, url, *code)?,
            Action::Respond(status) => return Err(refusal(StatusCode::from_u16(*status).unwrap_or_default())),
            Action::BasicAuth { users, realm, keeps_header, user_header } => {
                let user = Box::pin(basic_auth::authenticate(&self.passwords, &outgoing.headers, users)).await;
                let user = user.ok_or_else(|| basic_auth::challenge(realm))?;
                outgoing.remove_claimed(|name| name == user_header.as_str().replace('_', "-"));
                set(outgoing.headers.to_mut(), user_header, &user);
                if !keeps_header {
                    outgoing.headers.to_mut().remove(AUTHORIZATION);
                }
            }
            Action::ForwardAuth(settings) => {
                Box::pin(self.forward_auth.authorize(&request.method, &route.name, settings, outgoing)).await?;
            }
            Action::AllowClients(networks, strategy) => {
                let client = request.client_by(strategy);
                if !client.is_some_and(|client| networks.iter().any(|network| network.contains(&client))) {
                    return Err(refusal(StatusCode::FORBIDDEN));
                }
            }
            Action::RateLimit(limit, strategy) => {
                self.limits.check_rate(request.client_by(strategy), &route.name, *limit)?
            }
            Action::MaxOpenRequests(most) => exchange.permits.push(self.limits.admit(&route.name, *most)?),
            Action::MaxBodyBytes(limit) => {
                if !request.body.limit(*limit) {
                    return Err(refusal(StatusCode::PAYLOAD_TOO_LARGE));
                }
            }
            Action::StripPrefix(prefixes) => {
                let _was_stripped = prefixes.iter().any(|prefix| outgoing.strip(prefix));
            }
            Action::StripPrefixRegex(patterns) => {
                let decoded = percent_decode_str(outgoing.path.path()).decode_utf8_lossy();
                let mut found = patterns.iter().map(|pattern| Ok(pattern.for_length(decoded.len())?.find(&decoded)));
                let found = found.find_map(Result::transpose).transpose().map_err(too_long)?;
                if let Some(prefix) = found.map(|prefix| prefix.as_str().to_owned()) {
                    outgoing.strip(&prefix);
                }
            }
            Action::AddPrefix(prefix) => {
                outgoing.set_path(&format!("{}{}", prefix.trim_end_matches('/'), outgoing.path.path()));
            }
            Action::ReplacePath(path) => outgoing.replace_path(path),
            Action::ReplacePathRegex { pattern, replacement } => {
                if let Cow::Owned(path) = pattern.replace_all(outgoing.path.path(), replacement).map_err(too_long)? {
                    outgoing.replace_path(&path);
                }
            }
            Action::RequestHeader(name, value) => set(outgoing.headers.to_mut(), name, value),
            Action::ResponseHeader(name, value) => {
                outgoing.response.push(ResponseChange::Set(name.clone(), value.clone()))
            }
            Action::StrictTransport { value, is_forced } => {
                if *is_forced || request.scheme == "https" {
                    outgoing.response.push(ResponseChange::Set(STRICT_TRANSPORT_SECURITY, value.clone()));
                }
            }
            Action::Cors(settings) => cors::apply(&request.method, settings, outgoing)?,
        }
        Ok(())
    }
}
