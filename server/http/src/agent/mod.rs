//! The agent behind the HTTP API: its handles and static facts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use orch_api::job::{JobParseRequest, JobTextError};
use orch_model::Job;
use orch_model::identity::ConsulIdentities;
use orch_node_api::AccessMode;
use orch_thread_safe::ThreadSafe;
use serde_json::Value;

pub(crate) mod audit_trail;
pub(crate) mod diagnostics;
pub(crate) mod monitor;

use self::audit_trail::AuditTrail;
use self::diagnostics::Diagnostics;
use self::monitor::AgentLog;
use crate::control::ControlPlane;
use crate::error::{Error, Kind};
use crate::local::LocalNode;
use crate::protocol::cross_site::AllowedHosts;
use crate::ui::UiSettings;

/// Parses an HCL job specification.
pub type ParseJob = Arc<dyn Fn(&JobParseRequest) -> Result<Job, ParseFailure> + Send + Sync>;

/// Why a text is no job.
#[derive(Debug, Clone, Default)]
pub struct ParseFailure {
    /// All errors, as commands print them.
    pub message: String,
    pub errors: Vec<JobTextError>,
}

/// Renders all metrics of the process in the text format of Prometheus.
pub type RenderMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// One agent.
///
/// Servers have `control`, clients have `local`, dev agents have both.
#[derive(ThreadSafe)]
pub struct Agent {
    /// The servers, if this agent is one.
    pub control: Option<Arc<dyn ControlPlane>>,
    /// This machine, if this agent is a client.
    pub local: Option<Arc<dyn LocalNode>>,
    /// Facts about the agent.
    pub info: AgentInfo,
    /// Renders the metrics of this process, if it has a recorder.
    pub metrics: Option<RenderMetrics>,
    /// The log of this process, if it has one.
    pub log: Option<Arc<dyn AgentLog>>,
    /// Facts about this process, if the agent is one.
    pub diagnostics: Option<Arc<dyn Diagnostics>>,
    /// Records the requests of users, if that is configured.
    pub audit: Option<Arc<AuditTrail>>,
    /// Turns HCL texts into jobs.
    pub parse_job: ParseJob,
}

impl Agent {
    /// Whose requests this agent serves. The servers decide, but an agent's own configuration can ask for tokens.
    pub(crate) fn access_mode(&self) -> AccessMode {
        let configured = self.info.acl.mode;
        if configured == AccessMode::Secured {
            return configured;
        }
        match (&self.control, &self.local) {
            (Some(control), _) => control.access_mode(),
            (None, Some(local)) => local.access_mode().unwrap_or(configured),
            (None, None) => configured,
        }
    }

    /// Whether policies divide the rights among tokens and tasks.
    pub(crate) fn is_secured(&self) -> bool {
        self.access_mode() == AccessMode::Secured
    }

    pub(crate) fn is_private(&self) -> bool {
        self.access_mode() == AccessMode::Private
    }
}

/// Facts about an agent.
#[derive(Debug, Clone, Default)]
pub struct AgentInfo {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Default and longest validity of introduction tokens.
    pub introduction_ttl: (Duration, Duration),
    /// Whether agents prove their identity by certificates that the operator makes, and not the cluster.
    pub operator_certificates: bool,
    /// Its datacenter.
    pub datacenter: String,
    /// Its configuration without secrets, as `/v1/agent/self` shows it.
    pub config: Value,
    /// Whether metrics are served in the Prometheus format, too.
    pub serves_prometheus: bool,
    /// Whether the operator has asked for metrics that name what runs.
    pub names_in_metrics: bool,
    /// Whether profiles and facts about the machine are served without access control, too.
    pub serves_debug: bool,
    /// Whether it is a development agent.
    pub is_dev: bool,
    /// Whether other machines can reach its ports.
    pub is_beyond_loopback: bool,
    /// Settings of access control.
    pub acl: AclSettings,
    /// The issuer that workload identities name: the URL at which others reach this API.
    pub oidc_issuer: Option<String>,
    /// Settings of the fuzzy search.
    pub search: SearchSettings,
    /// Defaults and limits of jobs.
    pub admission: orch_admission::Settings,
    /// The identities with which workloads log in to Consul.
    pub consul_identities: ConsulIdentities,
    /// Names of the agent beside `localhost` and addresses; web pages of these hosts may change things.
    pub allowed_hosts: AllowedHosts,
    /// Headers added to every answer.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// Settings and files of the web UI.
    pub ui: UiSettings,
}

/// Settings of access control.
#[derive(Debug, Clone)]
pub struct AclSettings {
    /// What `acl.enabled` asks for; private if it is not set.
    pub mode: AccessMode,
    /// How long an agent that is no server uses what a server has said about a token.
    pub cache_ttl: Duration,
    /// Shortest time after which a new token may expire.
    pub min_expiration: Duration,
    /// Longest time after which a new token may expire.
    pub max_expiration: Duration,
    /// Whether the first token is given to any caller, not only to those on a server's machine.
    pub remote_bootstrap: bool,
}

impl Default for AclSettings {
    fn default() -> Self {
        Self {
            mode: AccessMode::Private,
            cache_ttl: Duration::from_secs(30),
            min_expiration: Duration::from_secs(60),
            max_expiration: Duration::from_secs(24 * 60 * 60),
            remote_bootstrap: false,
        }
    }
}

/// Settings of the fuzzy search.
#[derive(Debug, Clone)]
pub struct SearchSettings {
    /// Whether it is served.
    pub is_fuzzy_enabled: bool,
    /// Maximum number of objects that are examined in each context.
    pub limit_query: usize,
    /// Maximum number of matches of each kind.
    pub limit_results: usize,
    /// Minimum length of the text, in bytes.
    pub min_term_length: usize,
}

impl Default for SearchSettings {
    fn default() -> Self {
        Self { is_fuzzy_enabled: true, limit_query: usize::MAX, limit_results: 100, min_term_length: 2 }
    }
}

impl AgentInfo {
    /// Rejects requests for another region; an empty name means the agent's own.
    pub(crate) fn check_region(&self, wanted: &str) -> Result<(), Error> {
        if wanted.is_empty() || wanted == self.region { Ok(()) } else { Err(Error::other_region(wanted, &self.region)) }
    }
}

impl Agent {
    /// The server part; an error on clients. Only routes that are never forwarded can get it.
    pub(crate) fn control(&self) -> Result<&Arc<dyn ControlPlane>, Error> {
        self.control.as_ref().ok_or_else(|| Error::internal("this agent is not a server"))
    }

    pub(crate) fn diagnostics(&self) -> Result<&dyn Diagnostics, Error> {
        self.diagnostics.as_deref().ok_or_else(|| Error::new(Kind::NotImplemented, "this agent has no diagnostics"))
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Agent")
            .field("server", &self.control.is_some())
            .field("client", &self.local.is_some())
            .field("info", &self.info)
            .finish_non_exhaustive()
    }
}
