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
use orch_tls::{InvalidJoinToken, JoinToken};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::alloc::registry::Registry;
use crate::alloc::{self, hooks};
use crate::config::Config;
use crate::context::{ClientNode, Context, Measurements, SecretSources, Storage};
use crate::error::Error;
use crate::event_loop::{EventLoop, LoopChannels};
use crate::job_logs::retention;
use crate::local_node::{Handle, HandleChannels};
use crate::log_archive::LogArchive;
use crate::loops::Loops;
use crate::metrics;
use crate::networks::Networks;
use crate::node::conditions::Conditions;
use crate::node::consul::ConsulWorkloads;
use crate::node::copies::{self, Instance};
use crate::node::cores::Cores;
use crate::node::foreign_ports::ForeignPorts;
use crate::node::identity::Identity;
use crate::node::metadata::Metadata;
use crate::node::volumes::{HostVolumes, upkeep};
use crate::node::{devices, fingerprint};
use crate::services::NodeServices;
use crate::session::{AgentStatus, LocalAddressFilter, ServerContact, ServerLink, Session, Transport};
use crate::state::LocalState;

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
        let boot_id = orch_host::process::boot_id().unwrap_or_default().to_owned();
        let rebooted = !stored.meta.boot_id.is_empty() && stored.meta.boot_id != boot_id;
        let clock = stored.resume_clock(rebooted);
        if rebooted {
            // Before the new boot is recorded: the agent may start again before these tasks do.
            for ((alloc, name), task) in stored.tasks.iter_mut().filter(|(_, task)| task.handle.is_some()) {
                task.is_interrupted = true;
                state.put_task(*alloc, name, task);
            }
        }
        stored.meta.boots += 1;
        stored.meta.boot_id = boot_id;
        state.put_meta(&stored.meta);

        let volumes = HostVolumes::new(&config, identity.node_id, state.clone(), std::mem::take(&mut stored.volumes));
        // Before any task starts, because after a reboot some volumes are not mounted.
        volumes.keep_up(upkeep::Round::First, &clock);
        let metadata = Metadata::new(config.meta.clone(), state.clone(), std::mem::take(&mut stored.node_metadata));
        let mut node = fingerprint::describe(&config, &identity);
        node.meta = metadata.read().meta;
        node.attributes.extend(copies::origin(&config.state_dir).map(|id| ("orch.copy_of".to_owned(), id.to_string())));
        volumes.describe(&mut node);
        node.csi_plugins = orch_csi::Plugins::built_in();
        fingerprint::add_fast_drivers(&drivers, clock.clone(), &mut node).await;
        let mut conditions = Conditions::new(&config, clock.clone());
        conditions.describe(&mut node);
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
        let contact = Arc::new(ServerContact::new(stored.meta.time_since_contact(clock.now()), config.contact_timeout));
        let offline_limit = watch::Sender::new(None);
        let router = Arc::new(OnceLock::new());
        let leaving = Arc::<AtomicBool>::default();
        let registry = Registry::default();
        let networks = Arc::new(Networks::open(
            &config,
            drivers.clone(),
            state.clone(),
            &stored,
            description.subscribe(),
            rebooted,
        ));
        let link = Arc::new(ServerLink::new(&config, &identity, &stored.meta, connected_receiver, load));
        let consul = ConsulWorkloads::new(state.clone(), std::mem::take(&mut stored.consul_tokens));
        let context = Arc::new(Context {
            clock,
            state,
            node: ClientNode {
                id: identity.node_id,
                instance: Instance::new(&config.state_dir)?,
                description: description.clone(),
                metadata,
                drivers,
                cores: Cores::new(fingerprint::online_cores()),
                devices,
                foreign_ports: ForeignPorts::default(),
            },
            services: Arc::new(NodeServices::new(&config, consul, Arc::clone(&link), Arc::clone(&networks))),
            servers: Arc::clone(&link),
            networks,
            storage: Storage {
                volumes: volumes.into(),
                csi: orch_csi::Csi::open(&config.state_dir.join("csi")).into(),
            },
            secrets: SecretSources::open(&config)?,
            measurements: Measurements::open(&config),
            log_archive: Arc::new(LogArchive::new(&config.state_dir, config.log_retention)),
            fetcher: orch_fetch::Fetcher::new(config.artifacts.clone()),
            task_router: OnceLock::new(),
            config,
        });

        let session = Session {
            link,
            boot: stored.meta.boots,
            instance: context.node.instance.clone(),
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
            offline_limit: offline_limit.subscribe(),
            contact: Arc::clone(&contact),
            clock: context.clock.clone(),
            connected,
            catalog: Arc::clone(&context.services.catalog),
            networks: Arc::clone(&context.networks),
            router: Arc::clone(&router),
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
        let channels = HandleChannels { requests, servers: servers_receiver, discovered_servers, description };
        let handle = Handle::new(Arc::clone(&context), registry.clone(), channels, router, leaving);
        Ok((handle, Service { context, event_loop, session, registry, conditions }))
    }
}

/// The agent's tasks, ready to run.
#[derive(Debug)]
pub struct Service {
    context: Arc<Context>,
    event_loop: EventLoop,
    session: Session,
    registry: Registry,
    conditions: Conditions,
}

impl Service {
    /// Runs the agent until `shutdown`. Then it leaves the tasks running, tells the server whether it will return, and
    /// syncs its state.
    ///
    /// Returns a boxed future, so that it is compiled in this crate. An `async fn` is compiled with each caller.
    #[inline(never)]
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_parts(shutdown))
    }

    async fn run_parts(self, shutdown: CancellationToken) {
        let Self { context, event_loop, session, registry, conditions } = self;
        // Each part stops only after the parts that depend on it: the event loop, then the session and the other loops,
        // then the local state.
        let mut loops = Loops::default();
        alloc::spawn_loops(&mut loops, &context, &registry, Arc::clone(&session.contact));
        loops.spawn_graceful(|stop| session.run(stop));
        context.spawn_loops(&mut loops);
        loops.spawn(conditions.watch(context.node.description.clone(), Arc::clone(&context.networks)));
        loops.spawn(retention::enforce(Arc::clone(&context)));
        let stop_sync = CancellationToken::new();
        let sync = JoinSet::from_iter([context.state.clone().keep_synced(stop_sync.clone())]);

        let mut events = Box::pin(event_loop.run(shutdown)).await;
        let mut stopped = std::pin::pin!(loops.stop());
        loop {
            tokio::select! {
                () = &mut stopped => break,
                // The session blocks while its queue is full.
                Some(_event) = events.recv() => {}
            }
        }
        if context.config.dev {
            context.networks.close().await;
        }
        context.servers.streams.close();
        if tokio::time::timeout(STREAMS_TIMEOUT, context.servers.streams.wait()).await.is_err() {
            warn!("client stopped with open API streams");
        }
        stop_sync.cancel();
        sync.join_all().await;
    }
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

fn local_address_filter(Context { config, node, .. }: &Context) -> LocalAddressFilter {
    let addresses = crate::interfaces().into_iter().flat_map(|interface| interface.addresses);
    let addresses: Vec<_> = addresses.map(|(ip, _)| ip).collect();
    LocalAddressFilter::new(node.id, &config.servers, &addresses, config.bridge.clone())
}
