//! Long heartbeat intervals, for nodes that pay for their traffic.

use std::time::Duration;

use super::NodeDescription;
use crate::time::Nanos;

/// The attribute in which a node states its `heartbeat_interval`.
pub const HEARTBEAT_INTERVAL_ATTRIBUTE: &str = "orch.heartbeat_interval";

/// The longest interval that a node can have.
pub const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3600);

/// The longest time that a client gets for noticing a broken connection and opening another.
const RECONNECT_TIME: Duration = Duration::from_secs(90);

/// How much longer than other nodes a node with this interval may be silent.
pub fn silence_allowance(interval: Duration) -> Duration {
    // A connection that breaks silently is only noticed with the next heartbeat.
    interval + (interval * 2).min(RECONNECT_TIME)
}

impl NodeDescription {
    /// The interval of its heartbeats, if its configuration has one.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        let stated: Nanos = self.attributes.get(HEARTBEAT_INTERVAL_ATTRIBUTE)?.parse().ok()?;
        Some(stated.to_std().min(MAX_HEARTBEAT_INTERVAL)).filter(|interval| !interval.is_zero())
    }

    /// See [`silence_allowance`]; zero without a `heartbeat_interval`.
    pub fn silence_allowance(&self) -> Duration {
        self.heartbeat_interval().map_or(Duration::ZERO, silence_allowance)
    }
}
