//! The handle of a running agent.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use orch_api::ingress::IngressSecrets;
use orch_api::usage::RouteRequests;
use orch_catalog::Catalog;
use orch_model::load::Load;
use orch_model::node::NodeDescription;
use orch_model::timeline::GroupRequests;
use orch_model::{AllocId, NodeId};
use orch_telemetry::Readings;
use orch_thread_safe::ThreadSafe;
use orch_vault::VaultSettings;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::dir_watch::MAX_WATCHES;
use super::error::RequestError;
use super::usage::UsageReporter;
use crate::alloc::dir::AllocDir;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::usage::TaskMeter;
use crate::context::Context;
use crate::error::Error;
use crate::event_loop::LoopRequest;
use crate::job_logs::NodeLogs;
use crate::node::host_stats::HostMeter;

/// How long the agent's loop may take to reply to a request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Access to a running agent; cheap to clone. It implements [`LocalNode`](orch_node_api::LocalNode) for the HTTP API.
#[derive(Debug, Clone, ThreadSafe)]
pub struct Handle {
    pub(super) context: Arc<Context>,
    pub(super) registry: Registry,
    pub(super) channels: HandleChannels,
    router: Arc<OnceLock<Router>>,
    pub(super) leaving: Arc<AtomicBool>,
    pub(super) task_meter: Arc<TaskMeter>,
    pub(super) host_meter: Arc<HostMeter>,
    pub(super) usage: Arc<UsageReporter>,
    /// Limits the number of watched log directories.
    pub(super) dir_watches: Arc<Semaphore>,
    pub(super) job_logs: NodeLogs,
}

/// Connects a handle with the agent's loop and its other tasks.
#[derive(Debug, Clone)]
pub(crate) struct HandleChannels {
    pub(crate) requests: mpsc::Sender<LoopRequest>,
    pub(crate) servers: watch::Receiver<Vec<String>>,
    pub(crate) discovered_servers: watch::Sender<Vec<String>>,
    pub(crate) description: watch::Sender<Arc<NodeDescription>>,
}

impl Handle {
    pub(crate) fn new(
        context: Arc<Context>,
        registry: Registry,
        channels: HandleChannels,
        router: Arc<OnceLock<Router>>,
        leaving: Arc<AtomicBool>,
    ) -> Self {
        let alloc_dir = context.config.alloc_dir.clone();
        let meter = || TaskMeter::new(Arc::clone(&context), registry.clone());
        Self {
            job_logs: NodeLogs::new(alloc_dir.clone(), registry.clone(), Arc::clone(&context.log_archive)),
            task_meter: Arc::new(meter()),
            usage: Arc::new(UsageReporter::new(meter(), registry.clone())),
            host_meter: Arc::new(HostMeter::new(
                context.clock.clone(),
                alloc_dir,
                context.node.description.subscribe(),
            )),
            dir_watches: Arc::new(Semaphore::new(MAX_WATCHES)),
            context,
            registry,
            channels,
            router,
            leaving,
        }
    }

    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.context.node.id
    }

    /// The services of the cluster that this node follows.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.context.services.catalog)
    }

    /// The namespace of the job that runs at an address of this node's networks.
    pub fn namespace_at(&self, address: std::net::IpAddr) -> Option<String> {
        self.context.networks.owner(address)
    }

    /// Keeps `secrets` current for a proxy of this node, until the future is dropped.
    pub async fn follow_ingress_secrets(&self, secrets: &watch::Sender<IngressSecrets>) {
        let Context { servers, config, .. } = &*self.context;
        let sealer = self.context.secrets.sealer.as_ref();
        crate::services::ingress_secrets::follow(servers, sealer, &config.state_dir, secrets).await;
    }

    /// Records requests that the ingress proxy of this node has carried.
    pub fn record_traffic(&self, by_route: Vec<RouteRequests>, by_group: Vec<GroupRequests>) {
        self.usage.traffic.lock().record(tokio::time::Instant::now(), by_route);
        self.context.measurements.timeline.record_requests(by_group);
    }

    /// Takes reports of load for the leader.
    pub fn load_reports(&self) -> mpsc::Sender<Load> {
        self.context.servers.load.clone()
    }

    /// The node's current description.
    pub fn description(&self) -> Arc<NodeDescription> {
        Arc::clone(&self.context.node.description.borrow())
    }

    /// Sets the HTTP API that servers can reach through the session. Only the first call has an effect.
    pub fn set_router(&self, router: Router) {
        let _already_set = self.router.set(router);
    }

    /// Sets the HTTP API that tasks can reach through their sockets. Only the first call has an effect.
    pub fn set_task_router(&self, router: Router) {
        let _already_set = self.context.task_router.set(router);
    }

    /// Uses other Vault clusters from now on. On an error, the present ones stay.
    pub fn set_vaults(&self, vaults: &BTreeMap<String, VaultSettings>) -> Result<(), Error> {
        self.context.secrets.vaults.replace(vaults)
    }

    /// The gauges of the node, and those of its machine and its tasks if `telemetry` has them measured.
    pub fn readings(&self) -> Readings {
        let status = if self.is_connected() { "ready" } else { "disconnected" };
        self.context.measurements.metrics.read(self.id(), &self.description(), status)
    }

    /// Takes the RPC addresses of servers that a registry lists. They are tried beside the configured ones.
    pub fn discovered_servers(&self) -> watch::Sender<Vec<String>> {
        self.channels.discovered_servers.clone()
    }

    /// Whether the agent has a session with a server.
    pub fn is_connected(&self) -> bool {
        self.context.servers.is_connected()
    }

    /// Waits until the agent has a session with a server. Returns `false` if the agent stops before that.
    pub async fn wait_connected(&self) -> bool {
        self.context.servers.connected.clone().wait_for(Option::is_some).await.is_ok()
    }

    /// Stops all tasks and starts no more. Returns whether all had ended within `timeout`.
    pub async fn stop_all_tasks(&self, timeout: Duration) -> bool {
        let stopped = self.exchange(|reply| LoopRequest::StopAll { reply });
        tokio::time::timeout(timeout, stopped).await.is_ok_and(|reply| reply.is_some())
    }

    /// Stops all tasks in order, because the machine shuts down. They start again when the agent does.
    pub async fn interrupt_all_tasks(&self) {
        self.exchange(|reply| LoopRequest::InterruptAll { reply }).await;
    }

    /// Returns when another machine is known to run with this node's identity. The agent must then stop its tasks,
    /// call [`crate::discard_identity`], and start again.
    pub async fn found_to_be_copy(&self) {
        self.context.node.instance.is_copy.cancelled().await;
    }

    pub(super) fn view(&self, id: AllocId) -> Result<AllocView, RequestError> {
        self.registry.get(id).ok_or(RequestError::UnknownAlloc(id))
    }

    /// The allocation with its directory, unless that was garbage collected.
    pub(super) fn view_with_dir(&self, id: AllocId) -> Result<(AllocView, AllocDir), RequestError> {
        let view = self.view(id)?;
        if view.collected {
            return Err(RequestError::UnknownAlloc(id));
        }
        Ok((view, AllocDir::new(&self.context.config.alloc_dir, id)))
    }

    /// Sends a request to the agent's loop and waits for the reply.
    pub(super) async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> LoopRequest,
    ) -> Result<T, RequestError> {
        let reply = tokio::time::timeout(REPLY_TIMEOUT, self.exchange(request)).await;
        reply.map_err(|_elapsed| RequestError::Timeout)?.ok_or(RequestError::ShuttingDown)
    }

    pub(super) async fn exchange<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> LoopRequest) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.channels.requests.send(request(reply)).await.ok()?;
        response.await.ok()
    }
}
