//! Rules in Traefik's language, such as ``Host(`a.b`) && PathPrefix(`/api`)``.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;
use std::net::IpAddr;

use ::http::HeaderMap;
use ipnet::IpNet;

use crate::limits::{Budget, MAX_RULE_DEPTH, beginning};
use crate::pattern::{Pattern, TooLong};

/// Decides which requests a route takes.
#[derive(Debug, Clone, PartialEq, Hash)]
pub enum Rule {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Is(Matcher),
}

/// One condition. With several values, one of them has to match.
#[derive(Debug, Clone)]
pub enum Matcher {
    Host(Vec<String>),
    HostRegexp(Vec<Pattern>),
    Path(Vec<String>),
    PathPrefix(Vec<String>),
    PathRegexp(Vec<Pattern>),
    Method(Vec<String>),
    Header(String, String),
    HeaderRegexp(String, Pattern),
    Query(String, String),
    QueryRegexp(String, Pattern),
    ClientIp(Vec<IpNet>),
}

/// What rules look at.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// In lower case, without a port.
    pub host: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub method: &'a str,
    pub headers: &'a HeaderMap,
    pub client: IpAddr,
}

impl Rule {
    /// Reads a rule such as ``Host(`a.b`) && PathPrefix(`/api`)``.
    pub(crate) fn parse(text: &str, budget: &Budget) -> Result<Self, String> {
        let mut parser = Parser { rest: text.trim(), depth: 0, budget };
        let rule = parser.any()?;
        if parser.rest.is_empty() { Ok(rule) } else { Err(format!("{:?} is not expected", beginning(parser.rest))) }
    }

    /// Reads a rule such as `Host:a.b,c.d;PathPrefix:/api`.
    pub(crate) fn parse_version_1(text: &str, budget: &Budget) -> Result<Self, String> {
        let one = |part: &str| {
            let (name, values) = part.split_once(':').ok_or_else(|| format!("{part:?} has no value"))?;
            matcher(name.trim(), values.split(',').map(str::trim).collect(), budget).map(Self::Is)
        };
        text.split(';').map(one).collect::<Result<_, _>>().map(Self::All)
    }

    /// Whether the rule takes this request. It takes one that is too long for its patterns, which must then be refused: a
    /// broader route would serve it past this one's middlewares.
    pub fn matches(&self, subject: &Subject<'_>) -> bool {
        self.evaluate(subject).unwrap_or(true)
    }

    /// Whether a request that [`Self::matches`] must be refused.
    pub fn is_too_long(&self, subject: &Subject<'_>) -> bool {
        self.has_patterns() && self.evaluate(subject).is_err()
    }

    fn evaluate(&self, subject: &Subject<'_>) -> Result<bool, TooLong> {
        match self {
            Self::All(rules) => any(rules, |rule| Ok(!rule.evaluate(subject)?)).map(|one_fails| !one_fails),
            Self::Any(rules) => any(rules, |rule| rule.evaluate(subject)),
            Self::Not(rule) => Ok(!rule.evaluate(subject)?),
            Self::Is(matcher) => matcher.matches(subject),
        }
    }

    fn has_patterns(&self) -> bool {
        match self {
            Self::All(rules) | Self::Any(rules) => rules.iter().any(Self::has_patterns),
            Self::Not(rule) => rule.has_patterns(),
            Self::Is(matcher) => matches!(
                matcher,
                Matcher::HostRegexp(_) | Matcher::PathRegexp(_) | Matcher::HeaderRegexp(..) | Matcher::QueryRegexp(..)
            ),
        }
    }

    /// The host names that the rule needs: a request for another one cannot match. `None` if it can.
    pub fn required_hosts(&self) -> Option<Vec<&str>> {
        match self {
            Self::All(rules) => rules.iter().find_map(Self::required_hosts),
            Self::Any(rules) => Some(rules.iter().map(Self::required_hosts).collect::<Option<Vec<_>>>()?.concat()),
            Self::Is(Matcher::Host(hosts)) if !hosts.iter().any(|host| host.starts_with('*')) => {
                Some(hosts.iter().map(String::as_str).collect())
            }
            Self::Not(_) | Self::Is(_) => None,
        }
    }

    /// The host names that the rule spells out.
    pub fn hosts(&self) -> Vec<&str> {
        match self {
            Self::All(rules) | Self::Any(rules) => rules.iter().flat_map(Self::hosts).collect(),
            Self::Is(Matcher::Host(hosts)) => hosts.iter().map(String::as_str).collect(),
            Self::Not(_) | Self::Is(_) => Vec::new(),
        }
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Host(own), Self::Host(others))
            | (Self::Path(own), Self::Path(others))
            | (Self::PathPrefix(own), Self::PathPrefix(others))
            | (Self::Method(own), Self::Method(others)) => own == others,
            (Self::HostRegexp(own), Self::HostRegexp(others)) | (Self::PathRegexp(own), Self::PathRegexp(others)) => {
                own == others
            }
            (Self::Header(name, own), Self::Header(other, others)) => name.eq_ignore_ascii_case(other) && own == others,
            (Self::HeaderRegexp(name, own), Self::HeaderRegexp(other, others)) => {
                name.eq_ignore_ascii_case(other) && own == others
            }
            (Self::Query(name, own), Self::Query(other, others)) => (name, own) == (other, others),
            (Self::QueryRegexp(name, own), Self::QueryRegexp(other, others)) => (name, own) == (other, others),
            (Self::ClientIp(own), Self::ClientIp(others)) => own == others,
            (_, _) => false,
        }
    }
}

impl Hash for Matcher {
    fn hash<H: Hasher>(&self, state: &mut H) {
        discriminant(self).hash(state);
        match self {
            Self::Host(texts) | Self::Path(texts) | Self::PathPrefix(texts) | Self::Method(texts) => texts.hash(state),
            Self::HostRegexp(patterns) | Self::PathRegexp(patterns) => patterns.hash(state),
            Self::Header(name, value) => (name.to_ascii_lowercase(), value).hash(state),
            Self::HeaderRegexp(name, pattern) => (name.to_ascii_lowercase(), pattern).hash(state),
            Self::Query(name, value) => (name, value).hash(state),
            Self::QueryRegexp(name, pattern) => (name, pattern).hash(state),
            Self::ClientIp(networks) => networks.hash(state),
        }
    }
}

impl Matcher {
    fn matches(&self, subject: &Subject<'_>) -> Result<bool, TooLong> {
        let any_matches = |patterns: &[Pattern], text: &str| {
            any(patterns, |pattern| Ok(pattern.for_length(text.len())?.is_match(text)))
        };
        Ok(match self {
            Self::Host(hosts) => hosts.iter().any(|host| is_host(host, subject.host)),
            Self::HostRegexp(patterns) => any_matches(patterns, subject.host)?,
            Self::Path(paths) => paths.iter().any(|path| path == subject.path),
            Self::PathPrefix(prefixes) => prefixes.iter().any(|prefix| subject.path.starts_with(prefix)),
            Self::PathRegexp(patterns) => any_matches(patterns, subject.path)?,
            Self::Method(methods) => methods.iter().any(|method| method == subject.method),
            Self::Header(name, value) => values(subject, name).any(|found| found == value),
            Self::HeaderRegexp(name, pattern) => {
                let regex = pattern.for_length(values(subject, name).map(str::len).sum())?;
                values(subject, name).any(|found| regex.is_match(found))
            }
            Self::Query(name, value) => query_values(subject, name).any(|found| found == *value),
            Self::QueryRegexp(name, pattern) => {
                let regex = pattern.for_length(query_values(subject, name).map(|found| found.len()).sum())?;
                query_values(subject, name).any(|found| regex.is_match(&found))
            }
            Self::ClientIp(networks) => networks.iter().any(|network| network.contains(&subject.client.to_canonical())),
        })
    }
}

/// Like [`Iterator::any`], up to the first error.
fn any<T>(items: &[T], holds: impl Fn(&T) -> Result<bool, TooLong>) -> Result<bool, TooLong> {
    items.iter().map(holds).find(|outcome| *outcome != Ok(false)).unwrap_or(Ok(false))
}

fn values<'a>(subject: &Subject<'a>, name: &str) -> impl Iterator<Item = &'a str> {
    subject.headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok())
}

/// `*` is any name, and `*.` one label.
pub(crate) fn is_host(written: &str, host: &str) -> bool {
    match written.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
        None => written == "*" || written == host,
    }
}

fn query_values<'a>(subject: &Subject<'a>, name: &str) -> impl Iterator<Item = Cow<'a, str>> {
    form_urlencoded::parse(subject.query.as_bytes()).filter(move |(key, _)| key == name).map(|(_, value)| value)
}

fn network(text: &str) -> Result<IpNet, String> {
    let address = || text.parse().map(|address: IpAddr| address.into());
    text.parse().or_else(|_| address()).map_err(|_| format!("{text:?} is not an address or network"))
}

struct Parser<'a> {
    rest: &'a str,
    /// Open parentheses and negations.
    depth: usize,
    budget: &'a Budget,
}

impl<'a> Parser<'a> {
    fn take(&mut self, token: &str) -> bool {
        match self.rest.strip_prefix(token) {
            Some(rest) => {
                self.rest = rest.trim_start();
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.take(token) { Ok(()) } else { Err(format!("{token} is missing before {:?}", beginning(self.rest))) }
    }

    fn any(&mut self) -> Result<Rule, String> {
        let mut rules = vec![self.all()?];
        while self.take("||") {
            rules.push(self.all()?);
        }
        Ok(if rules.len() == 1 { rules.remove(0) } else { Rule::Any(rules) })
    }

    fn all(&mut self) -> Result<Rule, String> {
        let mut rules = vec![self.one()?];
        while self.take("&&") {
            rules.push(self.one()?);
        }
        Ok(if rules.len() == 1 { rules.remove(0) } else { Rule::All(rules) })
    }

    fn one(&mut self) -> Result<Rule, String> {
        if self.take("!") {
            return Ok(Rule::Not(Box::new(self.nested(Self::one)?)));
        }
        if self.take("(") {
            let rule = self.nested(Self::any)?;
            self.expect(")")?;
            return Ok(rule);
        }
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        self.expect("(")?;
        let mut arguments = vec![self.argument()?];
        while self.take(",") {
            arguments.push(self.argument()?);
        }
        self.expect(")")?;
        matcher(name, arguments, self.budget).map(Rule::Is)
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Rule, String>) -> Result<Rule, String> {
        if self.depth == MAX_RULE_DEPTH {
            return Err(self.budget.exceed(format!("a rule is nested more than {MAX_RULE_DEPTH} levels deep")));
        }
        self.depth += 1;
        let rule = read(self);
        self.depth -= 1;
        rule
    }

    fn argument(&mut self) -> Result<&'a str, String> {
        let quote = self.rest.chars().next().filter(|c| ['`', '"', '\''].contains(c));
        let quote =
            quote.ok_or_else(|| format!("a value in backticks is missing before {:?}", beginning(self.rest)))?;
        let (value, rest) = self.rest[1..].split_once(quote).ok_or_else(|| format!("{quote} is missing at the end"))?;
        self.rest = rest.trim_start();
        Ok(value)
    }
}

fn matcher(name: &str, arguments: Vec<&str>, budget: &Budget) -> Result<Matcher, String> {
    let regex = |text: &str| budget.pattern(text);
    let texts = || arguments.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    let pair = || match arguments[..] {
        [name, value] => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{name} needs a name and a value")),
    };
    Ok(match name.to_ascii_lowercase().as_str() {
        "host" | "hostheader" | "hostsni" => {
            Matcher::Host(arguments.iter().map(|host| host.trim_end_matches('.').to_ascii_lowercase()).collect())
        }
        "hostregexp" | "hostsniregexp" => {
            let pattern = |text: &&str| {
                if has_placeholder(text) { regex(&(old_pattern(text, "[^.]+") + "$")) } else { regex(text) }
            };
            Matcher::HostRegexp(arguments.iter().map(pattern).collect::<Result<_, _>>()?)
        }
        // Version 2 has patterns in braces.
        "path" | "pathprefix" if arguments.iter().any(|path| path.contains('{')) => {
            let end = if name.eq_ignore_ascii_case("path") { "$" } else { "" };
            let pattern = |path: &&str| regex(&(old_pattern(path, "[^/]+") + end));
            Matcher::PathRegexp(arguments.iter().map(pattern).collect::<Result<_, _>>()?)
        }
        "path" => Matcher::Path(texts()),
        "pathprefix" => Matcher::PathPrefix(texts()),
        "pathregexp" => Matcher::PathRegexp(arguments.iter().map(|text| regex(text)).collect::<Result<_, _>>()?),
        "method" => Matcher::Method(arguments.iter().map(|method| method.to_ascii_uppercase()).collect()),
        "header" | "headers" => pair().map(|(name, value)| Matcher::Header(name, value))?,
        "headerregexp" | "headersregexp" => {
            let (name, pattern) = pair()?;
            Matcher::HeaderRegexp(name, regex(&pattern)?)
        }
        "query" => match arguments[..] {
            [name, value] => Matcher::Query(name.to_owned(), value.to_owned()),
            [only] => {
                // Version 2 writes both in one value.
                let (name, value) = only.split_once('=').unwrap_or((only, ""));
                Matcher::Query(name.to_owned(), value.to_owned())
            }
            _ => return Err("Query needs a name and a value".to_owned()),
        },
        "queryregexp" => match arguments[..] {
            [name, pattern] => Matcher::QueryRegexp(name.to_owned(), regex(pattern)?),
            [name] => Matcher::Query(name.to_owned(), String::new()),
            _ => return Err("QueryRegexp needs a name and a pattern".to_owned()),
        },
        "clientip" => Matcher::ClientIp(arguments.iter().map(|text| network(text)).collect::<Result<_, _>>()?),
        _ => return Err(format!("{name:?} is not a known condition")),
    })
}

/// Whether a text has `{name}` or `{name:pattern}` of version 2, rather than repetitions such as `{4}` or classes such as
/// `\p{L}`.
fn has_placeholder(text: &str) -> bool {
    text.match_indices('{').any(|(at, _)| {
        let is_escape = ["\\", r"\p", r"\P", r"\x"].iter().any(|escape| text[..at].ends_with(escape));
        !is_escape && text[at + 1..].starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
    })
}

/// The pattern for the beginning of a text with `{name:pattern}` in it, where `{name}` means `{name:default}`.
fn old_pattern(text: &str, default: &str) -> String {
    let mut pattern = "^".to_owned();
    let mut rest = text;
    while let Some((literal, after)) = rest.split_once('{') {
        pattern.push_str(&regex::escape(literal));
        let mut depth = 1_usize;
        let closes = |letter: char| {
            depth = depth + usize::from(letter == '{') - usize::from(letter == '}');
            depth == 0
        };
        let (named, after) = after.split_once(closes).unwrap_or((after, ""));
        let inner = named.split_once(':').map_or(default, |(_, inner)| inner);
        pattern.push_str(&format!("({inner})"));
        rest = after;
    }
    pattern + &regex::escape(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn takes(rule: &str, host: &str, path: &str) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert("x-beta", "yes".parse().unwrap());
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let client = [10, 1, 2, 3].into();
        let subject = Subject { host, path, query, method: "GET", headers: &headers, client };
        Rule::parse(rule, &Budget::default()).unwrap().matches(&subject)
    }

    #[test]
    fn rules_are_read_as_people_write_them() {
        for (rule, host, path, expected) in [
            ("Host(`a.b`)", "a.b", "/", true),
            ("Host(`A.b`, `c.d`)", "c.d", "/", true),
            ("Host(`a.b`)", "x.a.b", "/", false),
            ("Host(`a.b`) && PathPrefix(`/api`)", "a.b", "/api-2", true),
            ("Host(`a.b`) && (Path(`/x`) || Path(`/y`))", "a.b", "/y", true),
            ("Host(`a.b`)||Host(`c.d`) && Path(`/x`)", "a.b", "/", true),
            ("Host(\"a.b\") && !PathPrefix(`/admin`)", "a.b", "/admin/x", false),
            ("HostRegexp(`{sub:[a-z]+}.a.b`)", "shop.a.b", "/", true),
            ("HostRegexp(`{sub:[a-z]+}.a.b`)", "shop.aXb", "/", false),
            ("HostRegexp(`^.+\\.a\\.b$`)", "shop.a.b", "/", true),
            ("Headers(`X-Beta`, `yes`) && Method(`get`)", "", "/", true),
            ("Query(`v=1`)", "", "/?a=2&v=1", true),
            ("ClientIP(`10.0.0.0/8`)", "", "/", true),
            ("ClientIP(`10.1.2.4`)", "", "/", false),
            ("HostSNI(`*`)", "any", "", true),
            ("Path(`/u/{id:[0-9]+}`)", "", "/u/12", true),
            ("Path(`/u/{id:[0-9]+}`)", "", "/u/12/x", false),
            ("PathPrefix(`/{name}/api`)", "", "/a/api/x", true),
        ] {
            assert_eq!(takes(rule, host, path), expected, "{rule} for {host}{path}");
        }
    }

    #[test]
    fn a_request_that_is_too_long_for_a_pattern_is_taken_to_be_refused() {
        let headers = HeaderMap::new();
        let long = "a".repeat(1_000);
        let outcome = |rule: &str, host, path| {
            let subject = Subject { host, path, query: "", method: "GET", headers: &headers, client: [0; 4].into() };
            let rule = Rule::parse(rule, &Budget::default()).unwrap();
            (rule.matches(&subject), rule.is_too_long(&subject))
        };
        for rule in ["Host(`a.b`) && PathRegexp(`.{1000}`)", "Host(`a.b`) && !PathRegexp(`.{1000}`)"] {
            assert_eq!(outcome(rule, "a.b", "/"), (rule.contains('!'), false));
            assert_eq!(outcome(rule, "a.b", &long), (true, true));
            assert_eq!(outcome(rule, "c.d", &long), (false, false));
        }
    }

    #[test]
    fn hosts_without_which_a_rule_cannot_match_are_known() {
        for (rule, hosts) in [
            ("Host(`a`) && (Path(`/x`) || Host(`b`))", Some(vec!["a"])),
            ("Host(`a`) || Host(`b`, `c`)", Some(vec!["a", "b", "c"])),
            ("Host(`a`) || Path(`/x`)", None),
            ("!Host(`a`)", None),
            ("HostSNI(`*`)", None),
        ] {
            assert_eq!(Rule::parse(rule, &Budget::default()).unwrap().required_hosts(), hosts, "{rule}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (rule, part) in [
            ("Host(a.b)", "backticks"),
            ("Host(`a.b`", ") is missing"),
            ("Hots(`a.b`)", "\"Hots\" is not a known condition"),
            ("Host(`a.b`) Path(`/`)", "not expected"),
            ("PathRegexp(`(`)", "is not a regular expression"),
        ] {
            let error = Rule::parse(rule, &Budget::default()).unwrap_err();
            assert!(error.contains(part), "{rule}: {error}");
        }
    }
}
