//! Parameters of reads, and the metadata of their responses.

use std::time::Duration;

use http::HeaderMap;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::Config;

/// Characters to escape in a path segment or a parameter.
pub(super) const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Options of a read; the default is linearizable and returns at once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueryOptions {
    /// Waits for a change after this index; 0 returns at once.
    pub index: u64,
    /// Maximum wait; the agent's default is five minutes.
    pub wait: Option<Duration>,
    /// Whether any server may respond from its local state.
    pub stale: bool,
    /// Prefix of the IDs.
    pub prefix: String,
    /// Filter expression.
    pub filter: String,
    /// Page size; 0 is unlimited.
    pub per_page: u32,
    /// [`QueryMeta::next_token`] of the previous page.
    pub next_token: String,
    /// Namespace, or `*` for all; defaults to the client's namespace.
    pub namespace: Option<String>,
    pub params: Vec<(String, String)>,
}

impl QueryOptions {
    /// A blocking query for changes after `index`.
    pub fn after(index: u64) -> Self {
        Self { index, ..Self::default() }
    }

    /// The longest time for which the agent may block, jitter included.
    pub(super) fn longest_wait(&self) -> Duration {
        if self.index == 0 {
            return Duration::ZERO;
        }
        with_jitter(self.wait.unwrap_or(MAX_WAIT).min(MAX_WAIT))
    }
}

const MAX_WAIT: Duration = Duration::from_secs(300);

/// Longest time for which an agent blocks, given the requested wait.
fn with_jitter(wait: Duration) -> Duration {
    wait + wait / 16
}

/// Metadata of a response.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueryMeta {
    /// Index of the result, for the next blocking query.
    pub index: u64,
    /// Whether the responding server knows a leader.
    pub known_leader: bool,
    /// Time since its last contact with the leader.
    pub last_contact: Duration,
    /// Token of the next page, if there is one.
    pub next_token: Option<String>,
}

impl QueryMeta {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name: &str| text(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self {
            index: number("x-nomad-index"),
            known_leader: text("x-nomad-knownleader") == Some("true"),
            last_contact: Duration::from_millis(number("x-nomad-lastcontact")),
            next_token: text("x-nomad-nexttoken").filter(|token| !token.is_empty()).map(str::to_owned),
        }
    }
}

/// The query of a request, escaped.
#[derive(Debug, Default)]
pub(super) struct Query(String);

impl Query {
    pub(super) fn raw(query: &str) -> Self {
        Self(query.to_owned())
    }

    pub(super) fn of(options: &QueryOptions) -> Self {
        let mut query = Self::default();
        if options.index > 0 {
            query.push("index", &options.index.to_string());
            if let Some(wait) = options.wait {
                query.push("wait", &format!("{}ms", wait.as_millis()));
            }
        }
        if options.stale {
            query.push("stale", "");
        }
        for (name, value) in [
            ("prefix", &options.prefix),
            ("filter", &options.filter),
            ("next_token", &options.next_token),
            ("namespace", options.namespace.as_ref().unwrap_or(&String::new())),
        ] {
            if !value.is_empty() {
                query.push(name, value);
            }
        }
        if options.per_page > 0 {
            query.push("per_page", &options.per_page.to_string());
        }
        for (name, value) in &options.params {
            query.push(name, value);
        }
        query
    }

    pub(super) fn add_all(mut self, params: &[(&str, &str)]) -> Self {
        for (name, value) in params {
            self.push(name, value);
        }
        self
    }

    /// Adds namespace and region of the client, unless the query contains them.
    pub(super) fn add_defaults(mut self, config: &Config) -> Self {
        for (name, value) in [("namespace", &config.namespace), ("region", &config.region)] {
            if !value.is_empty() && !self.has(name) {
                self.push(name, value);
            }
        }
        self
    }

    /// The longest time for which the agent may block, jitter included.
    pub(super) fn longest_wait(&self) -> Duration {
        if self.has("index") { with_jitter(MAX_WAIT) } else { Duration::ZERO }
    }

    pub(super) fn append_to(&self, path: &str) -> String {
        if self.0.is_empty() { path.to_owned() } else { format!("{path}?{}", self.0) }
    }

    fn has(&self, name: &str) -> bool {
        self.0.split('&').any(|pair| pair.split('=').next() == Some(name))
    }

    fn push(&mut self, name: &str, value: &str) {
        if !self.0.is_empty() {
            self.0.push('&');
        }
        self.0.extend(utf8_percent_encode(name, COMPONENT));
        self.0.push('=');
        self.0.extend(utf8_percent_encode(value, COMPONENT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_escaped_parameters_and_the_clients_namespace_comes_last() {
        let options = QueryOptions {
            index: 42,
            wait: Some(Duration::from_secs(10)),
            filter: "Type == \"batch\"".into(),
            per_page: 2,
            ..QueryOptions::default()
        };
        let config = Config { namespace: "a b".into(), region: "eu".into(), ..Config::default() };
        assert_eq!(
            Query::of(&options).add_all(&[("region", "us")]).add_defaults(&config).append_to("/v1/jobs"),
            "/v1/jobs?index=42&wait=10000ms&filter=Type%20%3D%3D%20%22batch%22&per_page=2&region=us&namespace=a%20b"
        );
        let everywhere = QueryOptions { namespace: Some("*".into()), ..QueryOptions::default() };
        assert_eq!(Query::of(&everywhere).add_defaults(&Config::default()).append_to("/x"), "/x?namespace=%2A");
    }
}
