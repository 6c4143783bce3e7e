//! The URLs at which visitors reach a route.

use std::fmt;
use std::net::SocketAddr;

use crate::rule::{Matcher, Rule};
use crate::{Router, RouterKind};

/// A rule with many hosts and many paths stands for their product.
const MAX_PLACES: usize = 8;

/// An entry point of a proxy, as its node tells the servers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublishedEntryPoint {
    pub name: String,
    pub address: SocketAddr,
    pub is_tls: bool,
    pub is_udp: bool,
}

impl fmt::Display for PublishedEntryPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}://{}", self.name, self.scheme(), self.address)
    }
}

impl PublishedEntryPoint {
    /// Reads a list of entry points as [`fmt::Display`] writes them, with commas in between.
    pub fn parse_list(text: &str) -> impl Iterator<Item = Self> {
        text.split(',').filter_map(|entry| {
            let (name, url) = entry.rsplit_once('=')?;
            let (scheme, address) = url.split_once("://")?;
            let address = address.parse().ok()?;
            Some(Self { name: name.to_owned(), address, is_tls: scheme == "https", is_udp: scheme == "udp" })
        })
    }

    const fn scheme(&self) -> &'static str {
        match (self.is_udp, self.is_tls) {
            (true, _) => "udp",
            (false, true) => "https",
            (false, false) => "http",
        }
    }
}

/// The entry points `http` and `https` are aliases of `web` and `websecure`.
pub fn canonical_entry_point(name: &str) -> &str {
    match name {
        "http" => "web",
        "https" => "websecure",
        other => other,
    }
}

/// A host and a path that a rule takes. `None` stands for any.
type Place<'a> = (Option<&'a str>, Option<&'a str>);

impl Router {
    /// Whether the route names this entry point, or names none.
    pub fn names_entry_point(&self, name: &str, port: u16) -> bool {
        self.entry_points.is_empty()
            || self.entry_points.iter().any(|named| match named.strip_prefix(':') {
                Some(named_port) => named_port.parse() == Ok(port),
                None => canonical_entry_point(named) == canonical_entry_point(name),
            })
    }

    /// The entry point among these that visitors should use; `None` if none serves the route.
    ///
    /// A route without TLS is served on encrypted entry points too, but its host need not have a certificate.
    pub fn best_entry_point<'a>(&self, entry_points: &'a [PublishedEntryPoint]) -> Option<&'a PublishedEntryPoint> {
        let serving = entry_points.iter().filter(|entry_point| {
            self.names_entry_point(&entry_point.name, entry_point.address.port())
                && entry_point.is_udp == (self.kind == RouterKind::Udp)
                && (entry_point.is_tls || !self.is_tls)
        });
        let is_usual = |entry_point: &PublishedEntryPoint| {
            ["web", "websecure"].contains(&canonical_entry_point(&entry_point.name))
        };
        serving.min_by_key(|entry_point| (entry_point.is_tls, !is_usual(entry_point)))
    }

    /// The URLs of the route at an entry point, whose address stands in if the rule takes any host.
    ///
    /// A rule that needs more than a host and a path, such as a header or a pattern, has none.
    pub fn urls(&self, entry_point: &PublishedEntryPoint) -> Vec<String> {
        let port = entry_point.address.port();
        let scheme = if matches!(self.kind, RouterKind::Tcp { .. }) { "tcp" } else { entry_point.scheme() };
        let url = |(host, path): Place<'_>| {
            let authority = host.map_or_else(|| entry_point.address.to_string(), |host| format!("{host}:{port}"));
            let usual_port = match scheme {
                "http" => ":80",
                "https" => ":443",
                _ => return format!("{scheme}://{authority}"),
            };
            format!("{scheme}://{}{}", authority.strip_suffix(usual_port).unwrap_or(&authority), path.unwrap_or("/"))
        };
        let places = if self.kind == RouterKind::Udp { vec![(None, None)] } else { places(&self.rule) };
        places.into_iter().map(url).collect()
    }
}

fn places(rule: &Rule) -> Vec<Place<'_>> {
    // Tags are users' text. With other characters, a link could lead elsewhere than it seems to.
    let is_plain = |text: &str, allowed: &str| {
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || allowed.contains(letter))
    };
    let mut found: Vec<Place<'_>> = match rule {
        Rule::Any(rules) => rules.iter().flat_map(places).collect(),
        Rule::All(rules) => rules.iter().map(places).fold(vec![(None, None)], |known, further| {
            let pairs = known.iter().flat_map(|known| further.iter().map(move |further| (known, further)));
            pairs.map(|(known, further)| (known.0.or(further.0), known.1.max(further.1))).take(MAX_PLACES).collect()
        }),
        Rule::Is(Matcher::Host(hosts)) if hosts.iter().any(|host| host == "*") => vec![(None, None)],
        Rule::Is(Matcher::Host(hosts)) => {
            hosts.iter().filter(|host| is_plain(host, "-_.")).map(|host| (Some(host.as_str()), None)).collect()
        }
        Rule::Is(Matcher::Path(paths) | Matcher::PathPrefix(paths)) => {
            let plain = paths.iter().filter(|path| path.starts_with('/') && is_plain(path, "/-_.~%+=,:@"));
            plain.map(|path| (None, Some(path.as_str()))).collect()
        }
        Rule::Not(_) | Rule::Is(Matcher::Method(_) | Matcher::ClientIp(_)) => vec![(None, None)],
        Rule::Is(
            Matcher::HostRegexp(_)
            | Matcher::PathRegexp(_)
            | Matcher::Header(..)
            | Matcher::HeaderRegexp(..)
            | Matcher::Query(..)
            | Matcher::QueryRegexp(..),
        ) => Vec::new(),
    };
    found.truncate(MAX_PLACES);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(tags: &[&str]) -> Option<String> {
        let listed =
            "admin=http://10.0.0.1:81,web=http://10.0.0.1:8080,websecure=https://10.0.0.1:443,dns=udp://10.0.0.1:53";
        let entry_points: Vec<_> = PublishedEntryPoint::parse_list(listed).collect();
        assert_eq!(entry_points.iter().map(ToString::to_string).collect::<Vec<_>>().join(","), listed);
        let tags: Vec<_> = tags.iter().map(|tag| tag.replace("R.", "traefik.http.routers.r.")).collect();
        let router = crate::declared("shop", &tags).remove(0);
        Some(router.urls(router.best_entry_point(&entry_points)?).join(" "))
    }

    #[test]
    fn a_route_has_a_url_for_each_host_and_path_at_the_entry_point_that_serves_it() {
        for (tags, expected) in [
            (&["R.rule=Host(`a.test`)"][..], "http://a.test:8080/"),
            (&["R.rule=Host(`a.test`)", "R.tls=true"], "https://a.test/"),
            (&["R.rule=Host(`a.test`)", "R.entrypoints=https"], "https://a.test/"),
            (&["R.rule=(Host(`a`) || Host(`b`)) && PathPrefix(`/api`)"], "http://a:8080/api http://b:8080/api"),
            (&["R.rule=PathPrefix(`/api`) && !Path(`/api/x`)", "R.entrypoints=admin"], "http://10.0.0.1:81/api"),
            (&["urlprefix-a.test/shop"], "http://a.test:8080/shop"),
            (
                &["traefik.tcp.routers.r.rule=HostSNI(`*`)", "traefik.tcp.routers.r.entrypoints=admin"],
                "tcp://10.0.0.1:81",
            ),
            (&["R.rule=Host(`a`) && Header(`x`, `y`)"], ""),
            (&["R.rule=HostRegexp(`.+`)"], ""),
            (&["R.rule=Host(`bank.test@evil.test`)"], ""),
        ] {
            assert_eq!(urls(tags).as_deref(), Some(expected), "{tags:?}");
        }
        assert_eq!(urls(&["R.rule=Host(`a`)", "R.tls=true", "R.entrypoints=web"]), None);
    }
}
