//! Reads middlewares from tags. `client/ingress/src/middleware` applies them.

mod headers;
mod ip_strategy;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ::http::{HeaderName, HeaderValue};
use ipnet::IpNet;

pub use self::ip_strategy::IpStrategy;
use crate::Operator;
use crate::limits::{Budget, MAX_MIDDLEWARES};
use crate::pattern::Pattern;
use crate::settings::{Settings, boolean, list, own_name};

/// How deeply `chain` can name others.
const MAX_DEPTH: usize = 5;

/// One effect of a middleware on a request or its response. Most middlewares have one action; `headers` and `chain` have several.
#[derive(Debug, Clone)]
pub enum Action {
    RedirectScheme {
        scheme: String,
        port: Option<u16>,
        permanent: bool,
    },
    RedirectRegex {
        pattern: Pattern,
        replacement: String,
        permanent: bool,
    },
    /// fabio's, with `$host` and `$path` in `url`.
    Redirect {
        code: u16,
        url: String,
    },
    /// Answers with this status, in the place of an instance.
    Respond(u16),
    StripPrefix(Vec<String>),
    StripPrefixRegex(Vec<Pattern>),
    AddPrefix(String),
    ReplacePath(String),
    ReplacePathRegex {
        pattern: Pattern,
        replacement: String,
    },
    /// An empty value removes the header.
    RequestHeader(HeaderName, HeaderValue),
    ResponseHeader(HeaderName, HeaderValue),
    /// `Strict-Transport-Security` for responses over TLS, or for all if it is forced.
    StrictTransport {
        value: HeaderValue,
        is_forced: bool,
    },
    /// Only clients with a name and password get an answer.
    BasicAuth {
        /// Hashes of passwords by user.
        users: BTreeMap<String, String>,
        realm: String,
        /// Whether the instance gets the password, too.
        keeps_header: bool,
        /// Tells the instance the user's name.
        user_header: HeaderName,
    },
    /// Another server decides about the request.
    ForwardAuth(ForwardAuth),
    /// Only these clients get an answer.
    AllowClients(Vec<IpNet>, IpStrategy),
    RateLimit(RateLimit, IpStrategy),
    /// Requests that a client may have open at the same time.
    MaxOpenRequests(u32),
    MaxBodyBytes(u64),
    Cors(Cors),
}

/// A server that decides about requests.
#[derive(Debug, Clone)]
pub struct ForwardAuth {
    pub address: String,
    /// Headers of the request that it gets; all if there are none.
    pub request_headers: Vec<HeaderName>,
    /// Headers of its response that the instance gets, by name or by pattern.
    pub response_headers: Vec<HeaderName>,
    pub response_pattern: Option<Pattern>,
}

/// What pages of other origins may do.
#[derive(Debug, Clone, Default)]
pub struct Cors {
    /// Also `*`.
    pub origins: Vec<String>,
    pub origin_patterns: Vec<Pattern>,
    pub methods: String,
    pub headers: String,
    pub exposed_headers: String,
    pub with_credentials: bool,
    pub max_age: u64,
    /// Whether responses vary by `Origin`.
    pub varies: bool,
}

/// A limit on the requests of each client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RateLimit {
    /// Requests per `period`.
    pub average: u32,
    pub period: Duration,
    /// Requests that may come at once.
    pub burst: u32,
}

/// A middleware cannot be applied.
#[derive(Debug)]
pub(crate) enum Error {
    /// The tags do not define it. The operator may.
    Unknown(String),
    Unsupported(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(name) => write!(
                f,
                "the middleware {name:?} is defined neither in the tags nor by a `middleware` block of this node's ingress"
            ),
            Self::Unsupported(problem) => f.write_str(problem),
        }
    }
}

/// Reads the middlewares of one route.
pub(crate) struct Reader<'a> {
    operator: Option<&'a Operator>,
    budget: &'a Budget,
    /// Middlewares so far, chains included.
    count: usize,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(operator: Option<&'a Operator>, budget: &'a Budget) -> Self {
        Self { operator, budget, count: 0 }
    }

    /// The actions of a middleware.
    pub(crate) fn read(&mut self, settings: &Settings, protocol: &str, reference: &str) -> Result<Vec<Action>, Error> {
        self.named(settings, protocol, reference, 0)
    }

    fn named(&mut self, settings: &Settings, protocol: &str, name: &str, depth: usize) -> Result<Vec<Action>, Error> {
        self.count += 1;
        if self.count > MAX_MIDDLEWARES {
            let problem = format!("a route has more than {MAX_MIDDLEWARES} middlewares, with those in its chains");
            return Err(Error::Unsupported(self.budget.exceed(problem)));
        }
        // Once the budget is used up, not even the options are collected.
        self.budget.charge_options(0).map_err(Error::Unsupported)?;
        self.expand(settings, protocol, name, depth)
    }

    fn expand(&mut self, settings: &Settings, protocol: &str, name: &str, depth: usize) -> Result<Vec<Action>, Error> {
        let reference = name.to_ascii_lowercase();
        let unsupported = |problem: &str| Error::Unsupported(format!("the middleware {reference:?} {problem}"));
        let own = own_name(&reference).map(|name| settings.below(&format!("{protocol}.middlewares.{name}.")));
        let Some(own) = own.filter(|own| !own.is_empty()) else {
            let name = reference.split('@').next().unwrap_or_default();
            let operator_or_shared = self.operator.and_then(|operator| {
                operator.middlewares.get(name).or_else(|| operator.shared.get(own_name(&reference)?))
            });
            let defined = operator_or_shared.ok_or_else(|| Error::Unknown(reference.clone()))?;
            if depth >= MAX_DEPTH {
                return Err(unsupported("names itself"));
            }
            return self.expand(&Settings::of_middleware(name, defined), "http", name, depth + 1);
        };
        let bytes = own.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.budget.charge_options(bytes).map_err(Error::Unsupported)?;
        let kind = own.keys().next().map_or("", |key| key.split('.').next().unwrap_or_default());
        if own.keys().any(|key| key.split('.').next() != Some(kind)) {
            return Err(unsupported("is of several kinds"));
        }
        let values = own.iter().map(|(key, value)| (key.split_once('.').map_or("", |(_, option)| option), *value));
        let values = values.collect();
        let options = Options { values, budget: self.budget };
        if kind != "chain" {
            return options.actions(kind).map_err(|problem| unsupported(&problem));
        }
        if depth >= MAX_DEPTH {
            return Err(unsupported("names itself"));
        }
        let names = list(options.get("middlewares").unwrap_or_default());
        let actions = names.map(|name| self.named(settings, protocol, &name, depth + 1));
        Ok(actions.collect::<Result<Vec<_>, _>>()?.concat())
    }
}

/// The options of a middleware.
struct Options<'a> {
    values: BTreeMap<&'a str, &'a str>,
    budget: &'a Budget,
}

impl Options<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).copied()
    }

    fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().to_owned()
    }

    fn is_true(&self, name: &str) -> bool {
        self.get(name).and_then(boolean) == Some(true)
    }

    /// A list, also with an index such as `prefixes[0]`.
    fn list(&self, name: &str) -> Vec<String> {
        let has_name = |key: &str| key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('['));
        self.values.iter().filter(|(key, _)| has_name(key)).flat_map(|(_, value)| list(value)).collect()
    }

    fn pattern(&self, text: &str) -> Result<Pattern, String> {
        self.budget.pattern(text).map_err(|problem| format!("cannot be used: {problem}"))
    }

    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let parsed = |text: &str| text.parse().map_err(|_| format!("has {text:?}, which is not a number, as {name}"));
        self.get(name).map(parsed).transpose()
    }

    /// Fails for the first option that is not among the `known` ones.
    fn only(&self, known: &[&str]) -> Result<(), String> {
        let is_known = |key: &str| known.contains(&key.split('[').next().unwrap_or_default());
        let unknown = self.values.keys().find(|key| !is_known(key));
        unknown.map_or(Ok(()), |key| Err(format!("has the option {key:?}, which is not supported")))
    }

    fn actions(&self, kind: &str) -> Result<Vec<Action>, String> {
        let action = match kind {
            "redirectscheme" => Action::RedirectScheme {
                scheme: self.get("scheme").unwrap_or("https").to_owned(),
                port: self.number("port")?,
                permanent: self.is_true("permanent"),
            },
            "redirectregex" => Action::RedirectRegex {
                pattern: self.pattern(&self.text("regex"))?,
                replacement: self.text("replacement"),
                permanent: self.is_true("permanent"),
            },
            "stripprefix" => Action::StripPrefix(self.list("prefixes")),
            "stripprefixregex" => {
                let pattern = |text: String| self.pattern(&format!("^(?:{text})"));
                Action::StripPrefixRegex(self.list("regex").into_iter().map(pattern).collect::<Result<_, _>>()?)
            }
            "addprefix" => Action::AddPrefix(self.text("prefix")),
            "replacepath" => Action::ReplacePath(self.text("path")),
            "replacepathregex" => Action::ReplacePathRegex {
                pattern: self.pattern(&self.text("regex"))?,
                replacement: self.text("replacement"),
            },
            "headers" => return self.headers(),
            "basicauth" => self.basic_auth()?,
            "forwardauth" => self.forward_auth()?,
            "ipallowlist" | "ipwhitelist" => {
                self.only(&["sourcerange", "ipstrategy.depth", "ipstrategy.excludedips"])?;
                Action::AllowClients(self.networks("sourcerange")?, self.ip_strategy("ipstrategy.")?)
            }
            "ratelimit" => return self.rate_limit().map(Vec::from_iter),
            "inflightreq" => {
                self.only(&["amount"])?;
                Action::MaxOpenRequests(self.number("amount")?.ok_or("has no amount")?)
            }
            "buffering" => {
                // Bodies are never held in memory or in a file, whatever their size.
                self.only(&[
                    "maxrequestbodybytes",
                    "maxresponsebodybytes",
                    "memrequestbodybytes",
                    "memresponsebodybytes",
                ])?;
                if self.number::<u64>("maxresponsebodybytes")?.is_some_and(|limit| limit > 0) {
                    return Err("limits responses, which is not supported".to_owned());
                }
                let limit = self.number("maxrequestbodybytes")?.filter(|limit| *limit > 0);
                return Ok(Vec::from_iter(limit.map(Action::MaxBodyBytes)));
            }
            // Both only change how the response travels: this proxy repeats what is safe by itself.
            "retry" | "compress" => return Ok(Vec::new()),
            kind => return Err(format!("is of the kind {kind}, which is not supported")),
        };
        Ok(vec![action])
    }

    fn basic_auth(&self) -> Result<Action, String> {
        self.only(&["users", "realm", "removeheader", "headerfield"])?;
        let user = |entry: String| {
            let (user, hash) = entry.split_once(':').ok_or("has a user without the hash of a password")?;
            let is_known = ["$2", "$apr1$", "{SHA}"].iter().any(|prefix| hash.starts_with(prefix));
            // `$` is doubled in files that other programs read before.
            let hash = if hash.starts_with("$$") { hash.replace("$$", "$") } else { hash.to_owned() };
            let is_known = is_known || hash.starts_with("$2") || hash.starts_with("$apr1$");
            if is_known {
                Ok((user.to_owned(), hash))
            } else {
                Err("has a user whose password is not hashed as by `htpasswd`")
            }
        };
        let users = self.list("users").into_iter().map(user).collect::<Result<BTreeMap<_, _>, _>>()?;
        if users.is_empty() {
            return Err("has no users".to_owned());
        }
        let realm = self.get("realm").unwrap_or("traefik").replace(['"', '\\'], "");
        let user_header = header_name(self.get("headerfield").unwrap_or("x-forwarded-user"))?;
        Ok(Action::BasicAuth { users, realm, keeps_header: !self.is_true("removeheader"), user_header })
    }

    fn forward_auth(&self) -> Result<Action, String> {
        // Forwarded headers are those of this proxy, or of one that it trusts.
        let headers = ["authrequestheaders", "authresponseheaders", "authresponseheadersregex", "trustforwardheader"];
        // The limits bound buffers of Traefik. This proxy sends no body, and streams that of the response.
        self.only(&[&headers[..], &["address", "maxbodysize", "maxresponsebodysize"]].concat())?;
        let address = self.text("address");
        if !address.starts_with("http://") {
            return Err(format!("has the address {address:?}: only http:// is supported"));
        }
        let names = |option| self.list(option).iter().map(|name| header_name(name)).collect::<Result<Vec<_>, _>>();
        let pattern = self.get("authresponseheadersregex").map(|text| self.pattern(&format!("(?i){text}")));
        Ok(Action::ForwardAuth(ForwardAuth {
            address,
            request_headers: names("authrequestheaders")?,
            response_headers: names("authresponseheaders")?,
            response_pattern: pattern.transpose()?,
        }))
    }

    /// `None` without an average, which is no limit.
    fn rate_limit(&self) -> Result<Option<Action>, String> {
        let source = ["sourcecriterion.ipstrategy.depth", "sourcecriterion.ipstrategy.excludedips"];
        self.only(&[&source[..], &["average", "burst", "period"]].concat())?;
        let period = self.get("period").unwrap_or("1s");
        let seconds = || period.parse().ok().map(Duration::from_secs);
        let nanoseconds = orch_go_syntax::duration::parse(period).ok().and_then(|period| u64::try_from(period).ok());
        let period = nanoseconds.map(Duration::from_nanos).or_else(seconds).filter(|period| !period.is_zero());
        let Some(average) = self.number("average")?.filter(|average| *average > 0) else { return Ok(None) };
        let limit = RateLimit {
            average,
            period: period.ok_or("has an invalid period")?,
            burst: self.number("burst")?.unwrap_or(1).max(1),
        };
        Ok(Some(Action::RateLimit(limit, self.ip_strategy("sourcecriterion.ipstrategy.")?)))
    }
}

fn header_name(name: &str) -> Result<HeaderName, String> {
    name.parse().map_err(|_| format!("has {name:?}, which is not the name of a header"))
}
