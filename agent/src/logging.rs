//! The agent's log: level, format and destinations.

use std::io;
use std::sync::Arc;

use anyhow::Context as _;
use orch_config::{LogFormat, LogLevel, LoggingConfig};
use orch_http::{AgentLog, LogMonitor, MonitorOptions};
use parking_lot::{Mutex, RwLock};
use tracing::level_filters::LevelFilter;
use tracing::{Metadata, Subscriber, warn};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::WithFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, reload};

use super::log_file::RotatedFile;
use super::log_monitors::Monitors;

/// The log, which goes to standard error, to the log file if one is configured, and to monitors.
#[derive(Debug, Clone)]
pub(super) struct Logging {
    /// The configured level. Locked while the filters are changed.
    level: Arc<Mutex<LogLevel>>,
    /// Switches messages off at their source, unless the agent's own log or a monitor wants them.
    emitted: reload::Handle<Targets, Registry>,
    /// The messages of the agent's own log.
    written: Arc<RwLock<Targets>>,
    monitors: Monitors,
    file: Option<Arc<RotatedFile>>,
}

impl Logging {
    /// Installs the global subscriber.
    pub(super) fn start(config: &LoggingConfig) -> anyhow::Result<Self> {
        let (logging, subscriber) = Self::new(config, std::io::stderr)?;
        subscriber.try_init().context("cannot start logging")?;
        Ok(logging)
    }

    fn new<W>(config: &LoggingConfig, output: W) -> anyhow::Result<(Self, impl Subscriber + Send + Sync + use<W>)>
    where
        W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
    {
        let file = match &config.file {
            Some(file) => {
                let opened = RotatedFile::open(file.clone());
                let opened = opened.with_context(|| format!("cannot open the log file {}", file.path.display()))?;
                Some(Arc::new(opened))
            }
            None => None,
        };
        let configured = filter(config.level, LevelFilter::OFF);
        let (filter, emitted) = reload::Layer::new(configured.clone());
        let written = Arc::new(RwLock::new(configured));
        let monitors = Monitors::default();
        let targets = Arc::clone(&written);
        let is_written = move |message: &Metadata<'_>| targets.read().would_enable(message.target(), message.level());
        let to_file = file.clone().map(|file| layer(config, WithFilter::new(file, is_written.clone())));
        let to_output = layer(config, WithFilter::new(output, is_written));
        let subscriber = Registry::default().with(filter).with(to_output).with(to_file).with(monitors.clone());
        Ok((Self { level: Arc::new(Mutex::new(config.level)), emitted, written, monitors, file }, subscriber))
    }

    /// Reopens the log file, which logrotate may have moved.
    pub(super) fn reopen(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |file| file.reopen())
    }

    pub(super) fn set_level(&self, level: LogLevel) -> Result<(), reload::Error> {
        let mut configured = self.level.lock();
        *configured = level;
        *self.written.write() = filter(level, LevelFilter::OFF);
        self.emitted.reload(filter(level, self.monitors.level()))
    }

    fn adapt_to_monitors(&self) {
        let level = self.level.lock();
        if let Err(error) = self.emitted.reload(filter(*level, self.monitors.level())) {
            warn!(%error, "cannot change the log level for a monitor");
        }
    }
}

impl AgentLog for Logging {
    fn monitor(&self, options: MonitorOptions) -> Box<dyn LogMonitor> {
        let logging = self.clone();
        let monitor = self.monitors.add(options, Box::new(move || logging.adapt_to_monitors()));
        self.adapt_to_monitors();
        monitor
    }
}

/// The filter for the agent's own messages at `level` or the `monitored` one, and stricter ones for libraries.
///
/// Requests to a Docker engine are never logged, because they contain the secrets of tasks. A monitor never switches
/// on the debug messages of libraries: sending it a line would cause the next one.
fn filter(level: LogLevel, monitored: LevelFilter) -> Targets {
    let configured = match level {
        LogLevel::Trace => LevelFilter::TRACE,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Off => LevelFilter::OFF,
    };
    let own = configured.max(monitored);
    let library = if level == LogLevel::Trace { LevelFilter::DEBUG } else { own.min(LevelFilter::WARN) };
    // Its warnings repeat with each heartbeat to a lost server. The leader logs the loss once.
    let openraft = if own >= LevelFilter::DEBUG { library } else { own.min(LevelFilter::ERROR) };
    Targets::new()
        .with_default(library)
        // A prefix, which the names of all our crates have.
        .with_target("orch", own)
        .with_target("openraft", openraft)
        .with_target("bollard", own.min(LevelFilter::ERROR))
        // This library logs each certificate that it refuses, such as in every run of a health check. Callers report
        // the error.
        .with_target("rustls_platform_verifier", LevelFilter::OFF)
}

fn layer<S, W>(config: &LoggingConfig, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(false)
        .with_file(config.with_location)
        .with_line_number(config.with_location);
    match config.format {
        LogFormat::Text => layer.boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Output(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn level_format_and_location_decide_what_is_logged() {
        for (level, format, with_location, expected) in [
            (LogLevel::Warn, LogFormat::Text, true, [false; 3]),
            (LogLevel::Info, LogFormat::Text, false, [true, false, false]),
            (LogLevel::Info, LogFormat::Json, false, [true, true, false]),
            (LogLevel::Info, LogFormat::Text, true, [true, false, true]),
        ] {
            let config = LoggingConfig { level, format, with_location, file: None };
            let written = Arc::default();
            let output = Arc::clone(&written);
            let (_, subscriber) = Logging::new(&config, move || Output(Arc::clone(&output))).unwrap();
            tracing::subscriber::with_default(subscriber, || tracing::info!("hello"));
            let text = String::from_utf8_lossy(&written.lock()).into_owned();
            assert_eq!(["hello", "\"message\":", "logging.rs"].map(|part| text.contains(part)), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn debug_messages_are_emitted_only_while_a_monitor_wants_them_and_only_for_it() {
        let config = LoggingConfig { level: LogLevel::Info, format: LogFormat::Text, with_location: false, file: None };
        let written = Arc::default();
        let output = Arc::clone(&written);
        let (logging, subscriber) = Logging::new(&config, move || Output(Arc::clone(&output))).unwrap();
        let _default = tracing::subscriber::set_default(subscriber);
        let emits_debug = || tracing::enabled!(tracing::Level::DEBUG);
        let monitor = |level| logging.monitor(MonitorOptions { level, as_json: false, with_location: false });
        let _span = tracing::info_span!("alloc.run", alloc_id = 7).entered();
        let mut quiet = monitor(LevelFilter::WARN);
        assert!(!emits_debug());
        let mut verbose = monitor(LevelFilter::TRACE);
        tracing::debug!(task = "web", "detail");
        tracing::debug!(target: "any_library", "frame");
        tracing::warn!("odd");
        let lines = verbose.next_lines().await;
        assert!(lines.contains("detail: task=web alloc.run=alloc_id=7\n") && lines.lines().count() == 2, "{lines}");
        assert_eq!(quiet.next_lines().await.lines().count(), 1);
        assert_eq!(String::from_utf8_lossy(&written.lock()).lines().count(), 1);
        logging.set_level(LogLevel::Error).unwrap();
        assert!(emits_debug());
        drop(verbose);
        assert!(!emits_debug());
    }
}
