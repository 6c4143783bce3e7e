//! Follows the redirect with which a standby of Vault names the active node.

use std::sync::Arc;
use std::time::Duration;

use http::header::{HOST, LOCATION};
use reqwest::{Request, RequestBuilder, Response, Url};
use tokio::sync::Mutex;

use crate::{Endpoint, TlsSettings, cause, connect};

/// Sends requests to a cluster whose standbys may redirect them instead of forwarding them.
///
/// One redirect is followed, with method, body and credentials. The active node is verified with the same TLS settings
/// as the standby, and a redirect from HTTPS to HTTP is an error.
#[derive(Debug)]
pub struct StandbyRedirects {
    tls: TlsSettings,
    timeout: Duration,
    /// The origin of the last redirect, and the connection to it.
    active: Mutex<Option<(String, Arc<Endpoint>)>>,
}

impl StandbyRedirects {
    pub fn new(tls: TlsSettings, timeout: Duration) -> Self {
        Self { tls, timeout, active: Mutex::default() }
    }

    /// Sends a request. An error is the reason why there is no response.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, String> {
        let (http, request) = request.build_split();
        let request = request.map_err(|error| cause(&error))?;
        let copy = request.try_clone();
        let response = http.execute(request).await.map_err(|error| cause(&error))?;
        let (Some(location), Some(mut copy)) = (location(&response), copy) else { return Ok(response) };
        let Ok(target) = Url::parse(location) else {
            // A relative redirect, such as a redirect to a path without double slashes.
            *copy.url_mut() = same_origin(copy.url(), location).ok_or("it redirects to an invalid address")?;
            return http.execute(copy).await.map_err(|error| cause(&error));
        };
        let origin = target.origin().ascii_serialization();
        let followed = self.follow(copy, &target, &origin).await;
        followed.map_err(|problem| format!("it redirects to {origin}: {problem}"))
    }

    async fn follow(&self, mut request: Request, target: &Url, origin: &str) -> Result<Response, String> {
        if request.url().scheme() == "https" && target.scheme() != "https" {
            return Err("a redirect from HTTPS to HTTP is not followed".to_owned());
        }
        let active = self.endpoint(origin).await?;
        let url = request.url_mut();
        url.clone_from(&active.url);
        url.set_path(target.path());
        url.set_query(target.query());
        request.headers_mut().remove(HOST);
        request.headers_mut().extend(active.headers.clone());
        active.http.execute(request).await.map_err(|error| cause(&error))
    }

    /// The standby's client cannot be reused: with a `server_name`, it reaches only the standby.
    async fn endpoint(&self, origin: &str) -> Result<Arc<Endpoint>, String> {
        let mut active = self.active.lock().await;
        if let Some((_, endpoint)) = active.as_ref().filter(|(known, _)| known == origin) {
            return Ok(Arc::clone(endpoint));
        }
        let address = origin.to_owned();
        let tls = self.tls.clone();
        let timeout = self.timeout;
        let opened = tokio::task::spawn_blocking(move || connect(&address, &tls, timeout)).await;
        let endpoint = Arc::new(opened.map_err(|error| error.to_string())?.map_err(|error| error.0)?);
        *active = Some((origin.to_owned(), Arc::clone(&endpoint)));
        Ok(endpoint)
    }
}

fn location(response: &Response) -> Option<&str> {
    let is_redirect = [301, 302, 307, 308].contains(&response.status().as_u16());
    response.headers().get(LOCATION).filter(|_| is_redirect)?.to_str().ok()
}

fn same_origin(base: &Url, relative: &str) -> Option<Url> {
    base.join(relative).ok().filter(|url| url.origin() == base.origin())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_redirect_from_https_to_http_is_not_followed() {
        let redirects = StandbyRedirects::new(TlsSettings::default(), Duration::from_secs(1));
        let request = Request::new(http::Method::GET, "https://127.0.0.1:1/v1/a".parse().unwrap());
        let target = "http://127.0.0.1:1/v1/a".parse().unwrap();
        let error = redirects.follow(request, &target, "http://127.0.0.1:1").await.unwrap_err();
        assert_eq!(error, "a redirect from HTTPS to HTTP is not followed");
    }

    #[test]
    fn a_relative_redirect_stays_with_its_server() {
        let base = "https://a.example/v1//b".parse().unwrap();
        assert_eq!(same_origin(&base, "/v1/b").unwrap().as_str(), "https://a.example/v1/b");
        assert_eq!(same_origin(&base, "//other.example/v1/b"), None);
    }
}
