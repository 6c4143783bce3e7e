//! fabio's tags, such as `urlprefix-shop.example.com/api strip=/api`.

use crate::limits::Budget;
use crate::middleware::Action;
use crate::rule::{Matcher, Rule};
use crate::{IpNet, Router, RouterKind, Scheme};

/// Reads what follows `urlprefix-`.
pub(crate) fn read(text: &str, budget: &Budget) -> Result<Router, String> {
    let mut words = text.split_whitespace();
    let prefix = words.next().unwrap_or_default();
    let mut router = match prefix.split_once('/') {
        Some((host, path)) => with_path(prefix, host, path, budget)?,
        None => {
            let port = prefix.strip_prefix(':').and_then(|port| port.parse::<u16>().ok());
            let port = port.ok_or("expected HOST/PATH, or :PORT with proto=tcp")?;
            // The entry point is the one with this port.
            let mut router = Router::plain(prefix, Rule::Is(Matcher::Host(vec!["*".to_owned()])), 0);
            router.entry_points = vec![format!(":{port}")];
            router.kind = RouterKind::Tcp { passthrough: false };
            router
        }
    };
    router.rule_text = format!("urlprefix-{prefix}");
    let is_tcp = router.kind != RouterKind::Http;
    for option in words {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match (name, value) {
            ("strip", prefix) => router.actions.push(Action::StripPrefix(vec![prefix.to_owned()])),
            ("prepend", prefix) => router.actions.push(Action::AddPrefix(prefix.to_owned())),
            ("redirect", target) => {
                let (code, url) = target.split_once(',').ok_or("redirect needs a code and a URL")?;
                let code = code.parse().ok().filter(|code| (300..400).contains(code)).ok_or("the code must be 3xx")?;
                router.actions.push(Action::Redirect { code, url: url.to_owned() });
            }
            ("allow", list) => {
                let networks = list.split(',').map(|item| item.strip_prefix("ip:").ok_or(item).and_then(network));
                match networks.collect::<Result<Vec<_>, _>>() {
                    Ok(networks) => router.actions.push(Action::AllowClients(networks, crate::IpStrategy::Client)),
                    Err(wrong) => router.unsupported = Some(format!("{wrong:?} is not a network")),
                }
            }
            ("proto", "tcp") if is_tcp => {}
            ("proto", "http") | ("host", "") if !is_tcp => {}
            ("proto", "grpc") if !is_tcp => router.target.scheme = Scheme::H2c,
            ("proto", "https" | "grpcs") if !is_tcp => router.target.scheme = Scheme::Https,
            ("tlsskipverify", "true") => {}
            ("host", "dst") if !is_tcp => router.target.replaces_host = true,
            ("pxyproto", "true") if is_tcp => router.target.proxy_protocol = Some(1),
            _ => router.unsupported = Some(format!("its option {option:?} is not supported")),
        }
    }
    // In fabio's order, however the options are written.
    router.actions.sort_by_key(|action| {
        [
            matches!(action, Action::Redirect { .. }),
            matches!(action, Action::AddPrefix(_)),
            matches!(action, Action::StripPrefix(_)),
        ]
    });
    Ok(router)
}

fn network(text: &str) -> Result<IpNet, &str> {
    text.parse().or_else(|_| text.parse().map(|address: std::net::IpAddr| address.into())).map_err(|_| text)
}

fn with_path(name: &str, host: &str, path: &str, budget: &Budget) -> Result<Router, String> {
    let (host, port) = host.rsplit_once(':').map_or((host, None), |(host, port)| (host, Some(port)));
    let host = host.to_ascii_lowercase();
    let path = format!("/{path}");
    // The more exact host comes first, then the longer path.
    let (of_host, rank) = if host.contains('*') {
        let pattern = format!("^{}$", regex::escape(&host).replace(r"\*", ".*"));
        let pattern = Rule::Is(Matcher::HostRegexp(vec![budget.pattern(&pattern)?]));
        // Only a host that is spelled out belongs to a namespace. The pattern also matches several labels.
        let is_wildcard = host.strip_prefix("*.").is_some_and(|domain| !domain.contains('*'));
        let rule = if is_wildcard { Rule::Any(vec![Rule::Is(Matcher::Host(vec![host])), pattern]) } else { pattern };
        (Some(rule), 500)
    } else if host.is_empty() {
        (None, 0)
    } else {
        (Some(Rule::Is(Matcher::Host(vec![host]))), 1000)
    };
    let priority = rank + port.map_or(0, |_| 250) + path.len();
    let rules = [Rule::Is(Matcher::PathPrefix(vec![path]))].into_iter().chain(of_host);
    let entry_points = port.map(|port| format!(":{port}")).into_iter().collect();
    Ok(Router { entry_points, ..Router::plain(name, Rule::All(rules.collect()), priority) })
}
