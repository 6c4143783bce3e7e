//! The interface between the HTTP API and the agent's log, for `/v1/agent/monitor`.

use async_trait::async_trait;
use tracing::level_filters::LevelFilter;

/// The messages that a monitor gets, and their format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MonitorOptions {
    /// The most verbose level, whatever the agent is configured to log.
    pub level: LevelFilter,
    /// Whether each line is a JSON object.
    pub as_json: bool,
    /// Whether lines name their source file and line.
    pub with_location: bool,
}

/// The log of this agent.
pub trait AgentLog: Send + Sync {
    /// Starts a monitor, which gets the messages from now on until it is dropped.
    fn monitor(&self, options: MonitorOptions) -> Box<dyn LogMonitor>;
}

/// A subscription to the log of this agent.
#[async_trait]
pub trait LogMonitor: Send {
    /// Waits for one or more whole lines. Cancel-safe.
    async fn next_lines(&mut self) -> String;
}
