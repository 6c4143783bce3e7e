//! A plugin across its processes: the present connection, and the plugin's description of itself.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt as _;
use orch_driver::{Capabilities, Fingerprint, FsIsolation, Health, Progress};
use orch_failure::Backoff;
use orch_model::driver::Isolation;
use orch_supervisor::{Handle, TaskEntry};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, Status};
use tracing::{debug, info, warn};

use crate::connection::{BASE, Connection, DRIVER, STDIO, cause, excerpt, next};
use crate::messages::{self as m, Empty, fingerprint::value::Value, set_config};
use crate::process::{self, NodeFacts, PluginProgram};
use crate::schema;

const API_VERSION: &str = "v0.1.0";
const KIND_DRIVER: i32 = 2;
/// The ports that Nomad gives its plugins by default.
const PLUGIN_PORTS: (u32, u32) = (14_000, 14_512);

const RESTARTS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// A process that has run for this long is replaced at once.
const STABLE: Duration = Duration::from_secs(60);

/// A plugin's description of itself when the agent started. A replaced program file takes effect with the next agent.
#[derive(Debug, Clone)]
pub(crate) struct Description {
    pub(crate) name: String,
    pub(crate) task_schema: m::Spec,
    pub(crate) capabilities: m::Capabilities,
}

impl Description {
    pub(crate) fn driver_capabilities(&self) -> Capabilities {
        let m::Capabilities { signals, exec, isolation, mounts, collects_no_logs, .. } = self.capabilities;
        let fs_isolation = if isolation == 2 { FsIsolation::Image } else { FsIsolation::None };
        Capabilities { signals, exec, mounts: mounts != 1, devices: true, fs_isolation, logs: !collects_no_logs }
    }

    fn isolation(&self) -> Isolation {
        match self.driver_capabilities().fs_isolation {
            FsIsolation::None => Isolation::None,
            FsIsolation::Chroot => Isolation::Sandbox,
            FsIsolation::Image => Isolation::Container,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Plugin {
    pub(crate) program: PluginProgram,
    pub(crate) node: NodeFacts,
    pub(crate) supervisor: Handle,
    pub(crate) description: Description,
    /// `None` while no process is ready. Each new value belongs to a new process.
    pub(crate) connection: watch::Sender<Option<Connection>>,
    /// `None` until the plugin has sent a fingerprint.
    pub(crate) fingerprint: watch::Sender<Option<Fingerprint>>,
    /// Where the plugin's messages about each task go, by task ID.
    pub(crate) listeners: Mutex<BTreeMap<String, Progress>>,
}

impl Plugin {
    /// Starts the plugin unless it is running. [`Self::keep`] has to follow.
    pub(crate) async fn load(
        program: PluginProgram,
        node: NodeFacts,
        supervisor: Handle,
    ) -> Result<(Self, TaskEntry), String> {
        let (entry, connection, description) = connect(&program, &node, &supervisor).await?;
        let connection = watch::Sender::new(Some(connection));
        let fingerprint = watch::Sender::default();
        Ok((
            Self { program, node, supervisor, description, connection, fingerprint, listeners: Mutex::default() },
            entry,
        ))
    }

    /// Follows the process, and replaces it when it ends. Never returns.
    pub(crate) async fn keep(&self, mut entry: TaskEntry) {
        let driver = &self.description.name;
        let mut pauses = RESTARTS;
        loop {
            let began = tokio::time::Instant::now();
            let mut error = self.follow(&entry).await;
            self.connection.send_replace(None);
            warn!(driver, error, "driver plugin lost: restarting it");
            process::kill(&entry);
            let _also_ends_with_supervisor = self.supervisor.wait(&entry.key).await;
            if began.elapsed() > STABLE {
                pauses = RESTARTS;
            }
            entry = loop {
                let description = format!("its plugin is not running: {error}");
                self.fingerprint.send_replace(Some(Fingerprint {
                    health: Health::Unhealthy,
                    description,
                    ..Fingerprint::default()
                }));
                tokio::time::sleep(pauses.next_delay()).await;
                match connect(&self.program, &self.node, &self.supervisor).await {
                    Ok((entry, connection, _)) => {
                        self.connection.send_replace(Some(connection));
                        break entry;
                    }
                    Err(why) => error = why,
                }
            };
            info!(driver, "driver plugin restarted");
        }
    }

    /// Returns with the reason when the process has become unusable.
    async fn follow(&self, entry: &TaskEntry) -> String {
        let Some(connection) = self.connection.borrow().clone() else { return String::new() };
        let fingerprints = async {
            let mut all = connection.watch(DRIVER, "Fingerprint", Empty {}).await?;
            while let Some(fingerprint) = next(&mut all).await? {
                self.fingerprint.send_replace(Some(convert(&self.description, fingerprint)));
            }
            Ok::<_, Status>(())
        };
        let events = async {
            let Ok(mut all) = connection.watch(DRIVER, "TaskEvents", Empty {}).await else { return };
            while let Ok(Some(m::TaskEvent { id, message })) = next(&mut all).await {
                self.listeners.lock().get(&id).inspect(|listener| listener.report(excerpt(&message)));
            }
        };
        // A closed handle means that this agent ends. The process stays for the next agent.
        let is_closed = self.supervisor.wait(&entry.key).map(|end| matches!(end, Err(orch_supervisor::Error::Closed)));
        // A stream that ends by itself is no failure.
        tokio::select! {
            false = is_closed => "its process has ended".to_owned(),
            Err(status) = fingerprints => format!("Fingerprint: {}", cause(&status)),
            never = async { events.await; std::future::pending().await } => never,
            never = drain_output(&connection, &self.program) => match never {},
        }
    }
}

/// Logs what a plugin in Go prints. Its library redirects that into pipes, which block the plugin unless this call empties them.
async fn drain_output(connection: &Connection, program: &PluginProgram) -> Infallible {
    if let Ok(mut all) = connection.watch(STDIO, "StreamStdio", Empty {}).await {
        while let Ok(Some(m::PluginOutput { data })) = next(&mut all).await {
            debug!(plugin = program.name(), output = ?String::from_utf8_lossy(&data), "driver plugin output");
        }
    }
    std::future::pending().await
}

async fn connect(
    program: &PluginProgram,
    node: &NodeFacts,
    supervisor: &Handle,
) -> Result<(TaskEntry, Connection, Description), String> {
    let (entry, connection) = program.ensure_running(supervisor).await?;
    // The pipes may have filled up while no agent ran.
    let configured = tokio::select! {
        configured = configure(&connection, program, node) => configured,
        never = drain_output(&connection, program) => match never {},
    };
    let description = configured.inspect_err(|_| process::kill(&entry))?;
    Ok((entry, connection, description))
}

async fn configure(connection: &Connection, program: &PluginProgram, node: &NodeFacts) -> Result<Description, String> {
    let failed = |method: &'static str| move |status: Status| format!("{method}: {}", cause(&status));
    let info: m::PluginInfo = connection.ask(BASE, "PluginInfo", Empty {}).await.map_err(failed("PluginInfo"))?;
    if info.kind != KIND_DRIVER || !info.api_versions.iter().any(|version| version == API_VERSION) {
        return Err(format!("it is no task driver with the API {API_VERSION}"));
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if !(1..=64).contains(&info.name.len()) || !info.name.chars().all(is_plain) {
        return Err(format!("its name {:?} must have 1 to 64 letters, digits and - _ .", excerpt(&info.name)));
    }
    let own: m::Schema = connection.ask(BASE, "ConfigSchema", Empty {}).await.map_err(failed("ConfigSchema"))?;
    let config =
        schema::encode(&own.spec.unwrap_or_default(), &program.config).map_err(|why| format!("its `config`: {why}"))?;
    let cores = node.cores.iter().map(|(id, mhz)| set_config::Core { id: (*id).into(), mhz: *mhz }).collect();
    let topology = Some(set_config::Topology { node_ids: vec![0], cores });
    let host = Some(set_config::Host { min_port: PLUGIN_PORTS.0, max_port: PLUGIN_PORTS.1, topology });
    let settings = m::SetConfig { config, agent: Some(set_config::Agent { host }), api_version: API_VERSION.into() };
    connection.ask::<Empty>(BASE, "SetConfig", settings).await.map_err(failed("SetConfig"))?;
    match connection.ask::<Empty>(DRIVER, "Init", Empty {}).await {
        Err(status) if status.code() != Code::Unimplemented => return Err(failed("Init")(status)),
        Ok(_) | Err(_) => {}
    }
    let tasks: m::Schema =
        connection.ask(DRIVER, "TaskConfigSchema", Empty {}).await.map_err(failed("TaskConfigSchema"))?;
    let answer: m::CapabilitiesResponse =
        connection.ask(DRIVER, "Capabilities", Empty {}).await.map_err(failed("Capabilities"))?;
    let capabilities = answer.capabilities.unwrap_or_default();
    if capabilities.isolation == 1 {
        return Err("it needs a chroot that the agent fills, which orch does not make".into());
    }
    Ok(Description { name: info.name, task_schema: tasks.spec.unwrap_or_default(), capabilities })
}

fn convert(plugin: &Description, given: m::Fingerprint) -> Fingerprint {
    let driver = &plugin.name;
    let health = match given.health {
        2 => Health::Healthy,
        1 => Health::Unhealthy,
        _ => return Fingerprint::undetected(excerpt(&given.description)),
    };
    let attributes = given.attributes.into_iter().filter_map(|(key, attribute)| {
        let text = match attribute.value? {
            Value::Real(number) => number.to_string(),
            Value::Integer(number) => number.to_string(),
            Value::Text(text) => excerpt(&text),
            Value::Flag(flag) => flag.to_string(),
        };
        Some((key, text + &attribute.unit))
    });
    // By the second, servers know that they cannot check the options of its tasks.
    let own = [
        (format!("driver.{driver}"), "1"),
        (format!("driver.{driver}.external"), "true"),
        (Isolation::attribute(driver), plugin.isolation().as_str()),
    ];
    let attributes = attributes.chain(own.map(|(key, value)| (key, value.to_owned()))).collect();
    Fingerprint { attributes, health, description: excerpt(&given.description) }
}
