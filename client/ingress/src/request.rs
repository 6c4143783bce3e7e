//! An HTTP request as the client has sent it, and as an instance gets it.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::RawFd;
use std::sync::Arc;

use ::http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, HOST, TRANSFER_ENCODING, VARY};
use ::http::uri::{PathAndQuery, Scheme};
use ::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use orch_ingress_tags::{IpStrategy, Subject};
use orch_proxy::backend::Backend;
use orch_proxy::body::RequestBody;
use orch_proxy::headers::{for_instance, is_forwarding_header, is_usual_connection, take_upgrade};

use crate::table::{Route, Service, Table};
use crate::{Config, path};

const FORWARDED: HeaderName = ::http::header::FORWARDED;
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REPLACED_PATH: HeaderName = HeaderName::from_static("x-replaced-path");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// A connection of a client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Connection {
    /// Position of the entry point in the configuration.
    pub(crate) entry_point: usize,
    pub(crate) is_tls: bool,
    pub(crate) client: SocketAddr,
    /// The proxy's address that the client has connected to.
    pub(crate) own: SocketAddr,
    /// Valid while the connection's own task runs. Requests of HTTP/2 have tasks that may outlive it.
    pub(crate) socket: Option<RawFd>,
}

impl Connection {
    pub(crate) fn has_hung_up(&self) -> bool {
        self.socket.is_some_and(orch_host::sockets::has_hung_up)
    }
}

/// A connection that carries requests, with the values of headers that are the same for all of them.
#[derive(Debug)]
pub(crate) struct HttpConnection {
    pub(crate) from: Connection,
    sender: HeaderValue,
}

impl HttpConnection {
    pub(crate) fn new(from: Connection) -> Self {
        Self { from, sender: address_value(from.client.ip().to_canonical().to_string()) }
    }
}

/// Addresses, and lists of them that came in headers, are valid values.
fn address_value(text: String) -> HeaderValue {
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
}

/// A validated and normalised request. All attempts share it.
pub(crate) struct ClientRequest {
    pub(crate) method: Method,
    pub(crate) path: PathAndQuery,
    pub(crate) headers: HeaderMap,
    /// In lower case, without a port.
    pub(crate) host: String,
    pub(crate) body: RequestBody,
    pub(crate) upgrade: Option<OnUpgrade>,
    /// The client, also behind another proxy.
    pub(crate) client: IpAddr,
    pub(crate) scheme: &'static str,
}

impl ClientRequest {
    pub(crate) fn new(
        mut request: Request<Incoming>,
        connection: &HttpConnection,
        config: &Config,
    ) -> Result<Self, StatusCode> {
        let from = &connection.from;
        let upgrade = take_upgrade(&mut request);
        let (parts, body) = request.into_parts();
        let body = RequestBody::new(body, &parts);
        let mut headers = parts.headers;
        let hosts = headers.get_all(HOST).iter().count();
        // Request smuggling: the instance could see the end of the request elsewhere than the proxy.
        if hosts > 1 || headers.contains_key(CONTENT_LENGTH) && headers.contains_key(TRANSFER_ENCODING) {
            return Err(StatusCode::BAD_REQUEST);
        }
        // The host of a target in absolute form takes precedence over `Host` (RFC 9112, 3.2.2).
        if let Some(authority) = parts.uri.authority() {
            let without_user = authority.as_str().rsplit('@').next().unwrap_or_default();
            headers.insert(HOST, HeaderValue::from_str(without_user).map_err(|_| StatusCode::BAD_REQUEST)?);
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let path = parts.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let path = path::normalize(path).ok_or(StatusCode::BAD_REQUEST)?;
        let host = host_name(host);
        if parts.version == Version::HTTP_2 {
            join_cookies(&mut headers);
        }
        if upgrade.is_none() && headers.get_all(CONNECTION).iter().all(is_usual_connection) {
            // Most requests have no other header of one hop, and can then be passed on without a copy.
            headers.remove(CONNECTION);
        }
        let client = from.client.ip().to_canonical();
        let scheme = if from.is_tls { "https" } else { "http" };
        let mut request = Self { method: parts.method, path, headers, host, body, upgrade, client, scheme };
        request.set_forwarded(connection, config);
        Ok(request)
    }

    /// Tells the instance about the client. The client's own forwarding headers are dropped, unless it is a trusted proxy.
    fn set_forwarded(&mut self, connection: &HttpConnection, config: &Config) {
        let mut path = connection.sender.clone();
        let mut client = connection.sender.clone();
        let host = self.headers.get(HOST).cloned().unwrap_or_else(|| HeaderValue::from_static(""));
        if config.trusts(self.client) {
            if let Some(claimed) = self.believe_forwarded(config) {
                (path, client) = (claimed, address_value(self.client.to_string()));
            }
        } else {
            let claims: Vec<_> = self.headers.keys().filter(|name| is_forwarding_header(name)).cloned().collect();
            claims.into_iter().for_each(|name| drop(self.headers.remove(name)));
        }
        let port = self.port();
        self.headers.entry(X_FORWARDED_HOST).or_insert(host);
        self.headers.entry(X_FORWARDED_PORT).or_insert_with(|| match port {
            80 => HeaderValue::from_static("80"),
            443 => HeaderValue::from_static("443"),
            port => port.into(),
        });
        self.headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(self.scheme));
        self.headers.insert(X_FORWARDED_FOR, path);
        self.headers.insert(X_REAL_IP, client);
    }

    /// The port that the client has connected to. Behind a NAT or another proxy, that is not the listener's.
    pub(crate) fn port(&self) -> u16 {
        let written = self.authority().rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        written.unwrap_or(if self.scheme == "https" { 443 } else { 80 })
    }

    /// Host and port as the client has written them.
    pub(crate) fn authority(&self) -> &str {
        self.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
    }

    /// Takes client and scheme from the headers of a trusted proxy. Returns the new `X-Forwarded-For`, if there was one.
    fn believe_forwarded(&mut self, config: &Config) -> Option<HeaderValue> {
        self.headers.remove(FORWARDED);
        self.headers.remove(X_FORWARDED_PREFIX);
        if self.headers.get(X_FORWARDED_PROTO).is_some_and(|proto| proto == "https") {
            self.scheme = "https";
        }
        let sender = self.client;
        let claimed = self.headers.get_all(X_FORWARDED_FOR).iter().filter_map(|value| value.to_str().ok());
        let claimed: Vec<_> = claimed.flat_map(|value| value.split(',')).map(str::trim).collect();
        // The client is the last address that is not a trusted proxy's. It may have forged the addresses before its own.
        let addresses = claimed.iter().rev().map_while(|part| part.parse::<IpAddr>().ok());
        let client = addresses.clone().find(|address| !config.trusts(*address)).or_else(|| addresses.last());
        self.client = client.map_or(sender, |client| client.to_canonical());
        (!claimed.is_empty()).then(|| address_value(format!("{}, {sender}", claimed.join(", "))))
    }

    /// The client according to a middleware's strategy.
    pub(crate) fn client_by(&self, strategy: &IpStrategy) -> Option<IpAddr> {
        let forwarded = self.headers.get(X_FORWARDED_FOR).and_then(|value| value.to_str().ok()).unwrap_or_default();
        // The last entry is the sender, which this proxy has added. Only a trusted sender has entries before it.
        strategy.address(self.client, forwarded.rsplit_once(',').map_or("", |(received, _)| received))
    }

    pub(crate) fn route<'t>(&self, table: &'t Table, from: &Connection) -> Result<&'t Route, StatusCode> {
        let subject = Subject {
            host: &self.host,
            path: &path::decoded(self.path.path()),
            query: self.path.query().unwrap_or_default(),
            method: self.method.as_str(),
            headers: &self.headers,
            client: self.client,
        };
        let route = table.find(from.entry_point, from.is_tls, &subject).ok_or(StatusCode::NOT_FOUND)?;
        if route.router.rule.is_too_long(&subject) { Err(StatusCode::URI_TOO_LONG) } else { Ok(route) }
    }

    /// The instance that the client's cookie names.
    pub(crate) fn preferred(&self, service: &Service) -> Option<Arc<Backend>> {
        let name = &service.target.sticky.as_ref()?.name;
        let cookies = self.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let (_, value) = pairs.into_iter().find(|(key, _)| key == name)?;
        service.candidates.backends.iter().find(|backend| backend.cookie == value).cloned()
    }

    /// Whether sending the request twice does no harm.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.method.is_idempotent() && self.body.is_empty()
    }
}

/// HTTP/2 may have a header for each cookie, HTTP/1.1 has one for all.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// The host of an authority, in lower case.
fn host_name(authority: &str) -> String {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => host,
        _ => authority,
    };
    host.trim_end_matches('.').to_ascii_lowercase()
}

/// The request as an instance gets it, without the body. It borrows from the client's request until something changes.
#[derive(Debug)]
pub(crate) struct Outgoing<'a> {
    pub(crate) path: Cow<'a, PathAndQuery>,
    pub(crate) headers: Cow<'a, HeaderMap>,
    /// In the order of the middlewares.
    pub(crate) response: Vec<ResponseChange>,
    is_path_replaced: bool,
}

/// A middleware's change of the response.
#[derive(Debug)]
pub(crate) enum ResponseChange {
    /// An empty value removes the header.
    Set(HeaderName, HeaderValue),
    VaryByOrigin,
}

impl<'a> Outgoing<'a> {
    /// The request as an instance gets it if no middleware changes it.
    pub(crate) fn new(request: &'a ClientRequest) -> Self {
        let headers = for_instance(&request.headers, request.upgrade.is_some());
        Self { path: Cow::Borrowed(&request.path), headers, response: Vec::new(), is_path_replaced: false }
    }

    /// The scheme in `X-Forwarded-Proto`, which an earlier middleware may have set.
    pub(crate) fn forwarded_scheme(&self) -> Option<&str> {
        self.headers.get(X_FORWARDED_PROTO)?.to_str().ok().filter(|scheme| ["http", "https"].contains(scheme))
    }

    /// Replaces the path, and keeps the query.
    pub(crate) fn set_path(&mut self, path: &str) {
        let slash = if path.starts_with('/') { "" } else { "/" };
        let query = self.path.query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(path) = format!("{slash}{}{query}", path::escaped(path)).parse() {
            self.path = Cow::Owned(path);
        }
    }

    /// Like [`Self::set_path`], and tells the instance the former one.
    pub(crate) fn replace_path(&mut self, path: &str) {
        if let Ok(former) = HeaderValue::from_str(self.path.path()) {
            if !self.is_path_replaced {
                // Instances read the first value, which must not be a claim of the client.
                self.headers.to_mut().remove(X_REPLACED_PATH);
            }
            self.headers.to_mut().append(X_REPLACED_PATH, former);
        }
        self.is_path_replaced = true;
        self.set_path(path);
    }

    /// Removes a prefix of the decoded path. Returns whether the path had it.
    pub(crate) fn strip(&mut self, prefix: &str) -> bool {
        let Some(rest) = path::strip_prefix(self.path.path(), prefix) else { return false };
        // Rules have read an escaped slash as the end of the prefix, so it becomes the root.
        let rest = ["%2F", "%2f"].iter().find_map(|slash| rest.strip_prefix(slash)).unwrap_or(rest);
        // Without `/a`, the path `/a../b` would lead out of what the route serves.
        let rest = path::without_dots(rest);
        if let Ok(prefix) = HeaderValue::from_bytes(prefix.as_bytes()) {
            self.headers.to_mut().append(X_FORWARDED_PREFIX, prefix);
        }
        self.set_path(&rest);
        true
    }

    /// Removes the client's own values of headers that the instance believes. `is_believed` gets names with `-` for `_`,
    /// which CGI and its successors do not tell apart.
    pub(crate) fn remove_claimed(&mut self, is_believed: impl Fn(&str) -> bool) {
        let is_claimed = |name: &&HeaderName| *name != HOST && is_believed(&name.as_str().replace('_', "-"));
        let claimed: Vec<_> = self.headers.keys().filter(is_claimed).cloned().collect();
        claimed.into_iter().for_each(|name| drop(self.headers.to_mut().remove(name)));
    }

    /// Changes a response on its way back through the middlewares, the last one first.
    pub(crate) fn change_response(&self, headers: &mut HeaderMap) {
        for change in self.response.iter().rev() {
            match change {
                ResponseChange::Set(name, value) => set(headers, name, value),
                ResponseChange::VaryByOrigin => {
                    let mut names =
                        headers.get_all(VARY).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
                    if !names.any(|name| name.trim_ascii().eq_ignore_ascii_case(b"origin")) {
                        headers.append(VARY, HeaderValue::from_static("Origin"));
                    }
                }
            }
        }
    }

    /// The request for an instance that speaks HTTP/2.
    pub(crate) fn to_http2(
        &self,
        original: &ClientRequest,
        service: &Service,
        address: &str,
    ) -> Option<Request<RequestBody>> {
        let is_https = service.target.scheme == orch_ingress_tags::Scheme::Https;
        let mut headers = self.headers.as_ref().clone();
        let host = headers.remove(HOST).filter(|host| !host.is_empty());
        let uri = Uri::builder().scheme(if is_https { Scheme::HTTPS } else { Scheme::HTTP });
        let uri = uri.authority(host.as_ref().map_or(address.as_bytes(), HeaderValue::as_bytes));
        let mut request = Request::new(original.body.clone());
        *request.method_mut() = original.method.clone();
        *request.uri_mut() = uri.path_and_query(self.path.as_ref().clone()).build().ok()?;
        *request.headers_mut() = headers;
        Some(request)
    }
}

/// Sets a header, or removes it if the value is empty.
pub(crate) fn set(headers: &mut HeaderMap, name: &HeaderName, value: &HeaderValue) {
    if value.is_empty() {
        headers.remove(name);
    } else {
        headers.insert(name, value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_without_port_and_case() {
        for (authority, host) in
            [("A.b:80", "a.b"), ("a.b.", "a.b"), ("[::1]:80", "[::1]"), ("[::1]", "[::1]"), ("", "")]
        {
            assert_eq!(host_name(authority), host);
        }
    }
}
