//! The life of an agent: its start, reloads of its configuration, and its stop.

use std::sync::Arc;

use anyhow::Context as _;
use orch_config::Sources;
use orch_http::UiFiles;
use orch_server::StopMode;
use sd_notify::NotifyState;
use tracing::{debug, error, info, warn};

use crate::launch::Launch;
use crate::logging::Logging;
use crate::parts::{self, AgentParts};
use crate::process::{Process, Restart};
use crate::signals::{Signal, Signals};
use crate::systemd::notify;
use crate::{Edition, banner, drivers, host, memory, network_wait, scratch, watchdog};
use orch_host::limits::OriginalLimits;

/// File descriptors that the agent asks for: it needs some for each connection and each task.
const OPEN_FILES: u64 = 65_536;

/// Below this limit of open files the agent warns.
const FEW_FILES: u64 = 8_192;

/// How an agent that had started has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The agent was asked to stop, and has stopped in order.
    Stopped,
    /// Its storage has failed, or a second signal has cut its stop short. The cause is in the log.
    Aborted,
}

/// Checks a configuration with the settings of its drivers and its certificates, and returns the warnings. Writes
/// nothing.
///
/// # Errors
///
/// If an agent would refuse it.
pub fn validate(sources: &Sources, edition: Edition) -> anyhow::Result<Vec<String>> {
    let config = orch_config::load(sources, &host::facts()).map_err(|error| invalid(&error))?;
    anyhow::ensure!(config.server.is_none() || edition.server.is_some(), parts::ONLY_CLIENT);
    drivers::validate(&config)?;
    parts::load_certificates(&config)?;
    Ok(config.warnings)
}

fn invalid(error: &orch_config::Error) -> anyhow::Error {
    anyhow::anyhow!("The configuration is invalid:\n\n{error}")
}

/// Runs an agent until a signal stops it.
///
/// # Errors
///
/// If the configuration is invalid, or a part cannot start.
pub fn run(sources: &Sources, ui: UiFiles, edition: Edition) -> anyhow::Result<Outcome> {
    let mut config = network_wait::load_when_online(sources).map_err(|error| invalid(&error))?;
    config.http.ui.files = ui;
    config.http.ui.checkout = std::env::var_os("ORCH_UI_DIR").filter(|_| cfg!(debug_assertions)).map(Into::into);
    // Parsing the command line has freed several MiB. Blocks that live on must not be scattered over those pages.
    orch_host::memory::release_free_heap();
    // Tasks of other users must be able to read their files. Secret files are created with a mode of their own.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let logging = Logging::start(&config.logging)?;
    let Some(launch) = Launch::choose(&config.data_dir, drivers::upgrade_config(&config)?)? else {
        return Ok(Outcome::Stopped);
    };
    let process = Process { edition, launch, limits: OriginalLimits::capture() };
    let raised = orch_host::limits::raise_open_files(OPEN_FILES);
    orch_host::limits::grow_descriptor_table();
    let mut restart = None;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("orch")
        .build()
        .context("cannot start the async runtime")?;
    let scratch_dir = scratch::of(&config);
    if let Some(directory) = &scratch_dir {
        orch_host::files::set_scratch_dir(&directory.path);
    }
    let result = runtime.block_on(async {
        let mut signals = Signals::install().context("cannot handle signals")?;
        banner::loaded(&config);
        // Before the start, which may fail for one of these reasons.
        for detail in &config.warnings {
            warn!(detail, "configuration warning");
        }
        if ui.files.is_empty() && !config.http.ui.is_disabled {
            warn!("built without web UI");
        }
        match raised {
            Ok((limit, Some(warning))) if limit < FEW_FILES => warn!(%warning, "the limit of open files is low"),
            Ok((limit, _)) => debug!(limit, "limit of open files"),
            Err(error) => warn!(%error, "cannot raise the limit of open files"),
        }
        let parts = AgentParts::start(&config, &process, Arc::new(logging.clone())).await?;
        banner::started(&config, &parts);
        notify(&[NotifyState::Ready, NotifyState::Status("")]);
        let (outcome, mode) = tokio::select! {
            stop = wait_for_stop(sources, &config, &logging, &parts, &mut signals) => stop,
            reason = parts.needs_restart() => {
                restart = Some(reason);
                (Outcome::Stopped, StopMode::Stay)
            }
            _ended = watchdog::report(|| parts.is_connected()), if process.launch.binary.is_on_trial => {
                (Outcome::Stopped, StopMode::Stay)
            }
            never = memory::release_unused() => match never {},
            never = process.launch.settle_later() => match never {},
        };
        if matches!(outcome, Outcome::Stopped) {
            process.launch.settle();
        }
        // To the service manager, an agent that restarts itself runs on.
        if restart.is_none() {
            notify(&[NotifyState::Stopping, stop_timeout(&config, mode)]);
        }
        tokio::select! {
            () = parts.stop(&config, mode, restart) => Ok(outcome),
            _ = signals.next_stop() => {
                warn!("second signal received; exiting immediately");
                Ok(Outcome::Aborted)
            }
        }
    });
    // Does not wait for threads that are blocked in a system call.
    runtime.shutdown_background();
    if let Some(directory) = scratch_dir {
        scratch::clean_up(&directory);
    }
    let (Some(restart), Ok(Outcome::Stopped)) = (restart, &result) else { return result };
    if let (Restart::NewIdentity, Some(client)) = (restart, &config.client) {
        orch_client::set_data_aside(&client.alloc_dir)?;
        orch_client::discard_identity(&client.state_dir)?;
    }
    // The watchdog starts the agent again.
    if process.launch.binary.is_on_trial {
        return result;
    }
    process.limits.restore(|resource| warn!(resource, "cannot restore a limit of the process"));
    Err(process.launch.restart())
}

/// Waits for SIGINT, SIGTERM or a failure of the server's storage, and reloads the configuration on SIGHUP.
///
/// Returns the outcome, and whether the agent leaves the cluster.
async fn wait_for_stop(
    sources: &Sources,
    config: &orch_config::Agent,
    logging: &Logging,
    parts: &AgentParts,
    signals: &mut Signals,
) -> (Outcome, StopMode) {
    let mut reloaded = config.clone();
    loop {
        let signal = tokio::select! {
            signal = signals.next() => signal,
            failure = parts.failed() => {
                banner::alert(&format!("{failure}; stopping the agent (see the log above)"));
                return (Outcome::Aborted, StopMode::Stay);
            }
        };
        let leave = match signal {
            Signal::Interrupt => reloaded.leave_on_interrupt,
            Signal::Terminate => reloaded.leave_on_terminate,
            Signal::Hangup => false,
        };
        match signal {
            Signal::Interrupt | Signal::Terminate => {
                info!(signal = signal.name(), leave, "stopping the agent");
                return (Outcome::Stopped, if leave { StopMode::Leave } else { StopMode::Stay });
            }
            Signal::Hangup => {
                notify(&[NotifyState::Reloading, monotonic_now()]);
                reload(sources, &mut reloaded, logging, parts);
                notify(&[NotifyState::Ready]);
            }
        }
    }
}

/// Tells systemd how long the stop may take, so that it does not kill an agent that drains its node.
fn stop_timeout(config: &orch_config::Agent, mode: StopMode) -> NotifyState<'static> {
    let client = config.client.as_ref().filter(|client| mode == StopMode::Leave && client.drain_on_shutdown.is_some());
    match client.and_then(orch_client::Config::drain_timeout) {
        Some(timeout) => NotifyState::ExtendTimeoutUsec(u32::try_from(timeout.as_micros()).unwrap_or(u32::MAX)),
        None => NotifyState::Status("stopping"),
    }
}

fn monotonic_now() -> NotifyState<'static> {
    NotifyState::monotonic_usec_now().unwrap_or(NotifyState::Status("reloading"))
}

/// Keys that take effect without a restart.
const RELOADABLE: [&str; 9] = [
    "log_level",
    "leave_on_interrupt",
    "leave_on_terminate",
    "tls.ca_file",
    "tls.cert_file",
    "tls.key_file",
    "tls.verify_https_client",
    "tls.tls_cipher_suites",
    "tls.tls_min_version",
];

/// Reopens the log file, and reads the configuration and the certificate again. Applies the [`RELOADABLE`] keys, and
/// logs which other keys changed.
fn reload(sources: &Sources, current: &mut orch_config::Agent, logging: &Logging, parts: &AgentParts) {
    if let Err(error) = logging.reopen() {
        warn!(%error, "cannot reopen the log file; still writing to the old one");
    }
    let next = match orch_config::load(sources, &host::facts()) {
        Ok(next) => next,
        Err(error) => {
            error!(%error, "invalid configuration; keeping the old one");
            return;
        }
    };
    if next.logging.level != current.logging.level {
        match logging.set_level(next.logging.level) {
            Ok(()) => info!(level = next.logging.level.as_str(), "log level changed"),
            Err(error) => warn!(%error, "cannot change the log level"),
        }
    }
    parts.reload_certificates(&next);
    let vault = parts.reload_vault(&current.vault, &next.vault).then(|| "vault".to_owned());
    let changed: Vec<String> = changed_keys("", &current.shown, &next.shown)
        .into_iter()
        .filter(|key| !RELOADABLE.contains(&key.as_str()))
        .chain(vault)
        .collect();
    if changed.is_empty() {
        info!("configuration reloaded");
    } else {
        warn!(keys = changed.join(" "), "configuration reloaded; some changed keys need a restart of the agent");
    }
    *current = next;
}

/// The keys below `path` whose values differ, in the form `server.retry_join`.
fn changed_keys(path: &str, old: &serde_json::Value, new: &serde_json::Value) -> Vec<String> {
    let (serde_json::Value::Object(before), serde_json::Value::Object(after)) = (old, new) else {
        return if old == new { Vec::new() } else { vec![path.to_owned()] };
    };
    let keys: std::collections::BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let null = serde_json::Value::Null;
    keys.into_iter()
        .flat_map(|key| {
            let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            changed_keys(&path, before.get(key).unwrap_or(&null), after.get(key).unwrap_or(&null))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changed_keys_are_named_by_their_path() {
        let old = json!({"region": "a", "server": {"enabled": true, "retry_join": ["x"]}});
        let new = json!({"region": "a", "server": {"enabled": true, "retry_join": ["y"]}, "client": {"enabled": true}});
        assert_eq!(changed_keys("", &old, &new), ["client", "server.retry_join"]);
        assert_eq!(changed_keys("", &old, &old), Vec::<String>::new());
    }
}
