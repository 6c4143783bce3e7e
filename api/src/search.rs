//! Prefix search over ids, and fuzzy search over names.

use std::collections::BTreeMap;

use orch_go_json::GoJson;

/// Request for ids with a prefix.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SearchRequest {
    /// The prefix.
    pub prefix: String,
    /// `jobs`, `evals`, `allocs`, `nodes`, `node_pools`, `namespaces` or `all`; empty is all.
    pub context: String,
    /// Namespace; empty for that of the request.
    pub namespace: String,
}

/// Ids with a prefix.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SearchResponse {
    /// Matches by context, at most 20 each.
    pub matches: BTreeMap<String, Vec<String>>,
    /// Whether there are more matches, by context.
    pub truncations: BTreeMap<String, bool>,
    /// Index of the response.
    pub index: u64,
    /// Time since the server last heard from the leader, in nanoseconds.
    pub last_contact: i64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Request for names that contain a text.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FuzzySearchRequest {
    /// The text; its letter case does not matter.
    pub text: String,
    /// A context such as `jobs`, `allocs`, `nodes` or `vars`, or `all`; empty is all.
    pub context: String,
    /// Namespace, or `*` for all. That of the query takes precedence.
    pub namespace: String,
}

/// Names that contain a text.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FuzzySearchResponse {
    /// Matches by kind, the best first. Parts of jobs are under `groups`, `tasks`, `services`, `images` and `commands`.
    pub matches: Option<BTreeMap<String, Vec<FuzzyMatch>>>,
    /// Whether there may be more matches, by context.
    pub truncations: BTreeMap<String, bool>,
    /// Index of the response.
    pub index: u64,
    /// Time since the server last heard from the leader, in nanoseconds.
    pub last_contact: i64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// A name that contains the text of a search.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FuzzyMatch {
    /// The name.
    #[json(rename = "ID")]
    pub id: String,
    /// Where it is, from the outside in, such as namespace, job and group.
    #[json(omit_empty)]
    pub scope: Vec<String>,
}
