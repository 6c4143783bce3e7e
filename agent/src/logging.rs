//! The agent's log: level, format and destinations.

use std::io;
use std::sync::Arc;

use anyhow::Context as _;
use orch_config::{LogFormat, LogLevel, LoggingConfig};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use super::log_file::RotatedFile;

/// The log, which goes to standard error and to the log file if one is configured.
#[derive(Debug)]
pub(super) struct Logging {
    level: reload::Handle<EnvFilter, Registry>,
    file: Option<Arc<RotatedFile>>,
}

impl Logging {
    /// Installs the global subscriber.
    pub(super) fn start(config: &LoggingConfig) -> anyhow::Result<Self> {
        let (filter, level) = reload::Layer::new(filter(config.level));
        let file = match &config.file {
            Some(file) => {
                let opened = RotatedFile::open(file.clone());
                let opened = opened.with_context(|| format!("cannot open the log file {}", file.path.display()))?;
                Some(Arc::new(opened))
            }
            None => None,
        };
        let to_file = file.clone().map(|file| layer(config, file));
        let subscriber = Registry::default().with(filter).with(layer(config, std::io::stderr)).with(to_file);
        subscriber.try_init().context("cannot start logging")?;
        Ok(Self { level, file })
    }

    /// Reopens the log file, which logrotate may have moved.
    pub(super) fn reopen(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |file| file.reopen())
    }

    pub(super) fn set_level(&self, level: LogLevel) -> Result<(), reload::Error> {
        self.level.reload(filter(level))
    }
}

/// The filter for the agent's own messages at `level`, and stricter ones for libraries.
///
/// Requests to a Docker engine are never logged, because they contain the secrets of tasks.
fn filter(level: LogLevel) -> EnvFilter {
    let library_level = match level {
        LogLevel::Trace => "debug",
        LogLevel::Debug | LogLevel::Info | LogLevel::Warn => "warn",
        LogLevel::Error => "error",
        LogLevel::Off => "off",
    };
    let mut directives = level.as_str().to_owned();
    for library in ["h2", "hyper", "hyper_util", "rustls", "tokio_rustls", "tonic", "tower"] {
        directives.push_str(&format!(",{library}={library_level}"));
    }
    let openraft = match level {
        LogLevel::Trace => "debug",
        LogLevel::Debug => "warn",
        // Its warnings repeat with each heartbeat to a lost server. The leader logs the loss once.
        LogLevel::Info | LogLevel::Warn | LogLevel::Error => "error",
        LogLevel::Off => "off",
    };
    let bollard = if level == LogLevel::Off { "off" } else { "error" };
    directives.push_str(&format!(",openraft={openraft},bollard={bollard}"));
    // It logs each certificate that it refuses, such as in every run of a health check. Callers report the error.
    directives.push_str(",rustls_platform_verifier=off");
    EnvFilter::new(directives)
}

fn layer<S, W>(config: &LoggingConfig, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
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
    use parking_lot::Mutex;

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
            let (config, written) = (LoggingConfig { level, format, with_location, file: None }, Arc::default());
            let output = Arc::clone(&written);
            let subscriber =
                Registry::default().with(filter(level)).with(layer(&config, move || Output(Arc::clone(&output))));
            tracing::subscriber::with_default(subscriber, || tracing::info!("hello"));
            let text = String::from_utf8_lossy(&written.lock()).into_owned();
            assert_eq!(["hello", "\"message\":", "logging.rs"].map(|part| text.contains(part)), expected, "{text}");
        }
    }
}
