use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use orch_driver::{ConfigReader, Error};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::hosts::{HostPattern, InvalidEntry};

const DEFAULT_CACHE_MIB: u64 = 1024;
const DEFAULT_CONCURRENCY: u32 = 64;
/// Limited by the address space of a process, in which each instance reserves its memory.
const MAX_CONCURRENCY: u32 = 1024;
const DEFAULT_REQUEST_TIMEOUT: Timeout = Timeout::Silence(Duration::from_secs(30));

/// The node's settings for this driver: the `config` of `plugin "wasm"` in the agent's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Whether the driver is enabled. Default: `true`.
    pub enabled: bool,
    /// Directory of compiled modules. Default: `cache` in the driver's own directory.
    ///
    /// Anyone who can write to it can run code as the agent's user.
    pub cache_dir: Option<PathBuf>,
    /// Maximum size of the cache in MiB. The least recently used modules are removed first. Default: 1024.
    pub cache_max_mib: u64,
    /// Host directories from which every task may load its module. Default: none.
    pub module_dirs: Vec<PathBuf>,
    /// Whether tasks may provide compiled modules, which are machine code that cannot be validated. Default: `false`.
    pub allow_precompiled: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            enabled: true,
            cache_dir: None,
            cache_max_mib: DEFAULT_CACHE_MIB,
            module_dirs: Vec::new(),
            allow_precompiled: false,
        }
    }
}

impl Config {
    /// Parses the `config` of `plugin "wasm"`.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`], which lists all mistakes.
    pub fn read(config: &BTreeMap<String, Value>) -> Result<Self, Error> {
        let keys = ["enabled", "cache_dir", "cache_max_mib", "module_dirs", "allow_precompiled"];
        let mut reader = ConfigReader::new(config, &keys);
        let read = Self {
            enabled: reader.boolean_or("enabled", true),
            cache_dir: reader.text("cache_dir").filter(|path| !path.is_empty()).map(PathBuf::from),
            cache_max_mib: positive(&mut reader, "cache_max_mib").unwrap_or(DEFAULT_CACHE_MIB),
            module_dirs: reader.texts("module_dirs").into_iter().map(PathBuf::from).collect(),
            allow_precompiled: reader.boolean("allow_precompiled"),
        };
        for (key, path) in read
            .cache_dir
            .iter()
            .map(|path| ("cache_dir", path))
            .chain(read.module_dirs.iter().map(|path| ("module_dirs", path)))
        {
            if !path.is_absolute() {
                reader.refuse(key, format_args!("must be an absolute path, not {:?}", path.display().to_string()));
            }
        }
        reader.finish(read)
    }
}

/// Valid keys in the `config` block of a task.
pub const OPTIONS: &[&str] = orch_model::driver::WASM.options;

/// The `config` block of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskConfig {
    pub(crate) module: String,
    pub(crate) args: Vec<String>,
    pub(crate) dirs: Vec<ExtraDir>,
    pub(crate) http: Option<HttpConfig>,
    /// Timeout of the program or, for servers, of each request.
    pub(crate) timeout: Option<Timeout>,
    pub(crate) fuel: Option<u64>,
    pub(crate) allowed_hosts: Vec<HostPattern>,
    /// File with further CAs for outgoing requests.
    pub(crate) ca_file: Option<String>,
    /// Whether the task is limited to its share of the CPU even if the CPU is idle.
    pub(crate) cpu_hard_limit: bool,
}

/// Settings of a module that serves HTTP requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HttpConfig {
    /// Label or number of the port.
    pub(crate) port: String,
    pub(crate) limits: RequestLimits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestLimits {
    pub(crate) max_concurrency: u32,
    /// Requests that one instance handles, one after the other.
    pub(crate) per_instance: u64,
    /// Memory of one request in bytes; `None` is the task's whole memory.
    pub(crate) memory: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Timeout {
    /// From the start to the end.
    Whole(Duration),
    /// Since the last bytes of the request or the response.
    Silence(Duration),
}

impl Timeout {
    pub(crate) const fn duration(self) -> Duration {
        match self {
            Self::Whole(duration) | Self::Silence(duration) => duration,
        }
    }
}

/// An entry of `dirs`: a directory that the program sees at the path `guest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExtraDir {
    pub(crate) host: PathBuf,
    pub(crate) guest: String,
    pub(crate) read_only: bool,
}

impl TaskConfig {
    pub(crate) fn read(config: &BTreeMap<String, Value>) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, OPTIONS);
        let module = reader.required_text("module");
        let port = reader.text("port").filter(|label| !label.is_empty());
        let mut timeout = reader.duration("timeout").filter(|timeout| !timeout.is_zero()).map(Timeout::Whole);
        let limits = request_limits(&mut reader);
        if port.is_some() {
            timeout.get_or_insert(DEFAULT_REQUEST_TIMEOUT);
        } else {
            for key in ["max_concurrency", "max_request_memory", "requests_per_instance"] {
                if reader.has(key) {
                    reader.refuse(key, "is only valid together with port");
                }
            }
        }
        let read = Self {
            module,
            args: reader.texts("args"),
            dirs: parse_list(&mut reader, "dirs", extra_dir),
            timeout,
            http: port.map(|port| HttpConfig { port, limits }),
            ca_file: reader.text("ca_file").filter(|path| !path.is_empty()),
            fuel: positive(&mut reader, "fuel"),
            allowed_hosts: parse_list(&mut reader, "allowed_hosts", |text| text.parse::<HostPattern>()),
            cpu_hard_limit: reader.boolean("cpu_hard_limit"),
        };
        reader.finish(read)
    }
}

fn request_limits(reader: &mut ConfigReader<'_>) -> RequestLimits {
    let requested = positive(reader, "max_concurrency").unwrap_or(u64::from(DEFAULT_CONCURRENCY));
    let max_concurrency = u32::try_from(requested).ok().filter(|requested| *requested <= MAX_CONCURRENCY);
    if max_concurrency.is_none() {
        reader.refuse("max_concurrency", format_args!("must be at most {MAX_CONCURRENCY}, not {requested}"));
    }
    RequestLimits {
        max_concurrency: max_concurrency.unwrap_or(DEFAULT_CONCURRENCY),
        per_instance: positive(reader, "requests_per_instance").unwrap_or(1),
        memory: positive(reader, "max_request_memory").map(|mib| mib.saturating_mul(1 << 20)),
    }
}

fn positive(reader: &mut ConfigReader<'_>, key: &str) -> Option<u64> {
    let number = reader.integer(key)?;
    let positive = u64::try_from(number).ok().filter(|number| *number > 0);
    if positive.is_none() {
        reader.refuse(key, format_args!("must be greater than 0, not {number}"));
    }
    positive
}

/// Parses each entry of the list `key`.
fn parse_list<T>(reader: &mut ConfigReader<'_>, key: &str, parse: impl Fn(&str) -> Result<T, InvalidEntry>) -> Vec<T> {
    let mut values = Vec::new();
    for text in reader.texts(key) {
        match parse(&text) {
            Ok(value) => values.push(value),
            Err(reason) => reader.refuse(key, format_args!("contains {text:?}, {reason}")),
        }
    }
    values
}

fn extra_dir(text: &str) -> Result<ExtraDir, InvalidEntry> {
    let mut parts = text.split(':');
    let (Some(host), Some(guest)) = (parts.next(), parts.next()) else {
        return Err(InvalidEntry("which does not have the form host:guest or host:guest:ro"));
    };
    let read_only = match (parts.next(), parts.next()) {
        (None, _) | (Some("rw"), None) => false,
        (Some("ro"), None) => true,
        (Some(_), _) => return Err(InvalidEntry("which must end with :ro or :rw, or have no mode")),
    };
    if host.is_empty() || guest.is_empty() {
        return Err(InvalidEntry("in which a path is empty"));
    }
    if host.split('/').any(|part| part == "..") {
        return Err(InvalidEntry("whose host path must not contain \"..\""));
    }
    Ok(ExtraDir { host: host.into(), guest: guest.to_owned(), read_only })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(json: Value) -> Result<TaskConfig, Error> {
        TaskConfig::read(&serde_json::from_value(json).unwrap())
    }

    #[test]
    fn every_key_of_the_plugin_is_read() {
        assert_eq!(Config::read(&BTreeMap::new()).unwrap(), Config::default());
        let block = serde_json::json!({
            "enabled": false, "cache_dir": "/c", "cache_max_mib": "5", "module_dirs": ["/m"], "allow_precompiled": true,
        });
        let config = Config::read(&serde_json::from_value(block).unwrap()).unwrap();
        let expected = Config {
            enabled: false,
            cache_dir: Some("/c".into()),
            cache_max_mib: 5,
            module_dirs: vec!["/m".into()],
            allow_precompiled: true,
        };
        assert_eq!(config, expected);
        let invalid = BTreeMap::from([("cache_dir".to_owned(), Value::from("c"))]);
        assert!(Config::read(&invalid).unwrap_err().to_string().contains("cache_dir must be an absolute path"));
    }

    #[test]
    fn the_error_lists_all_mistakes_of_a_task() {
        let invalid = serde_json::json!({
            "max_concurrency": 4, "fuel": 0, "dirs": ["a", "../b:/b", "c:/c:x"], "allowed_hosts": ["a b", "x:99999"],
        });
        let message = task(invalid).unwrap_err().to_string();
        for part in [
            "module is required",
            "max_concurrency is only valid together with port",
            "fuel must be greater than 0",
            "dirs contains \"a\"",
            "must not contain \"..\"",
            "must end with :ro or :rw",
            "allowed_hosts contains \"a b\"",
            "allowed_hosts contains \"x:99999\"",
        ] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }

    #[test]
    fn only_the_default_timeout_of_a_server_is_for_silence() {
        let two_seconds = Some(Timeout::Whole(Duration::from_secs(2)));
        for (config, expected) in [
            (serde_json::json!({"module": "a", "port": "http"}), Some(Timeout::Silence(Duration::from_secs(30)))),
            (serde_json::json!({"module": "a", "port": "http", "timeout": "2s"}), two_seconds),
            (serde_json::json!({"module": "a", "timeout": "2s"}), two_seconds),
            (serde_json::json!({"module": "a"}), None),
        ] {
            assert_eq!(task(config.clone()).unwrap().timeout, expected, "{config}");
        }
    }
}
