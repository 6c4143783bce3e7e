//! Searches in the audit logs of agents.

use orch_go_json::GoJson;

use crate::json::Time;

/// A completed request in the audit log of an agent.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AuditRow {
    /// ID of its record.
    #[json(rename = "ID")]
    pub id: String,
    /// Name of the agent that has recorded it.
    pub agent: String,
    /// When it was answered.
    pub time: Time,
    /// Its HTTP method.
    pub operation: String,
    /// Its path.
    pub endpoint: String,
    /// What it asks for, such as `Stop a job`; empty if the record does not say.
    pub action: String,
    /// The name of what it changes, such as a job's ID; empty if the record does not say.
    pub subject: String,
    /// The namespace in its query.
    pub namespace: String,
    /// Name of its token, if the agent knew it.
    pub token: String,
    /// Accessor ID of its token; empty without one.
    pub accessor: String,
    /// The address that it came from.
    pub address: String,
    /// HTTP status of the response.
    pub status: u64,
    /// Whether access control has permitted it.
    pub allowed: bool,
    /// What has decided that, such as the token's policies.
    pub by: String,
}

/// What an agent is to search for.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AuditQuery {
    /// Words that a request must all have, in any case.
    pub search: String,
    /// Whether the reads that were allowed are left out.
    pub writes: bool,
    /// Only requests before this time; `null` for all.
    pub before: Time,
    /// Number of requests.
    pub tail: u32,
}

/// The result of a search in audit logs.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct AuditPage {
    /// The requests, newest first.
    pub rows: Vec<AuditRow>,
    /// The search has ended at this time, and goes on with it as `before`; `null` if all kept records were searched.
    pub next: Time,
    /// Names of the agents whose logs were searched.
    pub searched: Vec<String>,
    /// Names of the agents that keep no audit log.
    pub without_log: Vec<String>,
    /// Names of the agents that did not answer, or could not read their log.
    pub silent: Vec<String>,
}
