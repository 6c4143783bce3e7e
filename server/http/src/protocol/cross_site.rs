//! Protection against web pages: DNS rebinding and cross-site request forgery.
//!
//! A browser lets every page send requests to agents on its machine and network. Without ACLs such a request could run
//! programs. Two checks prevent that; clients other than browsers pass both.

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderName, HeaderValue, header};

use crate::Request;
use crate::error::{Error, Kind};

/// Relation between the page that sends a request and its target. Browsers set it; pages cannot.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Placeholder for an origin that the browser withholds.
const ANOTHER: &str = "another site";

/// Origins that any site can produce, for example from a sandboxed frame. They cannot be allowed.
const UNNAMED: [&str; 3] = ["null", "", ANOTHER];

/// Marker for requests over a loopback address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OverLoopback;

/// Accepted `Host` names and `Origin`s, besides `localhost` and IP addresses.
#[derive(Debug, Clone, Default)]
pub struct AllowedHosts {
    /// Names of the agent and its machine. Other programs may serve pages under them, so such pages may only read.
    pub own_names: Vec<String>,
    /// Hosts from the configuration, with a port unless it is the default. Their pages may write.
    pub configured: Vec<String>,
    /// The configured `Access-Control-Allow-Origin`. If it names one origin, the pages of that origin may write.
    pub cors_origin: Option<String>,
}

impl AllowedHosts {
    /// Rejects requests that a page of another site may have sent; `changes` marks a write.
    ///
    /// Removes the checked headers from accepted requests: agents that get them forwarded have other settings.
    pub(crate) fn check(&self, request: &mut Request, changes: bool) -> Result<(), Error> {
        let host = host(request).map(str::to_owned);
        if request.extensions().get::<OverLoopback>().is_some() {
            self.check_host(request)?;
        }
        if changes && let Some(origin) = self.foreign_origin(request, host.as_deref()) {
            let why = format!("a web page of {origin:?} may not change anything here");
            return Err(refused(&why, Some(origin.as_str()).filter(|origin| !UNNAMED.contains(origin))));
        }
        request.headers_mut().remove(header::ORIGIN);
        request.headers_mut().remove(SEC_FETCH_SITE);
        Ok(())
    }

    /// Rejects DNS rebinding: a page whose name resolves to this agent is same-origin, but `Host` still contains its name.
    pub(crate) fn check_host(&self, request: &Request) -> Result<(), Error> {
        let Some(host) = host(request).filter(|host| !self.has_name(host)) else { return Ok(()) };
        let why = format!("this agent does not know {host:?} as a name of its own");
        Err(refused(&why, Some(without_port(host))))
    }

    fn has_name(&self, host: &str) -> bool {
        let name = without_port(host).trim_end_matches('.').to_ascii_lowercase();
        name == "localhost"
            || name.ends_with(".localhost")
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.own_names.iter().any(|own| own.eq_ignore_ascii_case(&name))
            || self.configured.iter().any(|allowed| without_port(allowed).eq_ignore_ascii_case(&name))
    }

    /// The request's origin if it is another site that is not allowed.
    fn foreign_origin(&self, request: &Request, host: Option<&str>) -> Option<String> {
        let text = |name| request.headers().get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        let origin = request.headers().get(header::ORIGIN).map(|_| text(header::ORIGIN).unwrap_or("null"));
        let site = text(SEC_FETCH_SITE);
        let is_foreign = match (site, origin) {
            (Some("same-origin" | "none"), _) | (None, None) => false,
            (Some(_), _) => true,
            (None, Some(origin)) => !host.is_some_and(|host| authority(origin).eq_ignore_ascii_case(host)),
        };
        // `*` and `null` stand for any site.
        if origin.is_some_and(|origin| origin.contains("://") && self.cors_origin.as_deref() == Some(origin)) {
            return None;
        }
        // Links and images are requested without an `Origin` header.
        let origin = authority(origin.unwrap_or(ANOTHER)).to_owned();
        let is_allowed = || {
            !UNNAMED.contains(&origin.as_str())
                && self.configured.iter().any(|allowed| allowed.eq_ignore_ascii_case(&origin))
        };
        (is_foreign && !is_allowed()).then_some(origin)
    }
}

/// `host` is the value to add to the configuration, if that is possible.
fn refused(why: &str, host: Option<&str>) -> Error {
    let message = match host {
        Some(host) => format!("{why}: to allow it, add {host:?} to `http_allowed_hosts` in the agent's configuration"),
        None => why.to_owned(),
    };
    Error::new(Kind::Forbidden, message)
}

/// The host that a request names, with its port.
fn host(request: &Request) -> Option<&str> {
    let named = request.uri().authority().map(Authority::as_str);
    let named = named.or_else(|| request.headers().get(header::HOST).map(|host| host.to_str().unwrap_or("?")));
    named.filter(|host| !host.is_empty())
}

/// The host and port of an origin such as `https://orch.example.org`; any other text as it is.
fn authority(origin: &str) -> &str {
    origin.split_once("://").map_or(origin, |(_, authority)| authority)
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) && !name.ends_with(':') => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Body;

    fn request(headers: &[(&str, &str)]) -> Request {
        let request = headers
            .iter()
            .fold(http::Request::post("/v1/jobs"), |request, (name, value)| request.header(*name, *value));
        request.body(Body::empty()).unwrap()
    }

    fn allowed() -> AllowedHosts {
        let configured = vec!["orch.example.org".into(), "ui.example.org:8443".into()];
        AllowedHosts { own_names: vec!["box".into()], configured, cors_origin: None }
    }

    #[test]
    fn loopback_requests_must_name_the_agent_in_their_host_header() {
        for (host, accepted) in [
            ("localhost:4646", true),
            ("LOCALHOST.", true),
            ("web.localhost", true),
            ("127.0.0.1:4646", true),
            ("[::1]:4646", true),
            ("192.0.2.1", true),
            ("orch.example.org", true),
            ("Orch.example.org:4646", true),
            ("ui.example.org", true),
            ("box:4646", true),
            ("evil.example:4646", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example", false),
            ("", true),
        ] {
            let mut incoming = request(&[("host", host)]);
            assert!(allowed().check(&mut incoming, false).is_ok(), "{host} from elsewhere");
            incoming.extensions_mut().insert(OverLoopback);
            assert_eq!(allowed().check(&mut incoming, false).is_ok(), accepted, "{host}");
        }
        // No browser leaves it out.
        let mut incoming = request(&[]);
        incoming.extensions_mut().insert(OverLoopback);
        assert!(allowed().check(&mut incoming, true).is_ok());
    }

    #[test]
    fn writes_from_pages_of_other_sites_are_refused() {
        let page = |origin| vec![("host", "a:4646"), ("origin", origin)];
        let fetched = |site| vec![("host", "a:4646"), ("sec-fetch-site", site)];
        for (headers, accepted) in [
            (vec![("host", "a:4646")], true),
            (page("http://a:4646"), true),
            (page("http://A:4646"), true),
            (page("https://orch.example.org"), true),
            (page("https://ui.example.org:8443"), true),
            (page("https://ui.example.org"), false),
            (page("http://b:4646"), false),
            (page("http://box"), false),
            (page("http://a"), false),
            (page("null"), false),
            (page(""), false),
            (fetched("same-origin"), true),
            (fetched("none"), true),
            (fetched("cross-site"), false),
            (fetched("same-site"), false),
            // A proxy that names the agent by its address: the browser saw one origin.
            ([page("https://b"), fetched("same-origin")].concat(), true),
            ([page("https://orch.example.org"), fetched("cross-site")].concat(), true),
        ] {
            assert_eq!(allowed().check(&mut request(&headers), true).is_ok(), accepted, "{headers:?}");
            assert!(allowed().check(&mut request(&headers), false).is_ok(), "reading with {headers:?}");
        }
    }

    #[test]
    fn null_origins_and_cross_site_requests_cannot_be_allowed() {
        let configured = ["null", "", ANOTHER].map(str::to_owned).to_vec();
        let allowed = AllowedHosts { own_names: Vec::new(), configured, cors_origin: Some("null".into()) };
        for headers in [[("host", "a"), ("origin", "null")], [("host", "a"), ("sec-fetch-site", "cross-site")]] {
            let error = allowed.check(&mut request(&headers), true).unwrap_err().to_string();
            assert!(error.contains("may not change anything") && !error.contains("http_allowed_hosts"), "{error}");
        }
    }

    #[test]
    fn a_refusal_names_the_setting_that_allows_it() {
        let mut incoming = request(&[("host", "a"), ("origin", "https://b:1")]);
        let error = allowed().check(&mut incoming, true).unwrap_err().to_string();
        assert!(error.contains("add \"b:1\" to `http_allowed_hosts`"), "{error}");
        incoming.extensions_mut().insert(OverLoopback);
        let error = allowed().check(&mut incoming, true).unwrap_err().to_string();
        assert!(error.contains("add \"a\" to `http_allowed_hosts`"), "{error}");
    }

    #[test]
    fn only_the_one_origin_that_may_read_responses_may_write() {
        for (header, origin, accepted) in [
            ("https://portal.example", "https://portal.example", true),
            ("https://portal.example", "http://portal.example", false),
            ("https://portal.example", "https://portal.example.org", false),
            ("*", "https://portal.example", false),
        ] {
            let allowed = AllowedHosts { cors_origin: Some(header.into()), ..allowed() };
            let mut incoming = request(&[("host", "a"), ("origin", origin), ("sec-fetch-site", "cross-site")]);
            assert_eq!(allowed.check(&mut incoming, true).is_ok(), accepted, "{origin} with {header}");
        }
    }
}
