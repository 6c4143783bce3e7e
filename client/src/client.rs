//! Assembly, start and shutdown of the agent.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use nix::unistd::Uid;
use orch_devices::Devices;
use orch_driver::Driver;
use orch_model::node::NodeDescription;
use orch_tls::{InvalidJoinToken, JoinToken};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::alloc::registry::Registry;
use crate::alloc::usage::TaskMeter;
use crate::alloc::{disk_watch, hooks, load, sampler, telemetry, writer_leases};
use crate::clock::Clock;
use crate::config::Config;
use crate::context::Context;
use crate::error::Error;
use crate::event_loop::{EventLoop, LoopChannels};
use crate::job_logs::retention;
use crate::local_node::{Handle, HandleChannels};
use crate::log_archive::LogArchive;
use crate::metrics;
use crate::networks::Networks;
use crate::node::consul::ConsulWorkloads;
use crate::node::copies::{self, Instance};
use crate::node::cores::Cores;
use crate::node::foreign_ports::ForeignPorts;
use crate::node::host_stats::HostMeter;
use crate::node::identity::Identity;
use crate::node::metadata::Metadata;
use crate::node::vaults::VaultClusters;
use crate::node::volumes::{HostVolumes, upkeep};
use crate::node::{devices, fingerprint};
use crate::probe::Probes;
use crate::sealed::Sealer;
use crate::services::{catalogue, consul};
use crate::session::{AgentStatus, LocalAddressFilter, ServerContact, Session, Transport};
use crate::state::LocalState;
use crate::usage_history::{self, UsageHistory};
use crate::watchdog::Watchdog;

/// Capacity of the queues between the event loop, the session and the handle.
const QUEUE: usize = 16;
/// How long a stopping agent waits for open streams of its API.
const STREAMS_TIMEOUT: Duration = Duration::from_millis(500);

/// A client agent.
#[derive(Debug, Clone, Copy)]
pub struct Client;

impl Client {
    /// Prepares an agent: opens its identity and local state, and fingerprints the machine. Nothing runs before
    /// [`Service::run`].
    ///
    /// `drivers` are keyed by their names in jobs. Damaged local state is logged, not an error. Errors are unusable
    /// directories, an unreadable identity, missing host volumes and a local state of a newer version.
    pub async fn start(
        mut config: Config,
        drivers: BTreeMap<String, Arc<dyn Driver>>,
    ) -> Result<(Handle, Service), Error> {
        metrics::describe(hooks::names());
        create_dir(&config.state_dir, 0o700)?;
        // First, because a log shipper needs it as a host volume.
        create_dir(&config.alloc_dir, 0o711)?;
        if let Some((name, volume)) = config.host_volumes.iter().find(|(_, volume)| !volume.path.exists()) {
            return Err(Error::MissingVolume { name: name.clone(), path: volume.path.clone() });
        }
        warn_if_inaccessible(&config.alloc_dir);
        let identity = Identity::load(&config.state_dir)?;
        if config.join_token.is_none() {
            config.join_token = introduction_file(&config.state_dir);
        }
        let (state, mut stored) = LocalState::open(&config)?;
        let started = stored.tasks.values().map(|task| task.state.started_at);
        let clock = Clock::start_after(started.fold(stored.meta.last_contact, Ord::max));
        let boot_id = orch_host::process::boot_id().unwrap_or_default().to_owned();
        let rebooted = !stored.meta.boot_id.is_empty() && stored.meta.boot_id != boot_id;
        stored.meta.boots += 1;
        stored.meta.boot_id = boot_id;
        state.put_meta(&stored.meta);

        let volumes = HostVolumes::new(&config, identity.node_id, state.clone(), std::mem::take(&mut stored.volumes));
        // Before any task starts, because after a reboot some volumes are not mounted.
        volumes.keep_up(upkeep::Round::First);
        let metadata = Metadata::new(config.meta.clone(), state.clone(), std::mem::take(&mut stored.node_metadata));
        let mut node = fingerprint::describe(&config, &identity);
        node.meta = metadata.read().meta;
        node.attributes.extend(copies::origin(&config.state_dir).map(|id| ("orch.copy_of".to_owned(), id.to_string())));
        volumes.describe(&mut node);
        node.csi_plugins = orch_csi::Plugins::built_in();
        fingerprint::add_fast_drivers(&drivers, clock, &mut node).await;
        let devices = Devices::new(config.devices.clone());
        node.resources.devices = devices::first(&devices).await;
        info!(node_id = %identity.node_id, name = node.name, "client initialized");

        let (description, description_receiver) = watch::channel(Arc::new(node));
        let (connected, connected_receiver) = watch::channel(None);
        let (servers, servers_receiver) = watch::channel(config.all_servers(&stored.meta.servers));
        let (discovered_servers, discovered) = watch::channel(Vec::new());
        let (status, status_receiver) = watch::channel(AgentStatus {
            cluster_id: stored.meta.cluster_id.clone(),
            seen_index: stored.meta.seen_index.0,
            running: 0,
        });
        let (events, events_receiver) = mpsc::channel(QUEUE);
        let (messages, messages_receiver) = mpsc::channel(QUEUE);
        let (requests, requests_receiver) = mpsc::channel(QUEUE);
        let (load, load_receiver) = mpsc::channel(QUEUE);
        let contact = Arc::new(ServerContact::new(stored.meta.last_contact, config.contact_timeout));
        let offline_limit = watch::Sender::new(None);
        let router = Arc::new(OnceLock::new());
        let leaving = Arc::<AtomicBool>::default();
        let registry = Registry::default();
        let networks = Networks::open(&config, state.clone(), &stored, rebooted);
        let context = Arc::new(Context {
            metrics: Arc::default(),
            consul: ConsulWorkloads::new(state.clone(), std::mem::take(&mut stored.consul_tokens)),
            node_id: identity.node_id,
            clock,
            state,
            drivers,
            description: description_receiver.clone(),
            cores: Cores::new(fingerprint::online_cores()),
            devices,
            volumes: volumes.into(),
            csi: Arc::new(orch_csi::Csi::open(&config.state_dir.join("csi"))),
            metadata,
            log_archive: Arc::new(LogArchive::new(&config.state_dir, config.log_retention)),
            vaults: Arc::new(VaultClusters::open(&config.vaults)?),
            catalog: Arc::default(),
            load,
            usage_history: UsageHistory::open(&config.state_dir).into(),
            networks,
            foreign_ports: ForeignPorts::default(),
            probes: Probes::default(),
            fetcher: orch_artifact::Fetcher::new(config.artifacts.clone()),
            sealer: sealer(&config),
            session_probe: Arc::default(),
            session_lost_at: Arc::new(parking_lot::Mutex::new(tokio::time::Instant::now())),
            instance: Instance::new(&config.state_dir)?,
            connected: connected_receiver,
            requires_tokens: Arc::new(AtomicBool::new(stored.meta.requires_tokens)),
            task_router: Arc::default(),
            streams: TaskTracker::new(),
            config,
        });

        let session = Session {
            node_id: identity.node_id,
            boot: stored.meta.boots,
            instance: context.instance.clone(),
            probe: Arc::clone(&context.session_probe),
            filter: local_address_filter(&context),
            epoch: 0,
            transport: Transport::open(&context.config, &identity)?,
            description: description_receiver,
            status: status_receiver,
            servers: servers_receiver.clone(),
            discovered,
            events,
            messages: messages_receiver,
            load: load_receiver,
            heartbeat_interval: context.config.heartbeat_interval,
            offline_limit: offline_limit.subscribe(),
            contact: Arc::clone(&contact),
            connected,
            lost_at: Arc::clone(&context.session_lost_at),
            catalog: Arc::clone(&context.catalog),
            router: Arc::clone(&router),
            requires_tokens: Arc::clone(&context.requires_tokens),
            streams: context.streams.clone(),
            leaving: Arc::clone(&leaving),
            refusal: String::new(),
        };
        let channels = LoopChannels {
            events: events_receiver,
            messages,
            requests: requests_receiver,
            status,
            servers,
            contact,
            offline_limit,
            leaving: Arc::clone(&leaving),
        };
        let event_loop = EventLoop::new(Arc::clone(&context), channels, registry.clone(), stored, rebooted);
        let channels = HandleChannels {
            requests,
            servers: servers_receiver,
            discovered_servers,
            description: description.clone(),
        };
        let handle = Handle::new(Arc::clone(&context), registry.clone(), channels, router, leaving);
        Ok((handle, Service { context, event_loop, session, registry, description }))
    }
}

/// The agent's tasks, ready to run.
#[derive(Debug)]
pub struct Service {
    context: Arc<Context>,
    event_loop: EventLoop,
    session: Session,
    registry: Registry,
    description: watch::Sender<Arc<NodeDescription>>,
}

impl Service {
    /// Runs the agent until `shutdown`. Then it leaves the tasks running, tells the server whether it will return, and
    /// syncs its state.
    ///
    /// The box has the client's tasks compiled here. Those of an `async fn` are compiled with each caller.
    #[inline(never)]
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_parts(shutdown))
    }

    async fn run_parts(self, shutdown: CancellationToken) {
        let Self { context, event_loop, session, registry, description } = self;
        let config = &context.config;
        // Each part stops only after those that depend on it: the event loop, then the session and the others, then
        // the local state.
        let (stop_others, stop_sync) = (CancellationToken::new(), CancellationToken::new());
        let mut others = JoinSet::new();
        let (watchdog, contact) = (Watchdog::new(&config.state_dir), Arc::clone(&session.contact));
        others.spawn(until(&stop_others, writer_leases::renew(watchdog, registry.clone(), contact)));
        others.spawn(session.run(stop_others.clone()));
        if config.telemetry.node {
            let meter = HostMeter::new(context.clock, config.alloc_dir.clone(), context.description.clone());
            others.spawn(meter.publish(config.telemetry.interval, Arc::clone(&context.metrics), stop_others.clone()));
        }
        if config.telemetry.allocations {
            let meter = TaskMeter::new(Arc::clone(&context), registry.clone());
            let (interval, output) = (config.telemetry.interval, Arc::clone(&context.metrics));
            others.spawn(telemetry::publish(meter, registry.clone(), interval, output, stop_others.clone()));
        }
        let interval = config.devices.nvidia.fingerprint_period;
        let (devices, publisher) = (context.devices.clone(), description.clone());
        others.spawn(devices::watch(devices, interval, publisher, stop_others.clone()));
        others.spawn(fingerprint::vault::watch(Arc::clone(&context.vaults), description.clone(), stop_others.clone()));
        others.spawn(catalogue::serve_dns(Arc::clone(&context), stop_others.clone()));
        others.spawn(until(&stop_others, catalogue::keep_on_disk(Arc::clone(&context))));
        others.spawn(until(&stop_others, load::report_usage(Arc::clone(&context), registry.clone())));
        others.spawn(until(&stop_others, sampler::run(Arc::clone(&context), registry.clone())));
        let history = Arc::clone(&context.usage_history);
        others.spawn(usage_history::keep_saved(history, context.clock, stop_others.clone()));
        others.spawn(until(&stop_others, retention::enforce(Arc::clone(&context))));
        others.spawn(until(&stop_others, context.foreign_ports.clone().publish(description.clone())));
        others.spawn(until(&stop_others, consul::keep(Arc::clone(&context), description.clone())));
        others.spawn(until(&stop_others, keep_volumes(Arc::clone(&context.csi), description.clone())));
        others.spawn(until(&stop_others, upkeep::repeat(Arc::clone(&context.volumes), description.clone())));
        let (keeper, stop) = (Arc::clone(&context), stop_others.clone());
        others.spawn(async move { keeper.networks.keep(&keeper.drivers, stop).await });
        others.spawn(until(&stop_others, tell_drivers_of_link(Arc::clone(&context))));
        let (shared, publisher) = (Arc::clone(&context), description.clone());
        others.spawn(until(&stop_others, async move { fingerprint::await_address(&shared.config, publisher).await }));
        let drivers = context.drivers.clone();
        others.spawn(fingerprint::watch_drivers(drivers, context.clock, description, stop_others.clone()));
        others.spawn(disk_watch::watch(Arc::clone(&context), registry, stop_others.clone()));
        let sync = JoinSet::from_iter([context.state.clone().keep_synced(stop_sync.clone())]);

        let mut events = Box::pin(event_loop.run(shutdown)).await;
        stop_others.cancel();
        loop {
            tokio::select! {
                ended = others.join_next() => match ended {
                    Some(Ok(())) => {}
                    Some(Err(error)) => warn!(%error, "client task panicked"),
                    None => break,
                },
                // The session blocks while its queue is full.
                Some(_event) = events.recv() => {}
            }
        }
        if config.dev {
            context.networks.close(&context.drivers).await;
        }
        context.streams.close();
        if tokio::time::timeout(STREAMS_TIMEOUT, context.streams.wait()).await.is_err() {
            warn!("client stopped with open API streams");
        }
        stop_sync.cancel();
        sync.join_all().await;
    }
}

/// A key that cannot be read is no reason to leave a node without its agent.
fn sealer(config: &Config) -> Option<Arc<Sealer>> {
    let path = config.offline_secrets_key_file.as_ref()?;
    let unusable = |error: &std::io::Error| {
        error!(path = %path.display(), %error, "cannot use offline_secrets_key_file: tasks with secrets need a server to start");
    };
    Sealer::open(path).inspect_err(unusable).ok().map(Arc::new)
}

/// Describes the CSI plugins of the node, and unmounts the volumes that are no longer used.
async fn keep_volumes(csi: Arc<orch_csi::Csi>, description: watch::Sender<Arc<NodeDescription>>) {
    let publish = |reports: Vec<_>| {
        description.send_if_modified(|node| {
            let has_changed = node.csi_plugins != reports;
            if has_changed {
                Arc::make_mut(node).csi_plugins = reports;
            }
            has_changed
        });
    };
    tokio::join!(csi.plugins.follow(publish), csi.mounts.tidy());
}

async fn tell_drivers_of_link(context: Arc<Context>) {
    let mut connected = context.connected.clone();
    loop {
        let is_cut_off = connected.borrow_and_update().is_none();
        context.drivers.values().for_each(|driver| driver.set_cut_off(is_cut_off));
        if connected.changed().await.is_err() {
            return;
        }
    }
}

/// Runs `work` until `stop` is cancelled.
fn until<F: Future<Output = ()>>(stop: &CancellationToken, work: F) -> impl Future<Output = ()> + use<F> {
    let stop = stop.clone();
    async move { stop.run_until_cancelled(work).await.unwrap_or_default() }
}

/// Warns if users other than root cannot reach the directory: artifacts and tasks that run as such users would fail.
fn warn_if_inaccessible(path: &Path) {
    let is_closed = |path: &&Path| fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o001 == 0);
    if let Some(closed) = path.ancestors().filter(is_closed).last()
        && Uid::effective().is_root()
    {
        warn!(
            path = %closed.display(),
            "directory is inaccessible to other users, so their tasks and artifacts will fail: run chmod o+x on it"
        );
    }
}

fn create_dir(path: &Path, mode: u32) -> Result<(), Error> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path).map_err(Error::io("create the directory", path))?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(Error::io("set the mode of", path))
}

/// The join token in the file where Nomad's clients look for it.
fn introduction_file(state_dir: &Path) -> Option<JoinToken> {
    let path = state_dir.join("intro_token.jwt");
    let text = fs::read_to_string(&path).ok()?;
    let unusable = |error: &InvalidJoinToken| warn!(path = %path.display(), %error, "ignoring the introduction token");
    text.trim().parse().inspect_err(unusable).ok()
}

fn local_address_filter(Context { config, node_id, .. }: &Context) -> LocalAddressFilter {
    let addresses = crate::interfaces().into_iter().flat_map(|interface| interface.addresses);
    let addresses: Vec<_> = addresses.map(|(ip, _)| ip).collect();
    LocalAddressFilter::new(*node_id, &config.servers, &addresses, config.bridge.clone())
}
