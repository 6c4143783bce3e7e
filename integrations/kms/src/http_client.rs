//! Requests to key management services.

use std::time::Duration;

use http::HeaderMap;
use orch_http_client::{StandbyRedirects, builder, cause, parse_url};
use reqwest::{Client, Method, Url};
use serde_json::Value;

use crate::InvalidSettings;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Size limit of a response: more than any response about one key.
const MAX_RESPONSE: usize = 64 << 10;

/// The longest message of a service that is repeated.
const MAX_MESSAGE: usize = 300;

pub(crate) struct HttpClient {
    pub(crate) http: Client,
    /// Only Vault has standbys. The redirects of other services are errors.
    pub(crate) redirects: Option<StandbyRedirects>,
}

/// A request with its body.
pub(crate) struct Call<'a> {
    pub(crate) url: &'a str,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl HttpClient {
    /// A client for requests to `url`.
    pub(crate) fn new(url: &str) -> Result<Self, InvalidSettings> {
        let unusable = |problem: String| InvalidSettings(format!("cannot be used: {problem}"));
        let url = parse_url(url).map_err(|error| unusable(error.0))?;
        let http = builder(&url, TIMEOUT).build().map_err(|error| unusable(cause(&error)))?;
        Ok(Self { http, redirects: None })
    }

    /// Sends a request and returns the JSON of a successful response.
    pub(crate) async fn post(&self, call: Call<'_>) -> Result<Value, String> {
        let Call { url, headers, body } = call;
        let host = Url::parse(url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default();
        let failed = |reason: String| format!("no response from {host}: {reason}");
        let request = self.http.request(Method::POST, url).headers(headers).body(body);
        let sent = match &self.redirects {
            Some(redirects) => redirects.send(request).await,
            None => request.send().await.map_err(|error| cause(&error)),
        };
        let mut response = sent.map_err(failed)?;
        let status = response.status();
        let mut received = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| failed(cause(&error)))? {
            received.extend_from_slice(&chunk);
            if received.len() > MAX_RESPONSE {
                return Err(format!("{host} sent an endless response"));
            }
        }
        let json: Option<Value> = serde_json::from_slice(&received).ok();
        match json {
            Some(json) if status.is_success() => Ok(json),
            Some(json) => Err(format!("{host} answered with status {}: {}", status.as_u16(), message(&json))),
            None => Err(format!("{host} answered with status {} and no JSON", status.as_u16())),
        }
    }
}

/// A service's error message about a failed request.
fn message(response: &Value) -> String {
    let text = |path: &str| response.pointer(path).and_then(Value::as_str);
    let found = ["/errors/0", "/error/message", "/error_description", "/message", "/Message", "/error", "/__type"]
        .into_iter()
        .find_map(text);
    found.unwrap_or("no reason given").chars().filter(|c| !c.is_control()).take(MAX_MESSAGE).collect()
}

/// The text at `path` of a response.
pub(crate) fn text(response: &Value, path: &str) -> Result<String, String> {
    let found = response.pointer(path).and_then(Value::as_str);
    found.map(str::to_owned).ok_or_else(|| format!("the response lacks {path}"))
}
