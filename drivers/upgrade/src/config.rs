//! The configuration of the driver, and of its tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_driver::{ConfigReader, Error};
use serde_json::Value;

use crate::release::{PublicKey, Release};

/// With the restarts before and after it, a trial fits into the 30 s that servers grant a restarting agent.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_TRIAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The node's configuration of the driver: the block `plugin "agent_upgrade"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub(crate) public_keys: Vec<PublicKey>,
    /// The time in which a new binary must reach a server.
    pub trial_timeout: Duration,
}

impl Config {
    /// Reads the `config` of the block; `None` if it names no key.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] with all errors.
    pub fn read(config: &BTreeMap<String, Value>) -> Result<Option<Self>, Error> {
        let mut reader = ConfigReader::new(config, &["public_keys", "trial_timeout"]);
        let mut public_keys = Vec::new();
        for text in reader.texts("public_keys") {
            match PublicKey::parse(&text) {
                Some(key) => public_keys.push(key),
                None => reader.refuse("public_keys", "must list keys as `orch node upgrade-key` prints them"),
            }
        }
        let trial_timeout = reader.duration("trial_timeout").unwrap_or(TRIAL_TIMEOUT);
        if !(Duration::from_secs(1)..=MAX_TRIAL_TIMEOUT).contains(&trial_timeout) {
            reader.refuse("trial_timeout", "must be between 1s and 1h");
        }
        reader.finish((!public_keys.is_empty()).then_some(Self { public_keys, trial_timeout }))
    }
}

/// The keys of a task's `config`.
pub const OPTIONS: &[&str] = orch_model::driver::AGENT_UPGRADE.options;

const MAX_MIN_UPTIME: Duration = Duration::from_secs(24 * 3600);

/// A task's `config`.
#[derive(Debug)]
pub(crate) struct Upgrade {
    pub(crate) release: Release,
    /// How long the confirmed binary must run in one process before the task starts.
    pub(crate) min_uptime: Duration,
}

/// Reads a task's `config`. Fails unless one of the keys has signed the release.
pub(crate) fn signed_upgrade(config: &BTreeMap<String, Value>, keys: &[PublicKey]) -> Result<Upgrade, Error> {
    let mut reader = ConfigReader::new(config, OPTIONS);
    let [version, sha256, signature] = ["version", "sha256", "signature"].map(|key| reader.required_text(key));
    let allows_downgrade = reader.boolean("allow_downgrade");
    let min_uptime = reader.duration("min_uptime").unwrap_or_default();
    if min_uptime > MAX_MIN_UPTIME {
        reader.refuse("min_uptime", "must be at most 24h");
    }
    reader.finish(())?;
    let release = Release::new(&version, &sha256, allows_downgrade).map_err(Error::permanent)?;
    if !keys.iter().any(|key| key.has_signed(&release, &signature)) {
        return Err(Error::permanent(format_args!(
            "the signature of {version} is from none of this node's public_keys"
        )));
    }
    Ok(Upgrade { release, min_uptime })
}
