//! Builds the configuration of logs.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::merged::MergedSettings;

/// Configuration of logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggingConfig {
    /// Minimum level of messages.
    pub level: LogLevel,
    /// Format of messages.
    pub format: LogFormat,
    /// Whether messages include their source file and line.
    pub with_location: bool,
    /// File to write to, in addition to standard error.
    pub file: Option<LogFile>,
}

/// Format of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A log file with rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    /// Path of the current file. Rotated files are in the same directory.
    pub path: PathBuf,
    /// Maximum size in bytes before rotation; 0, the default, is unlimited.
    pub rotate_bytes: u64,
    /// Maximum age of the file before rotation; 0 is unlimited. Default 24 hours.
    pub rotate_after: Duration,
    /// Number of rotated files to keep; `None`, the default, keeps all.
    pub max_files: Option<usize>,
}

/// Level of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// Each message between agents.
    Trace,
    /// Reasons for decisions.
    Debug,
    /// State changes.
    Info,
    /// Unexpected, but handled.
    Warn,
    /// An operator must act.
    Error,
    /// No messages.
    Off,
}

impl LogLevel {
    /// Its name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Off => "off",
        }
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "trace" => Ok(Self::Trace),
            "debug" => Ok(Self::Debug),
            "info" => Ok(Self::Info),
            "warn" | "warning" => Ok(Self::Warn),
            "error" | "err" => Ok(Self::Error),
            "off" => Ok(Self::Off),
            _ => Err(format!("must be one of trace, debug, info, warn, error and off, not \"{text}\"")),
        }
    }
}

pub(crate) fn build(merged: &mut MergedSettings) -> LoggingConfig {
    let level = merged.text("log_level").map(LogLevel::from_str).unwrap_or(Ok(LogLevel::Info));
    let level = level.unwrap_or_else(|message| {
        merged.reject("log_level", message);
        LogLevel::Info
    });
    let rotate_bytes = merged.int("log_rotate_bytes", 0, i64::MAX).unwrap_or(0);
    // 0 keeps all files, -1 none.
    let max_files = match merged.int::<i64>("log_rotate_max_files", -1, 100_000).unwrap_or(0) {
        0 => None,
        number => Some(usize::try_from(number).unwrap_or(0)),
    };
    let file = merged.text("log_file").map(|path| {
        // For a directory, the file gets the default name.
        let path = if path.ends_with('/') { format!("{path}orch.log") } else { path.to_owned() };
        LogFile {
            path: path.into(),
            rotate_bytes,
            rotate_after: merged.duration("log_rotate_duration").unwrap_or(Duration::from_secs(24 * 3600)),
            max_files,
        }
    });
    LoggingConfig {
        level,
        format: if merged.bool("log_json").unwrap_or(false) { LogFormat::Json } else { LogFormat::Text },
        with_location: merged.bool("log_include_location").unwrap_or(false),
        file,
    }
}
