//! Prefix search over ids.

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
