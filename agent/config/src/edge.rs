//! Builds the settings of clients on slow or metered links, in places without staff.

use std::path::PathBuf;
use std::time::Duration;

use orch_client::Config;
use orch_model::node::MAX_HEARTBEAT_INTERVAL;

use crate::merged::MergedSettings;

pub(crate) fn build(merged: &mut MergedSettings, config: &mut Config) {
    config.heartbeat_interval = heartbeat_interval(merged);
    // A node on a metered link usually has flash memory too.
    config.saves_history = merged.bool("client.save_history").unwrap_or(config.heartbeat_interval.is_none());
    config.offline_secrets_key_file = absolute_path(merged, "client.offline_secrets_key_file");
    config.artifacts.rate = download_rate(merged);
    const WINDOW: &str = "client.downloads.window";
    match merged.text(WINDOW).map(str::parse) {
        Some(Ok(window)) => config.download_window = Some(window),
        Some(Err(message)) => merged.reject(WINDOW, message),
        None => {}
    }
}

fn absolute_path(merged: &mut MergedSettings, key: &str) -> Option<PathBuf> {
    let path = PathBuf::from(merged.text(key)?);
    if !path.is_absolute() {
        merged.reject(key, "must be an absolute path");
    }
    Some(path)
}

fn download_rate(merged: &mut MergedSettings) -> u64 {
    const KEY: &str = "client.downloads.rate";
    let rate = merged.bytes(KEY).unwrap_or(0);
    // A server would close a connection that is read more slowly.
    if (1..1000).contains(&rate) {
        merged.reject(KEY, "must be at least 1KB, or 0 for no limit");
    }
    rate
}

fn heartbeat_interval(merged: &mut MergedSettings) -> Option<Duration> {
    const KEY: &str = "client.heartbeat_interval";
    let interval = merged.duration(KEY)?;
    if !(Duration::from_secs(3)..=MAX_HEARTBEAT_INTERVAL).contains(&interval) {
        merged.reject(KEY, "must be between 3s and 1h");
    }
    Some(interval)
}
