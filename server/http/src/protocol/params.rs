//! Query parameters, and the common ones of reads.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use orch_acl::{Acl, NamespaceCapability};
use orch_model::{Namespace, Nanos, StateIndex};

use super::declared_params::{Param, is_declared};
use crate::control::Consistency;
use crate::error::Error;
use crate::limits;

/// The parameters of a query, in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Params {
    given: Vec<(String, String)>,
    /// The parameters that the route of the request declares; `None` until the route is known.
    declared: Option<&'static [Param]>,
}

impl Params {
    /// Reads the query of a request.
    pub(crate) fn parse(query: &str) -> Result<Self, Error> {
        if query.len() > limits::QUERY_BYTES {
            return Err(Error::invalid(format!(
                "query of {} bytes is longer than {}",
                query.len(),
                limits::QUERY_BYTES
            )));
        }
        let pairs = form_urlencoded::parse(query.as_bytes());
        let given = pairs.map(|(name, value)| (name.into_owned(), value.into_owned())).collect();
        Ok(Self { given, declared: None })
    }

    /// Sets the parameters that a handler may read.
    pub(crate) fn with_declared(self, declared: &'static [Param]) -> Self {
        Self { declared: Some(declared), ..self }
    }

    /// The first value of `name`, or "".
    pub(crate) fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or("")
    }

    /// The first value of `name`.
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.must_be_declared(name);
        self.given.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    /// Keeps the API's description complete: tests fail where a handler reads a parameter that its route does not
    /// declare.
    fn must_be_declared(&self, name: &str) {
        debug_assert!(self.declared.is_none_or(|own| is_declared(own, name)), "the route does not declare {name:?}");
    }

    /// Sets `name` if it is missing or empty.
    pub(crate) fn set_default(&mut self, name: &str, value: &str) {
        if self.get(name).is_empty() {
            self.given.retain(|(given, _)| given != name);
            self.given.push((name.to_owned(), value.to_owned()));
        }
    }

    /// All values of `name`.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.must_be_declared(name);
        self.given.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    /// A boolean; `None` if it is missing or empty.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.get(name) {
            "" => Ok(None),
            text => parse_bool(text).map(Some).ok_or_else(|| {
                Error::invalid(format!("Failed to parse value of {name:?} ({text:?}) as a bool: use true or false"))
            }),
        }
    }

    /// An integer; `None` if it is missing or empty.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        match self.get(name) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                Error::invalid(format!("Failed to parse value of {name:?} ({text:?}) as a number in its range"))
            }),
        }
    }

    /// Whether to indent the response.
    pub(crate) fn pretty(&self) -> bool {
        self.find("pretty").is_some_and(|value| value != "0")
    }

    /// The namespace; the default one if none is given.
    pub(crate) fn namespace(&self) -> Namespace {
        match self.get("namespace") {
            "" => Namespace::new(Namespace::DEFAULT),
            name => Namespace::new(name),
        }
    }

    /// The evaluation priority of a write.
    pub(crate) fn eval_priority(&self) -> Result<Option<u16>, Error> {
        eval_priority(self.number("eval_priority")?.unwrap_or(0))
    }
}

/// Validates an evaluation priority; 0 means the job's.
pub(crate) fn eval_priority(priority: i64) -> Result<Option<u16>, Error> {
    match u16::try_from(priority) {
        Ok(0) => Ok(None),
        Ok(priority @ 1..=100) => Ok(Some(priority)),
        Ok(_) | Err(_) => Err(Error::invalid("Eval priority must be between 1 and 100 inclusively")),
    }
}

/// Parses a boolean as Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// The common parameters of reads.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    /// Consistency level.
    pub(crate) consistency: Consistency,
    /// Blocking query: wait until the state is newer than this, unless 0.
    pub(crate) index: StateIndex,
    /// Maximum time to wait.
    pub(crate) wait: Duration,
    /// The namespace; `None` is all of them.
    pub(crate) namespace: Option<Namespace>,
    /// Only ids that start with it.
    pub(crate) prefix: String,
    /// Filter expression.
    pub(crate) filter: String,
    /// Page size; 0 for no limit.
    pub(crate) per_page: usize,
    /// Key of the first item.
    pub(crate) next_token: String,
    /// Whether to reverse the order.
    pub(crate) reverse: bool,
    /// The namespaces that the caller may see.
    pub(crate) visible: Visible,
}

/// The namespaces in which a caller has one of some capabilities.
#[derive(Debug, Clone)]
pub(crate) struct Visible {
    pub(crate) acl: Arc<Acl>,
    /// Empty if the items of the list belong to no namespace.
    pub(crate) any: &'static [NamespaceCapability],
}

impl Visible {
    /// All namespaces.
    #[cfg(test)]
    pub(crate) fn everything() -> Self {
        Self { acl: Arc::new(Acl::management()), any: &[] }
    }

    /// The namespaces in which the same caller has one of the capabilities `any`.
    pub(crate) fn with(&self, any: &'static [NamespaceCapability]) -> Self {
        Self { acl: Arc::clone(&self.acl), any }
    }

    pub(crate) fn includes(&self, namespace: &Namespace) -> bool {
        self.acl.allows(namespace.as_str(), self.any)
    }
}

impl Read {
    /// Whether the read includes `namespace`, and the caller may see what is in it.
    pub(crate) fn is_in(&self, namespace: &Namespace) -> bool {
        self.namespace.as_ref().is_none_or(|wanted| wanted == namespace) && self.visible.includes(namespace)
    }

    /// Parses the common parameters.
    pub(crate) fn from_params(params: &Params, visible: Visible) -> Result<Self, Error> {
        Ok(Self {
            consistency: consistency(params)?,
            index: index(params)?,
            wait: wait(params, limits::MAX_WAIT)?,
            namespace: Some(params.namespace()).filter(|name| name.as_str() != "*"),
            prefix: params.get("prefix").to_owned(),
            filter: params.get("filter").to_owned(),
            per_page: per_page(params)?,
            next_token: params.get("next_token").to_owned(),
            reverse: params.get("reverse") == "true",
            visible,
        })
    }
}

/// The requested consistency level.
pub(crate) fn consistency(params: &Params) -> Result<Consistency, Error> {
    let stale = match params.find("stale") {
        None => false,
        Some("") => true,
        Some(text) => parse_bool(text).ok_or_else(|| {
            Error::invalid(format!("Failed to parse value of \"stale\" ({text:?}) as a bool: use true or false"))
        })?,
    };
    Ok(if stale { Consistency::Stale } else { Consistency::Linearizable })
}

fn index(params: &Params) -> Result<StateIndex, Error> {
    match params.get("index") {
        "" => Ok(StateIndex(0)),
        text => text.parse().map(StateIndex).map_err(|_| Error::invalid("Invalid index")),
    }
}

pub(crate) fn wait(params: &Params, longest: Duration) -> Result<Duration, Error> {
    let invalid = || Error::invalid("Invalid wait time");
    match params.get("wait") {
        "" => Ok(limits::DEFAULT_WAIT),
        text => {
            let wait: Nanos = text.parse().map_err(|_| invalid())?;
            let wait = if wait.0 < 0 { return Err(invalid()) } else { wait.to_std() };
            Ok(if wait.is_zero() { limits::DEFAULT_WAIT } else { wait.min(longest) })
        }
    }
}

fn per_page(params: &Params) -> Result<usize, Error> {
    let invalid = || Error::invalid("Invalid per_page: expected a number from 0 to 2147483647");
    match params.get("per_page") {
        "" => Ok(0),
        text => {
            let count: i32 = text.parse().map_err(|_| invalid())?;
            usize::try_from(count).map_err(|_| invalid())
        }
    }
}

/// Decodes the percent-escapes of a path; an error if the result is not UTF-8.
pub(crate) fn decode_path(raw: &str) -> Result<Cow<'_, str>, Error> {
    percent_encoding::percent_decode_str(raw).decode_utf8().map_err(|_| Error::invalid("the decoded path is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Read, String> {
        Params::parse(query)
            .and_then(|params| Read::from_params(&params, Visible::everything()))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_plain_read_is_linearizable_in_the_default_namespace_and_answers_at_once() {
        let plain = read("").unwrap();
        assert_eq!((plain.consistency, plain.index.0, plain.per_page), (Consistency::Linearizable, 0, 0));
        assert_eq!(plain.namespace, Some(Namespace::new("default")));
        assert_eq!(read("namespace=*").unwrap().namespace, None);
        assert_eq!(read("stale").unwrap().consistency, Consistency::Stale);
        assert_eq!(read("stale=false").unwrap().consistency, Consistency::Linearizable);
        assert_eq!(read("index=5&wait=1m").unwrap().wait, Duration::from_secs(60));
        assert_eq!(read("wait=2h").unwrap().wait, limits::MAX_WAIT);
    }

    #[test]
    fn malformed_parameters_are_named() {
        for (query, message) in [
            ("index=-1", "Invalid index"),
            ("index=abc", "Invalid index"),
            ("index=18446744073709551616", "Invalid index"),
            ("wait=x", "Invalid wait time"),
            ("wait=10", "Invalid wait time"),
            ("wait=-5s", "Invalid wait time"),
            ("stale=maybe", "\"stale\""),
            ("per_page=-1", "Invalid per_page"),
            ("per_page=99999999999", "Invalid per_page"),
        ] {
            let error = read(query).unwrap_err();
            assert!(error.contains(message), "{query}: {error}");
        }
        assert!(Params::parse(&"x".repeat(limits::QUERY_BYTES + 1)).is_err());
    }
}
