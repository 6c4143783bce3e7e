//! The agent, the servers, and operations on the cluster.

use http::{Method, StatusCode};

use super::{Client, Error, Frames, NO_BODY, QueryMeta, QueryOptions, decode, path};
use crate::agent::{AgentHealth, AgentMembers, AgentSelf, JoinResponse};
use crate::metrics::MetricsSummary;
use crate::namespace::Namespace;
use crate::operator::{
    AutopilotConfiguration, AutopilotHealth, BrakeStatus, RaftConfiguration, SchedulerConfiguration,
    SchedulerConfigurationResponse, SchedulerSetResponse, TransferLeadership,
};
use crate::overview::Overview;
use crate::quota::{QuotaSpec, QuotaUsage};
use crate::search::{SearchRequest, SearchResponse};
use crate::usage::UsageRow;

const AUTOPILOT: &str = "/v1/operator/autopilot/configuration";
const USAGE: &str = "/v1/orch/usage";
/// Keeps an address below the 8 KiB that proxies allow.
const IDS_PER_REQUEST: usize = 150;

/// The log that [`Client::monitor`] follows. The default is the agent's own log, at the level `info`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MonitorRequest {
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: String,
    /// Whether each line is a JSON object.
    pub as_json: bool,
    /// Whether lines name their source file and line.
    pub with_location: bool,
    /// The complete ID of a node.
    pub node_id: String,
    /// ID or name of a server, or `leader`.
    pub server_id: String,
}

/// The past log that [`Client::export_log`] reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogExportRequest {
    /// Name of the agent's systemd service, to read the journal; empty to read its `log_file`.
    pub service_name: String,
    /// Age of the journal's oldest message, such as `2h`; empty for 72 hours.
    pub since: String,
    /// Whether new messages of the journal follow.
    pub follow: bool,
    /// The complete ID of a node.
    pub node_id: String,
    /// ID or name of a server, or `leader`.
    pub server_id: String,
}

impl Client {
    /// The cluster's problems, the health of its jobs, and how full its nodes are.
    pub async fn overview(&self, options: &QueryOptions) -> Result<(Overview, QueryMeta), Error> {
        self.get("/v1/orch/overview", options).await
    }

    /// The CPU and memory that the allocations of each job use now.
    pub async fn usage_of_jobs(&self, options: &QueryOptions) -> Result<Vec<UsageRow>, Error> {
        Ok(self.get_with(USAGE, options, &[("by", "job")]).await?.0)
    }

    /// The CPU and memory that the allocations on each node use now.
    pub async fn usage_of_nodes(&self, options: &QueryOptions) -> Result<Vec<UsageRow>, Error> {
        Ok(self.get_with(USAGE, options, &[("by", "node")]).await?.0)
    }

    /// The CPU and memory that these allocations use now. An allocation that its node has not measured is missing.
    pub async fn usage_of_allocations(&self, ids: &[&str], options: &QueryOptions) -> Result<Vec<UsageRow>, Error> {
        let mut rows = Vec::new();
        for ids in ids.chunks(IDS_PER_REQUEST) {
            let params: Vec<_> = ids.iter().map(|id| ("alloc", *id)).chain([("by", "allocation")]).collect();
            rows.extend(self.get_with::<Vec<UsageRow>>(USAGE, options, &params).await?.0);
        }
        Ok(rows)
    }

    /// Configuration and statistics of the agent.
    pub async fn agent_self(&self) -> Result<AgentSelf, Error> {
        self.get("/v1/agent/self", &QueryOptions::default()).await.map(|(agent, _)| agent)
    }

    /// The servers of the region.
    pub async fn agent_members(&self) -> Result<AgentMembers, Error> {
        self.get("/v1/agent/members", &QueryOptions::default()).await.map(|(members, _)| members)
    }

    /// Health of the agent. An unhealthy agent is no error.
    pub async fn agent_health(&self) -> Result<AgentHealth, Error> {
        let answer = self.raw(Method::GET, "/v1/agent/health", None).await?;
        if answer.status.is_success() || answer.status == StatusCode::INTERNAL_SERVER_ERROR {
            return decode("/v1/agent/health", &answer.body);
        }
        Err(Error::status(answer.status, &answer.headers, &answer.body))
    }

    /// Follows the log of an agent. The frames hold whole lines.
    pub async fn monitor(&self, request: &MonitorRequest) -> Result<Frames, Error> {
        let MonitorRequest { level, as_json, with_location, node_id, server_id } = request;
        let flag = |is_set: &bool| if *is_set { "true" } else { "" };
        let mut params = vec![
            ("log_level", level.as_str()),
            ("log_json", flag(as_json)),
            ("log_include_location", flag(with_location)),
            ("node_id", node_id.as_str()),
            ("server_id", server_id.as_str()),
        ];
        params.retain(|(_, value)| !value.is_empty());
        self.get_frames("/v1/agent/monitor", &params).await
    }

    /// Reads the past log of an agent.
    pub async fn export_log(&self, request: &LogExportRequest) -> Result<Frames, Error> {
        let LogExportRequest { service_name, since, follow, node_id, server_id } = request;
        let mut params = vec![
            ("on_disk", if service_name.is_empty() { "true" } else { "" }),
            ("service_name", service_name.as_str()),
            ("logs_since", since.as_str()),
            ("follow", if *follow { "true" } else { "" }),
            ("node_id", node_id.as_str()),
            ("server_id", server_id.as_str()),
        ];
        params.retain(|(_, value)| !value.is_empty());
        self.get_frames("/v1/agent/monitor/export", &params).await
    }

    /// The servers that a client agent knows.
    pub async fn agent_servers(&self) -> Result<Vec<String>, Error> {
        self.get("/v1/agent/servers", &QueryOptions::default()).await.map(|(servers, _)| servers)
    }

    /// Replaces the servers that a client agent has learned.
    pub async fn set_agent_servers(&self, addresses: &[String]) -> Result<(), Error> {
        let params: Vec<_> = addresses.iter().map(|address| ("address", address.as_str())).collect();
        self.write_bytes(Method::PUT, "/v1/agent/servers", &params, NO_BODY).await.map(drop)
    }

    /// Joins the agent to the servers with these RPC addresses.
    pub async fn join(&self, addresses: &[String]) -> Result<JoinResponse, Error> {
        let params: Vec<_> = addresses.iter().map(|address| ("address", address.as_str())).collect();
        self.write(Method::PUT, "/v1/agent/join", &params, NO_BODY).await
    }

    /// Marks a failed server as left; with `prune`, removes it from the list of members.
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<(), Error> {
        let mut params = vec![("node", node)];
        if prune {
            params.push(("prune", "1"));
        }
        self.write_bytes(Method::PUT, "/v1/agent/force-leave", &params, NO_BODY).await.map(drop)
    }

    /// The RPC address of the leader; empty if there is none.
    pub async fn leader(&self) -> Result<String, Error> {
        self.get("/v1/status/leader", &QueryOptions::default()).await.map(|(leader, _)| leader)
    }

    /// The RPC addresses of the servers.
    pub async fn peers(&self) -> Result<Vec<String>, Error> {
        self.get("/v1/status/peers", &QueryOptions::default()).await.map(|(peers, _)| peers)
    }

    pub async fn regions(&self) -> Result<Vec<String>, Error> {
        self.get("/v1/regions", &QueryOptions::default()).await.map(|(regions, _)| regions)
    }

    pub async fn namespaces(&self, options: &QueryOptions) -> Result<(Vec<Namespace>, QueryMeta), Error> {
        self.get("/v1/namespaces", options).await
    }

    pub async fn namespace(&self, name: &str, options: &QueryOptions) -> Result<(Namespace, QueryMeta), Error> {
        self.get(&path(["namespace", name]), options).await
    }

    /// Creates or updates a namespace.
    pub async fn put_namespace(&self, namespace: &Namespace) -> Result<(), Error> {
        self.write_bytes(Method::PUT, "/v1/namespace", &[], Some(namespace)).await.map(drop)
    }

    pub async fn quotas(&self, options: &QueryOptions) -> Result<(Vec<QuotaSpec>, QueryMeta), Error> {
        self.get("/v1/quotas", options).await
    }

    /// What the namespaces of a quota use together.
    pub async fn quota_usage(&self, name: &str, options: &QueryOptions) -> Result<(QuotaUsage, QueryMeta), Error> {
        self.get(&path(["quota", "usage", name]), options).await
    }

    /// Creates or updates a quota.
    pub async fn put_quota(&self, quota: &QuotaSpec) -> Result<(), Error> {
        self.write_bytes(Method::PUT, "/v1/quota", &[], Some(quota)).await.map(drop)
    }

    /// Deletes a quota that no namespace uses.
    pub async fn delete_quota(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["quota", name]), &[], NO_BODY).await.map(drop)
    }

    /// Deletes an empty namespace.
    pub async fn delete_namespace(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["namespace", name]), &[], NO_BODY).await.map(drop)
    }

    pub async fn raft_configuration(&self, stale: bool) -> Result<RaftConfiguration, Error> {
        let options = QueryOptions { stale, ..QueryOptions::default() };
        self.get("/v1/operator/raft/configuration", &options).await.map(|(configuration, _)| configuration)
    }

    /// Health of the servers. Unhealthy servers are no error.
    pub async fn autopilot_health(&self) -> Result<AutopilotHealth, Error> {
        let path = "/v1/operator/autopilot/health";
        let answer = self.raw(Method::GET, path, None).await?;
        // A limit on connections has this status, too.
        let is_unhealthy = answer.status == StatusCode::TOO_MANY_REQUESTS && answer.body.starts_with(b"{");
        if answer.status.is_success() || is_unhealthy {
            return decode(path, &answer.body);
        }
        Err(Error::status(answer.status, &answer.headers, &answer.body))
    }

    /// How the leader maintains the set of servers.
    pub async fn autopilot_configuration(&self) -> Result<AutopilotConfiguration, Error> {
        self.get(AUTOPILOT, &QueryOptions::default()).await.map(|(configuration, _)| configuration)
    }

    /// Writes these settings, unless they were changed since their `modify_index`. Returns whether they were written.
    pub async fn set_autopilot_configuration(&self, configuration: &AutopilotConfiguration) -> Result<bool, Error> {
        let cas = configuration.modify_index.to_string();
        self.write(Method::PUT, AUTOPILOT, &[("cas", cas.as_str())], Some(configuration)).await
    }

    /// Removes a server from the Raft cluster.
    pub async fn remove_raft_peer(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, "/v1/operator/raft/peer", &[("id", id)], NO_BODY).await.map(drop)
    }

    /// Transfers leadership to the server with this Raft ID, or to any other.
    pub async fn transfer_leadership(&self, id: Option<&str>) -> Result<TransferLeadership, Error> {
        let params: Vec<_> = id.map(|id| ("id", id)).into_iter().collect();
        self.write(Method::PUT, "/v1/operator/raft/transfer-leadership", &params, NO_BODY).await
    }

    /// The scheduler's settings.
    pub async fn scheduler_configuration(&self) -> Result<SchedulerConfigurationResponse, Error> {
        let path = "/v1/operator/scheduler/configuration";
        self.get(path, &QueryOptions::default()).await.map(|(configuration, _)| configuration)
    }

    /// Replaces the scheduler's settings; with `cas`, only if they were last changed at that index.
    pub async fn set_scheduler_configuration(
        &self,
        configuration: &SchedulerConfiguration,
        cas: Option<u64>,
    ) -> Result<SchedulerSetResponse, Error> {
        let cas = cas.map(|index| index.to_string());
        let params: Vec<_> = cas.iter().map(|index| ("cas", index.as_str())).collect();
        self.write(Method::PUT, "/v1/operator/scheduler/configuration", &params, Some(configuration)).await
    }

    /// Status of the brake that limits how many nodes are given up at once.
    pub async fn brake_status(&self) -> Result<BrakeStatus, Error> {
        self.get("/v1/operator/brake", &QueryOptions::default()).await.map(|(status, _)| status)
    }

    /// Sets the cluster's time to that of the servers' clocks, however far back that is.
    pub async fn reset_clock(&self) -> Result<crate::operator::ClockReset, Error> {
        self.write(Method::PUT, "/v1/operator/clock/reset", &[], NO_BODY).await
    }

    /// Gives up the nodes that the brake holds back: they count as failed.
    pub async fn release_brake(&self) -> Result<BrakeStatus, Error> {
        self.write(Method::PUT, "/v1/operator/brake/release", &[], NO_BODY).await
    }

    /// Recomputes the summaries of all jobs.
    pub async fn reconcile_summaries(&self) -> Result<(), Error> {
        self.write_bytes(Method::PUT, "/v1/system/reconcile/summaries", &[], NO_BODY).await.map(drop)
    }

    /// Runs garbage collection now.
    pub async fn system_gc(&self) -> Result<(), Error> {
        self.write_bytes(Method::PUT, "/v1/system/gc", &[], NO_BODY).await.map(drop)
    }

    /// Searches for IDs by prefix.
    pub async fn search(&self, request: &SearchRequest) -> Result<SearchResponse, Error> {
        const PATH: &str = "/v1/search";
        let mut found: serde_json::Value = self.write(Method::PUT, PATH, &[], Some(request)).await?;
        // Nomad has `null` for a context without matches.
        if let Some(matches) = found.get_mut("Matches").and_then(serde_json::Value::as_object_mut) {
            matches.retain(|_, ids| ids.as_array().is_some_and(|ids| !ids.is_empty()));
        }
        super::decode(PATH, found.to_string().as_bytes())
    }

    /// The agent's metrics.
    pub async fn metrics(&self) -> Result<MetricsSummary, Error> {
        self.get("/v1/metrics", &QueryOptions::default()).await.map(|(metrics, _)| metrics)
    }

    /// The agent's metrics in the Prometheus format.
    pub async fn metrics_text(&self) -> Result<(String, QueryMeta), Error> {
        let (body, meta) = self.get_bytes("/v1/metrics", &QueryOptions::default(), &[("format", "prometheus")]).await?;
        Ok((String::from_utf8_lossy(&body).into_owned(), meta))
    }
}
