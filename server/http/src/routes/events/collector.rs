//! Selects the events that a client asked for, and collects those of one topic.

use std::ops::{ControlFlow, RangeInclusive};
use std::time::Duration;

use orch_api::event::Event;
use orch_model::StateIndex;
use orch_state::State;
use serde_json::Value;

use crate::limits;

/// The parameters of a stream.
#[derive(Debug, Clone)]
pub(super) struct EventFilter {
    /// Topics with a key, or `*`.
    pub(super) topics: Vec<(String, String)>,
    /// `None` for all.
    pub(super) namespace: Option<String>,
    pub(super) from: u64,
    pub(super) with_payloads: bool,
    /// Shortest time between two lines. With it, the events of several indexes are merged into one line.
    pub(super) every: Option<Duration>,
}

impl EventFilter {
    fn wants(&self, event: &Event) -> bool {
        let is_named = |(topic, key): &(String, String)| {
            (topic == "*" || *topic == event.topic)
                && (key == "*" || *key == event.key || event.filter_keys.contains(key))
        };
        event.index >= self.from
            && self.topics.iter().any(is_named)
            && (event.namespace.is_empty() || self.namespace.as_ref().is_none_or(|own| *own == event.namespace))
    }
}

/// The events of one topic between two states.
#[derive(Debug)]
pub(super) struct Collector<'a> {
    filter: &'a EventFilter,
    topic: &'static str,
    /// The indexes after the old state, up to that of the new one.
    indexes: RangeInclusive<u64>,
    events: Vec<Event>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(filter: &'a EventFilter, topic: &'static str, old: &State, new: &State) -> Self {
        Self { filter, topic, indexes: old.last_index().0 + 1..=new.last_index().0, events: Vec::new() }
    }

    /// Adds an event if the client wants it. `payload` is called only if its result is needed.
    ///
    /// Breaks once a single event stands for the whole topic.
    pub(super) fn add(&mut self, index: StateIndex, event: Event, payload: &dyn Fn() -> Value) -> ControlFlow<()> {
        // Some changes leave a record's own index behind that of the stream, such as the restore of a backup.
        let index = index.0.max(*self.indexes.start());
        let mut event = Event { topic: self.topic.to_owned(), index, ..event };
        if !self.filter.wants(&event) {
            return ControlFlow::Continue(());
        }
        if self.filter.every.is_some() && self.events.len() == limits::MERGED_EVENTS {
            let topic = event.topic;
            let index = *self.indexes.end();
            self.events =
                vec![Event { topic, r#type: "ManyChanged".into(), key: "*".into(), index, ..Event::default() }];
            return ControlFlow::Break(());
        }
        if self.filter.with_payloads {
            event.payload = payload();
        }
        self.events.push(event);
        ControlFlow::Continue(())
    }

    pub(super) fn into_events(self) -> Vec<Event> {
        self.events
    }
}
