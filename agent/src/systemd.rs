//! Messages to the service manager.

use sd_notify::NotifyState;
use tracing::warn;

/// Reports the state of the agent to systemd, if that started it.
pub(crate) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(%error, "cannot notify the service manager");
    }
}
