//! Messages to the service manager.

use std::time::Duration;

use sd_notify::NotifyState;
use tracing::warn;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the state of the agent to systemd, if that started it.
pub(crate) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(%error, "cannot notify the service manager");
    }
}

/// Whether systemd stops the agent because the machine shuts down.
pub(crate) async fn is_machine_stopping() -> bool {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let mut ask = tokio::process::Command::new("systemctl");
    let answer = ask.arg("is-system-running").env_remove("NOTIFY_SOCKET").kill_on_drop(true).output();
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
    answer.is_ok_and(|answer| answer.is_ok_and(|output| output.stdout.trim_ascii() == b"stopping"))
}

/// Runs `work`, and keeps systemd from killing the agent meanwhile, for at most `limit`. Returns whether it has ended.
pub(crate) async fn with_more_time(limit: Duration, work: impl Future<Output = ()>) -> bool {
    let micros = u32::try_from((limit + ANSWER_TIMEOUT * 6).as_micros()).unwrap_or(u32::MAX);
    notify(&[NotifyState::ExtendTimeoutUsec(micros)]);
    tokio::time::timeout(limit, work).await.is_ok()
}
