//! Monitors of the agent's log: each gets the messages of its own level, and never holds up the agent.

use std::sync::Arc;

use async_trait::async_trait;
use orch_http::{LogMonitor, MonitorOptions};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormattedFields;
use tracing_subscriber::fmt::format::{DefaultFields, JsonFields};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::log_line::LogLine;

/// Bytes of lines that wait for a slow monitor. Further lines are dropped and counted.
const BACKLOG_BYTES: usize = 256 * 1024;

/// The monitors, and the layer that gives them the messages.
#[derive(Debug, Clone, Default)]
pub(super) struct Monitors(Arc<Mutex<Vec<Arc<Inbox>>>>);

#[derive(Debug)]
struct Inbox {
    options: MonitorOptions,
    backlog: Mutex<Backlog>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Backlog {
    lines: String,
    dropped: u64,
}

impl Monitors {
    /// Adds a monitor. `on_end` is called once it has been removed.
    pub(super) fn add(&self, options: MonitorOptions, on_end: Box<dyn Fn() + Send>) -> Box<dyn LogMonitor> {
        let inbox = Arc::new(Inbox { options, backlog: Mutex::default(), filled: Notify::new() });
        self.0.lock().push(Arc::clone(&inbox));
        Box::new(Monitor { inbox, monitors: self.clone(), on_end })
    }

    /// The level of the most verbose monitor.
    pub(super) fn level(&self) -> LevelFilter {
        self.0.lock().iter().map(|inbox| inbox.options.level).max().unwrap_or(LevelFilter::OFF)
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Monitors {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let level = *event.metadata().level();
        let inboxes: Vec<_> = self.0.lock().iter().filter(|inbox| level <= inbox.options.level).cloned().collect();
        if inboxes.is_empty() {
            return;
        }
        let mut line = LogLine::of(event);
        for span in context.event_scope(event).into_iter().flatten() {
            // The layers of the agent's own log have formatted the fields of the spans, also for spans that are older
            // than the monitor.
            let extensions = span.extensions();
            let text = extensions.get::<FormattedFields<DefaultFields>>().map(|formatted| &formatted.fields);
            if let Some(fields) =
                text.or(extensions.get::<FormattedFields<JsonFields>>().map(|formatted| &formatted.fields))
            {
                line.add(span.name(), fields.clone());
            }
        }
        inboxes.iter().for_each(|inbox| inbox.put(&line));
    }
}

impl Inbox {
    fn format(&self, line: &LogLine) -> String {
        let MonitorOptions { level: _, as_json, with_location } = self.options;
        if as_json { line.to_json(with_location) } else { line.to_text(with_location) }
    }

    fn put(&self, line: &LogLine) {
        let mut backlog = self.backlog.lock();
        if backlog.lines.len() < BACKLOG_BYTES {
            backlog.lines.push_str(&self.format(line));
        } else {
            backlog.dropped += 1;
        }
        self.filled.notify_one();
    }
}

struct Monitor {
    inbox: Arc<Inbox>,
    monitors: Monitors,
    on_end: Box<dyn Fn() + Send>,
}

#[async_trait]
impl LogMonitor for Monitor {
    async fn next_lines(&mut self) -> String {
        loop {
            let Backlog { mut lines, dropped } = std::mem::take(&mut *self.inbox.backlog.lock());
            if dropped > 0 {
                let message = format!("dropped {dropped} messages: the monitor reads too slowly");
                lines.push_str(&self.inbox.format(&LogLine::new(Level::WARN, "monitor", message)));
            }
            if !lines.is_empty() {
                return lines;
            }
            self.inbox.filled.notified().await;
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.monitors.0.lock().retain(|inbox| !Arc::ptr_eq(inbox, &self.inbox));
        (self.on_end)();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_monitor_is_told_how_many_messages_it_has_missed() {
        let monitors = Monitors::default();
        let options = MonitorOptions { level: LevelFilter::INFO, as_json: false, with_location: false };
        let mut monitor = monitors.add(options, Box::new(|| ()));
        let line = LogLine::new(Level::INFO, "a", "x".repeat(BACKLOG_BYTES));
        (0..3).for_each(|_| monitors.0.lock()[0].put(&line));
        let lines = monitor.next_lines().await;
        assert_eq!(lines.lines().count(), 2);
        assert!(lines.ends_with("[WARN]  monitor: dropped 2 messages: the monitor reads too slowly\n"));
    }
}
