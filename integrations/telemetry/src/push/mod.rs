//! Pushes metrics to statsd, statsite and Datadog.
//!
//! [`PushRecorder`] sums up values in memory. At each interval, [`Pusher`] turns them into lines for each sink. So code
//! that records a metric never waits for a sink, and a busy agent sends no more than an idle one with the same series.

mod filter;
mod recorder;
mod sink;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use metrics::Recorder;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::traffic::{Gain, TRAFFIC, float};

pub use self::filter::PrefixFilter;
use self::recorder::Aggregates;
pub use self::recorder::PushRecorder;
use self::wire::{Point, Value};
use crate::losses::count_dropped;
use crate::readings::Readings;

/// Number of intervals whose lines may wait for a slow sink. Later lines are dropped.
const QUEUED_INTERVALS: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushSettings {
    pub sinks: Vec<Sink>,
    pub interval: Duration,
    pub filter: PrefixFilter,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sink {
    pub protocol: Protocol,
    /// `host:port`; for a protocol with datagrams also `unix://PATH`.
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Protocol {
    /// Datagrams, with the values of labels in the names.
    Statsd,
    /// The same lines over TCP.
    Statsite,
    /// Datagrams, with labels as tags after these fixed tags.
    Datadog { tags: Vec<String> },
}

impl Protocol {
    const fn name(&self) -> &'static str {
        match self {
            Self::Statsd => "statsd",
            Self::Statsite => "statsite",
            Self::Datadog { .. } => "datadog",
        }
    }
}

/// Sends what a [`PushRecorder`] has recorded.
#[derive(Debug)]
pub struct Pusher {
    settings: PushSettings,
    /// The value of the label `host`.
    host: Option<String>,
    aggregates: Arc<Aggregates>,
}

impl Pusher {
    /// Also returns the recorder to install, which passes all values on to `inner`.
    pub fn new(
        settings: PushSettings,
        host: Option<String>,
        inner: Box<dyn Recorder + Send + Sync>,
    ) -> (Self, PushRecorder) {
        let aggregates = Arc::<Aggregates>::default();
        (Self { settings, host, aggregates: Arc::clone(&aggregates) }, PushRecorder::new(inner, aggregates))
    }

    /// Sends the recorded metrics and those of `read` at each interval, until the future is dropped.
    pub async fn run(self, read: Box<dyn Fn() -> Readings + Send + Sync>) {
        let mut senders = JoinSet::new();
        let mut queues = Vec::new();
        for sink in &self.settings.sinks {
            let (queue, batches) = mpsc::channel(QUEUED_INTERVALS);
            senders.spawn(sink::send_all(sink.clone(), batches));
            queues.push(queue);
        }
        let mut ticks = tokio::time::interval(self.settings.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for ((sink, queue), lines) in self.settings.sinks.iter().zip(&queues).zip(self.take_lines(&read())) {
                if let Err(refused) = queue.try_send(lines) {
                    count_dropped(sink.protocol.name(), refused.into_inner().lines().count());
                }
            }
        }
    }

    /// The lines of one interval, for each sink.
    fn take_lines(&self, readings: &Readings) -> Vec<String> {
        let PushSettings { sinks, filter, .. } = &self.settings;
        let mut batches = vec![String::new(); sinks.len()];
        let mut write = |point: Point<'_>| {
            if filter.allows(point.name) {
                for (sink, lines) in sinks.iter().zip(&mut batches) {
                    wire::write_line(lines, &sink.protocol, &point, self.host.as_deref());
                }
            }
        };
        self.aggregates.drain(&mut write);
        TRAFFIC.take_gains(&mut |name, labels, gain| {
            let value = match gain {
                Gain::Count(count) => Value::Count(count),
                Gain::Seconds { value, times } => Value::Timer { value: value * 1000.0, rate: 1.0 / float(times) },
            };
            write(Point { name, labels: &labels.iter().collect::<Vec<_>>(), value });
        });
        for (name, labels, value) in readings.iter() {
            write(Point { name, labels: &labels.iter().collect::<Vec<_>>(), value: Value::Gauge(value) });
        }
        batches
    }
}

#[cfg(test)]
mod tests;
