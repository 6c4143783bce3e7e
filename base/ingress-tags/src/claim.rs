//! The requests that a route asks for, in a form that servers can index.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::mem::discriminant;

use crate::pattern::Pattern;
use crate::rule::{Matcher, Rule, is_host};
use crate::{Router, RouterKind, declared};

/// Larger patterns are left out of claims: a server compiles those of other jobs while a submission waits.
const MAX_PATTERN_SIZE: usize = 2_000;

/// The requests that a route asks for. Parts with variables are left out, because they get their values on a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Claim {
    /// The rule as it is written, or the entry points of a route for datagrams.
    pub description: String,
    /// The host names that the rule spells out.
    pub hosts: Vec<String>,
    /// The conditions that match further host names.
    pub host_patterns: Vec<HostPattern>,
    /// A hash of protocol, rule and priority, valid within one process. `None` if the rule is not known yet.
    pub fingerprint: Option<u64>,
    /// Names of entry points; all if it is empty.
    pub entry_points: Vec<String>,
}

/// A condition that matches many host names.
#[derive(Debug, Clone, PartialEq)]
pub enum HostPattern {
    /// Such as `*.example.com`.
    Wildcard(String),
    Regexp(Pattern),
}

impl HostPattern {
    pub fn matches(&self, host: &str) -> bool {
        match self {
            Self::Wildcard(written) => is_host(written, host),
            Self::Regexp(pattern) => pattern.regex().is_match(host),
        }
    }
}

/// The claims of the routes in a service's tags.
pub fn claims(service: &str, tags: &[String]) -> Vec<Claim> {
    // Middlewares claim nothing, and expanding them is the costly part of reading tags.
    let is_middleware =
        |tag: &&String| tag.split('.').nth(2).is_some_and(|part| part.eq_ignore_ascii_case("middlewares"));
    let tags: Vec<_> = tags.iter().filter(|tag| !is_middleware(tag)).cloned().collect();
    declared(service, &tags).into_iter().map(Claim::of).collect()
}

impl Claim {
    pub fn of(router: Router) -> Self {
        let is_known = |host: &&str| *host != "*" && !host.contains("${");
        let mut hosts: Vec<_> = router.rule.hosts().into_iter().filter(is_known).map(str::to_owned).collect();
        hosts.sort_unstable();
        hosts.dedup();
        let wildcards = hosts.iter().filter(|host| host.starts_with("*."));
        let mut host_patterns: Vec<_> = wildcards.cloned().map(HostPattern::Wildcard).collect();
        collect_patterns(&router.rule, &mut host_patterns);
        let fingerprint = fingerprint(&router);
        let description = match router.kind {
            RouterKind::Udp => format!("the UDP entry point {}", router.entry_points.join(", ")).trim_end().to_owned(),
            RouterKind::Http | RouterKind::Tcp { .. } => router.rule_text,
        };
        Self { description, hosts, host_patterns, fingerprint, entry_points: router.entry_points }
    }

    /// Whether both claim the same requests, so that only one gets them.
    pub fn collides_with(&self, other: &Self) -> bool {
        let own = &self.entry_points;
        let others = &other.entry_points;
        let share_entry_point = own.is_empty() || others.is_empty() || own.iter().any(|name| others.contains(name));
        self.fingerprint.is_some() && self.fingerprint == other.fingerprint && share_entry_point
    }
}

fn collect_patterns(rule: &Rule, found: &mut Vec<HostPattern>) {
    match rule {
        Rule::All(rules) | Rule::Any(rules) => rules.iter().for_each(|rule| collect_patterns(rule, found)),
        Rule::Is(Matcher::HostRegexp(patterns)) => {
            let small = patterns.iter().filter(|pattern| pattern.size() <= MAX_PATTERN_SIZE);
            found.extend(small.cloned().map(HostPattern::Regexp));
        }
        Rule::Not(_) | Rule::Is(_) => {}
    }
}

fn fingerprint(router: &Router) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    (discriminant(&router.kind), router.priority).hash(&mut hasher);
    if router.kind != RouterKind::Udp {
        // Without a text, the rule is the default of each proxy.
        if router.rule_text.is_empty() || router.rule_text.contains("${") {
            return None;
        }
        router.rule.hash(&mut hasher);
    }
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(setting: &str) -> Claim {
        claims("shop", &["traefik.enable=true".to_owned(), format!("traefik.{setting}")]).remove(0)
    }

    #[test]
    fn routes_collide_if_they_take_the_same_requests() {
        for (one, other, expected) in [
            ("udp.routers.a.entrypoints=dns", "udp.routers.b.entrypoints=dns", true),
            ("udp.routers.a.entrypoints=dns", "udp.routers.a.entrypoints=other", false),
            ("http.routers.a.rule=Header(`X`, `1`)", "http.routers.b.rule=Header(`x`, `1`)", true),
            ("http.routers.a.rule=Path(`/a`)", "http.routers.a.rule=Path(`/b`)", false),
            ("http.routers.a.rule=HostSNI(`a`)", "tcp.routers.a.rule=HostSNI(`a`)", false),
            ("http.routers.a.rule=Path(`/${A}`)", "http.routers.a.rule=Path(`/${A}`)", false),
            ("http.routers.a.tls=true", "http.routers.a.tls=true", false),
        ] {
            assert_eq!(claim(one).collides_with(&claim(other)), expected, "{one} and {other}");
        }
    }

    #[test]
    fn a_claim_has_the_hosts_and_small_patterns_that_are_known_at_submission() {
        let rule = r"Host(`B.c`, `${A}.c`, `*.d`) || HostRegexp(`\.e$`, `.{1000}`) && !HostRegexp(`f`)";
        let claim = claim(&format!("http.routers.a.rule={rule}"));
        assert_eq!((claim.hosts.join(" ").as_str(), claim.host_patterns.len()), ("*.d b.c", 2));
        let is_matched = |host| claim.host_patterns.iter().any(|pattern| pattern.matches(host));
        assert_eq!(["a.d", "a.e", "a.f"].map(is_matched), [true, true, false]);
    }
}
