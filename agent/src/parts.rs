//! Starts the parts of an agent in order, and stops them in reverse.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderName, HeaderValue};
use anyhow::Context as _;
use futures::future::OptionFuture;
use orch_audit::AuditLog;
use orch_client::Client;
use orch_config::{AuditConfig, VaultConfig};
use orch_failure::ErrorChain;
use orch_host::local_secret::Announcement;
use orch_http::{AgentInfo, AgentLog, AllowedHosts, AuditTrail, LocalNode};
use orch_jobspec::{ParseOptions, Source, Variables};
use orch_model::NodeId;
use orch_server::{Server, StopMode};
use orch_tls::{ApiCertificate, OperatorCertificate};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::consul::{AgentPort, ConsulLink};
use super::diagnostics::AgentDiagnostics;
use super::drivers::{Drivers, RunningSupervisor};
use super::http::{self, HttpServer};
use super::https::Https;
use super::local_callers::{DevUsers, TokenFile};
use super::openness::warn_if_open;
use super::ports;
use super::rpc_certificate::RpcCertificate;
use super::telemetry::{MetricSources, Telemetry};
use super::{consul_api, proxies};
use crate::ServerPart;
use crate::process::{Process, Restart};

/// Time that the tasks of a development agent have to stop.
const TASK_STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that the supervisor has to close its connection after the tasks have stopped.
const SUPERVISOR_STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const ONLY_CLIENT: &str = "this binary is only a client: a server needs the full one";

/// The running parts of an agent.
#[derive(Debug)]
pub(super) struct AgentParts {
    server: Option<Server>,
    client: Option<RunningClient>,
    http: HttpServer,
    http_addrs: Vec<SocketAddr>,
    /// Tell commands on this machine where their token is.
    announcements: Vec<Announcement>,
    https: Option<Arc<Https>>,
    rpc_certificate: Option<Arc<RpcCertificate>>,
    consul: Option<ConsulLink>,
    telemetry: Telemetry,
    /// Tasks that repeat something until the agent stops.
    upkeep: JoinSet<()>,
}

#[derive(Debug)]
struct RunningClient {
    handle: orch_client::Handle,
    shutdown: CancellationToken,
    service: JoinSet<()>,
    /// Cancelled if the client's loop panics.
    has_crashed: CancellationToken,
    supervisor: Option<RunningSupervisor>,
    upgrade_is_due: CancellationToken,
}

/// At a shutdown, tasks stop one after the other if they depend on each other. This many may each take the longest time.
const STOP_ROUNDS: u32 = 10;

impl AgentParts {
    /// Starts all parts. The API is available when this returns.
    pub(super) async fn start(
        config: &orch_config::Agent,
        process: &Process,
        log: Arc<dyn AgentLog>,
    ) -> anyhow::Result<Self> {
        create_data_dir(config)?;
        let (https, rpc_certificate) = load_certificates(config)?;
        let https = https.map(Arc::new);
        let rpc_certificate = rpc_certificate.map(Arc::new);
        let operator_certificate = rpc_certificate.as_ref().map(|rpc| Arc::clone(&rpc.certificate));
        let api_certificate = https.as_deref().and_then(Https::issued);
        // First, because a port in use is the most likely error, and the other parts advertise the address.
        let listeners = config.http.listen.iter().map(|addr| ports::bind(*addr)).collect::<anyhow::Result<Vec<_>>>()?;
        let http_addrs = http::addresses(&listeners).context("cannot read the address of an HTTP listener")?;
        let advertised = advertised(&config.http.advertise, &http_addrs);
        let mut telemetry = Telemetry::install(config)?;
        let audit = open_audit_log(config, &advertised)?;
        let (server, drivers) = tokio::try_join!(
            start_server(
                config,
                process.edition.server,
                &advertised,
                operator_certificate.clone(),
                api_certificate.clone(),
                audit.clone()
            ),
            Box::pin(Drivers::start(config, process))
        )?;
        let rpc = server.as_ref().map(Server::rpc_addr);
        let mut consul = ConsulLink::open(config);
        let client = match &config.client {
            Some(client) => {
                let consul = consul.as_ref().map(ConsulLink::for_workloads);
                // A server's certificate is valid for more hosts.
                let api_certificate = api_certificate.filter(|_| server.is_none());
                let client = orch_client::Config { operator_certificate, api_certificate, consul, ..client.clone() };
                Some(start_client(client, &advertised, rpc, drivers).await?)
            }
            None => None,
        };
        let control = server.as_ref().zip(process.edition.server).map(|(server, part)| (part.control)(server));
        let server_metrics = server.as_ref().zip(process.edition.server).map(|(server, part)| (part.metrics)(server));
        let sources = MetricSources {
            server: server_metrics.zip(control.clone()),
            client: client.as_ref().map(|client| client.handle.clone()),
        };
        let agent = orch_http::Agent {
            control: control.clone(),
            local: client.as_ref().map(|client| Arc::new(client.handle.clone()) as Arc<dyn LocalNode>),
            info: agent_info(config),
            metrics: Some(telemetry.start(config, sources)),
            log: Some(log),
            diagnostics: Some(Arc::new(AgentDiagnostics {
                log_file: config.logging.file.as_ref().map(|file| file.path.clone()),
            })),
            audit,
            parse_job: Arc::new(parse_job),
        };
        let mut upkeep = JoinSet::new();
        if let (Some(client), Some(settings)) = (&client, &config.client)
            && let Some(supervisor) = &client.supervisor
        {
            let handle = client.handle.clone();
            let supervisor = supervisor.handle.clone();
            upkeep.spawn(proxies::keep_relay(handle.clone(), supervisor.clone(), settings.state_dir.clone()));
            upkeep.spawn(proxies::keep_ingress(config.ingress.clone(), handle, supervisor, settings.state_dir.clone()));
        }
        if let Some(client) = &client {
            upkeep.spawn(consul_api::serve(config.consul_addresses.clone(), client.handle.clone()));
        }
        upkeep.spawn(warn_if_open(config.open_ports.clone(), agent.control.clone(), agent.local.clone()));
        let token_file = match (control.clone().zip(config.server.as_ref()), &agent.local) {
            (Some((control, server)), _) => Some(TokenFile::Owner(control, server.owner_token_file.clone())),
            (None, local) => local.clone().map(TokenFile::Node),
        };
        let announcements = token_file.map(|file| file.announce(&listeners)).unwrap_or_default();
        let routers = match process.edition.server {
            Some(part) => (part.routers)(agent),
            None => orch_http::client_routers(agent),
        };
        if let Some(server) = &server {
            server.set_routers(routers.clone());
        }
        if let Some(client) = &client {
            client.handle.set_router(routers.servers.clone());
            client.handle.set_task_router(orch_http::from_task_socket(routers.users.clone()));
        }
        let http = HttpServer::start(
            listeners,
            &routers.users,
            https.clone(),
            config.http.connections,
            config.audit.is_some(),
            if config.dev { DevUsers::of_this_process() } else { DevUsers::default() },
        );
        if let Some(https) = https.clone() {
            upkeep.spawn(async move { https.watch_dates().await });
        }
        if let Some(certificate) = rpc_certificate.clone() {
            upkeep.spawn(async move { certificate.watch_dates().await });
        }
        if let (Some(consul), Some(&bound)) = (&mut consul, http_addrs.first()) {
            let http = AgentPort { advertised: &advertised, bound };
            if let (Some(server), Some(control), Some(settings)) = (&server, control, &config.server) {
                consul.add_server(
                    server,
                    control,
                    &http,
                    &AgentPort { advertised: &settings.rpc_advertise, bound: server.rpc_addr() },
                );
            }
            if let Some(client) = &client {
                consul.add_client(client.handle.clone(), &http);
            }
        }
        Ok(Self { server, client, http, http_addrs, announcements, https, rpc_certificate, consul, telemetry, upkeep })
    }

    pub(super) fn rpc_addr(&self) -> Option<SocketAddr> {
        self.server.as_ref().map(Server::rpc_addr)
    }

    pub(super) fn node_id(&self) -> Option<NodeId> {
        self.client.as_ref().map(|client| client.handle.id())
    }

    pub(super) fn http_addrs(&self) -> &[SocketAddr] {
        &self.http_addrs
    }

    /// Reads the certificates again, unless the agent has to be restarted because `tls.http` or `tls.rpc` were changed.
    pub(super) fn reload_certificates(&self, config: &orch_config::Agent) {
        if let (Some(https), Some(config)) = (&self.https, &config.http.https) {
            https.reload(config);
        }
        if let (Some(certificate), Some(files)) = (&self.rpc_certificate, &config.rpc_files) {
            certificate.reload(files);
        }
    }

    /// Uses the Vault clusters of the new configuration. Returns whether a server needs a restart for that.
    pub(super) fn reload_vault(&self, current: &VaultConfig, next: &VaultConfig) -> bool {
        if let Some(client) = &self.client {
            // Files that the configuration names may have changed although it has not.
            match client.handle.set_vaults(&next.clusters) {
                Ok(()) if next.clusters == current.clusters => {}
                Ok(()) => info!(clusters = next.clusters.len(), "vault configuration changed"),
                Err(error) => error!(
                    error = ErrorChain(&error).to_string(),
                    "cannot use the new vault configuration; keeping the old one"
                ),
            }
        }
        self.server.is_some() && next.admitted != current.admitted
    }

    /// Returns what has failed, when the agent cannot go on. An agent that lived on would keep its node down for ever.
    pub(super) async fn failed(&self) -> &'static str {
        let server = OptionFuture::from(self.server.as_ref().map(Server::failed));
        let client = OptionFuture::from(self.client.as_ref().map(|client| client.has_crashed.cancelled()));
        tokio::select! {
            Some(()) = server => "The server has failed",
            Some(()) = client => "The client has crashed",
            else => std::future::pending().await,
        }
    }

    /// Returns when the client needs a restart of the agent.
    pub(super) async fn needs_restart(&self) -> Restart {
        let Some(client) = &self.client else { return std::future::pending().await };
        tokio::select! {
            () = client.handle.found_to_be_copy() => Restart::NewIdentity,
            () = client.upgrade_is_due.cancelled() => Restart::Upgrade,
        }
    }

    /// Whether the client has a session with a server.
    pub(super) fn is_connected(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.handle.is_connected())
    }

    /// Stops all parts. Tasks keep running, except on a copy of another node, and on a development agent without a data
    /// directory.
    pub(super) async fn stop(self, config: &orch_config::Agent, mode: StopMode, restart: Option<Restart>) {
        let Self {
            server,
            client,
            http,
            http_addrs: _,
            announcements,
            https: _,
            rpc_certificate: _,
            consul,
            telemetry,
            upkeep,
        } = self;
        match (&client, mode) {
            // This may take long, so the API is still available.
            (Some(client), StopMode::Leave) => client.handle.leave().await,
            (Some(_), StopMode::Stay) | (None, _) => {}
        }
        if let Some((client, settings)) = client.as_ref().zip(config.client.as_ref())
            && restart.is_none()
            && crate::systemd::is_machine_stopping().await
        {
            tracing::info!("machine shuts down: stopping the tasks");
            let limit = settings.max_kill_timeout * STOP_ROUNDS;
            if !crate::systemd::with_more_time(limit, client.handle.interrupt_all_tasks()).await {
                tracing::warn!("tasks did not stop in time");
            }
        }
        if let Some(consul) = consul {
            consul.stop().await;
        }
        // Before the ports are free for other programs.
        drop(announcements);
        http.begin_stop();
        // Before the supervisor stops, or its proxies would be started again.
        drop(upkeep);
        if let Some(client) = client {
            stop_client(client, config.scratch_dir.is_some() || restart == Some(Restart::NewIdentity)).await;
        }
        if let Some(server) = server {
            server.stop(mode).await;
        }
        tokio::join!(http.finish(), telemetry.stop());
    }
}

/// Reads the certificates that the configuration names, for the API and for connections between agents.
pub(super) fn load_certificates(
    config: &orch_config::Agent,
) -> anyhow::Result<(Option<Https>, Option<RpcCertificate>)> {
    let https = config.http.https.as_ref().map(Https::load).transpose().context("cannot serve the API with HTTPS")?;
    let rpc = config.rpc_files.as_ref().map(|files| RpcCertificate::load(files, config)).transpose();
    Ok((https, rpc.context("cannot use the certificate of `tls { rpc = true }`")?))
}

fn create_data_dir(config: &orch_config::Agent) -> anyhow::Result<()> {
    let created = std::fs::create_dir_all(&config.data_dir);
    created.with_context(|| format!("cannot create the data directory {}", config.data_dir.display()))
}

/// The address that other agents use for the API. A configured port 0 is replaced by the one that the system chose.
fn advertised((host, port): &(String, u16), bound: &[SocketAddr]) -> String {
    let port = if *port == 0 { bound.first().map_or(0, SocketAddr::port) } else { *port };
    ports::host_port(host, port)
}

fn open_audit_log(config: &orch_config::Agent, address: &str) -> anyhow::Result<Option<Arc<AuditTrail>>> {
    let Some(AuditConfig { file, filters }) = config.audit.clone() else { return Ok(None) };
    let log = AuditLog::open(file).context("the audit log is enabled, but cannot be used")?;
    Ok(Some(Arc::new(AuditTrail { log, filters, address: address.to_owned() })))
}

async fn start_server(
    config: &orch_config::Agent,
    part: Option<ServerPart>,
    http_advertise: &str,
    operator_certificate: Option<Arc<OperatorCertificate>>,
    api_certificate: Option<Arc<ApiCertificate>>,
    audit: Option<Arc<AuditTrail>>,
) -> anyhow::Result<Option<Server>> {
    let Some(server) = &config.server else { return Ok(None) };
    let gitops = orch_server::config::GitOpsConfig {
        // It stays this version when an upgrade replaces the file.
        exe: "/proc/self/exe".into(),
        admission: admission_settings(config),
        audit,
        ..server.gitops.clone()
    };
    let server = orch_server::Config {
        http_advertise: http_advertise.to_owned(),
        operator_certificate,
        api_certificate,
        gitops,
        ..server.clone()
    };
    let rpc = server.rpc_bind;
    let part = part.context(ONLY_CLIENT)?;
    let started = (part.start)(server).await;
    let server = started.map_err(|error| {
        let in_use = matches!(&error, orch_server::server::StartError::Bind { source, .. }
            if source.kind() == std::io::ErrorKind::AddrInUse);
        let process = if in_use { orch_host::sockets::listening_process(rpc) } else { None };
        let error = anyhow::Error::from(error);
        match process {
            Some(process) => error.context(format!("the RPC port is in use by {process}")),
            None => error.context("cannot start the server"),
        }
    })?;
    Ok(Some(server))
}

async fn start_client(
    mut config: orch_client::Config,
    http_advertise: &str,
    rpc: Option<SocketAddr>,
    drivers: Drivers,
) -> anyhow::Result<RunningClient> {
    http_advertise.clone_into(&mut config.http_addr);
    if let Some(rpc) = rpc {
        // The server in the same process is the nearest.
        config.servers.insert(0, ports::local_address(rpc).to_string());
    }
    let Drivers { drivers, supervisor, upgrade_is_due } = drivers;
    let (handle, service) = Client::start(config, drivers).await.context("cannot start the client")?;
    let shutdown = CancellationToken::new();
    let mut running = JoinSet::new();
    let has_crashed = CancellationToken::new();
    let on_panic = has_crashed.clone().drop_guard();
    let run = service.run(shutdown.clone());
    running.spawn(async move {
        run.await;
        on_panic.disarm();
    });
    Ok(RunningClient { handle, shutdown, service: running, has_crashed, supervisor, upgrade_is_due })
}

/// Stops the client, and with `with_tasks` also all tasks and their supervisor.
async fn stop_client(client: RunningClient, with_tasks: bool) {
    let RunningClient { handle, shutdown, mut service, supervisor, has_crashed: _, upgrade_is_due: _ } = client;
    if with_tasks && !handle.stop_all_tasks(TASK_STOP_TIMEOUT).await {
        warn!("tasks did not stop in time; killing them");
    }
    shutdown.cancel();
    while let Some(ended) = service.join_next().await {
        if let Err(error) = ended {
            error!(%error, "client task panicked");
        }
    }
    drop(handle);
    if let Some(RunningSupervisor { handle, mut service }) = supervisor
        && with_tasks
    {
        if let Err(error) = handle.shutdown(true).await {
            warn!(%error, "cannot shut down the supervisor");
        }
        // The task ends when the supervisor closes the connection. After the timeout it is aborted.
        drop(tokio::time::timeout(SUPERVISOR_STOP_TIMEOUT, service.join_next()).await);
    }
}

fn admission_settings(config: &orch_config::Agent) -> orch_admission::Settings {
    orch_admission::Settings {
        default_priority: config.http.job_default_priority,
        max_priority: config.http.job_max_priority,
        max_count: config.http.job_max_count,
        metric_sources: config
            .server
            .as_ref()
            .filter(|server| !server.autoscaler.is_off)
            .map(|server| server.autoscaler.sources.keys().cloned().collect()),
        drivers: orch_model::driver::names(),
        described_drivers: orch_model::driver::BUILT_IN,
        vaults: config.vault.admitted.clone(),
    }
}

/// What the API reports about this agent, and its limits for jobs.
fn agent_info(config: &orch_config::Agent) -> AgentInfo {
    let headers = config.http.response_headers.iter().filter_map(|(name, value)| {
        match (HeaderName::try_from(name.as_str()), HeaderValue::try_from(value.as_str())) {
            (Ok(name), Ok(value)) => Some((name, value)),
            _ => {
                warn!(name, "ignoring invalid header in http_api_response_headers");
                None
            }
        }
    });
    let cors =
        config.http.response_headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("access-control-allow-origin"));
    AgentInfo {
        name: config.name.clone(),
        region: config.region.clone(),
        introduction_ttl: config.http.introduction_ttl,
        operator_certificates: config.rpc_files.as_ref().is_some_and(|files| !files.accepts_cluster_certificates),
        datacenter: config.datacenter.clone(),
        config: crate::described::configuration(config),
        serves_prometheus: config.http.prometheus,
        names_in_metrics: config.http.prometheus || config.telemetry.names_jobs,
        serves_debug: config.http.debug,
        is_dev: config.dev,
        is_beyond_loopback: !config.open_ports.is_empty(),
        acl: config.http.acl.clone(),
        oidc_issuer: config.http.oidc_issuer.clone(),
        search: config.http.search.clone(),
        admission: admission_settings(config),
        consul_identities: config.consul.as_ref().map(|consul| consul.identities.clone()).unwrap_or_default(),
        allowed_hosts: AllowedHosts {
            own_names: config.http.own_names.clone(),
            configured: config.http.allowed_hosts.clone(),
            cors_origin: cors.map(|(_, origin)| origin.clone()),
        },
        response_headers: headers.collect(),
        ui: config.http.ui.clone(),
    }
}

/// The name of the variables of a request in errors.
const VARIABLES_FILE: &str = "variables";

/// Parses a job file for `POST /v1/jobs/parse`.
fn parse_job(request: &orch_api::job::JobParseRequest) -> Result<orch_model::Job, orch_http::ParseFailure> {
    let files = if request.variables.trim().is_empty() {
        Vec::new()
    } else {
        vec![Source::new(VARIABLES_FILE, request.variables.clone())]
    };
    let flags = request.variable_flags.clone().into_iter().collect();
    let variables = Variables { files, flags, ..Variables::default() };
    let options = ParseOptions { variables, ..ParseOptions::default() };
    match orch_jobspec::parse(Source::new("input.hcl", request.job_hcl.clone()), &options) {
        Ok(parsed) => Ok(parsed.job),
        Err(diagnostics) => {
            let message = diagnostics.to_string();
            let errors = diagnostics.into_vec().into_iter().filter(|it| it.severity == orch_jobspec::Severity::Error);
            Err(orch_http::ParseFailure { message, errors: errors.map(text_error).collect() })
        }
    }
}

fn text_error(error: orch_jobspec::Diagnostic) -> orch_api::job::JobTextError {
    let sentences: Vec<_> = [error.message].into_iter().chain(error.help).chain(error.notes).collect();
    orch_api::job::JobTextError {
        is_in_variables: error.file == VARIABLES_FILE,
        line: error.line as u64,
        column: error.column as u64,
        length: error.length as u64,
        text: sentences.join("; "),
    }
}
