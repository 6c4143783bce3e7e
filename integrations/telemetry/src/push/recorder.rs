//! A recorder that keeps the values of one interval for the sinks, and passes all values on to another recorder.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::{Mutex, RwLock};

use super::wire::{Point, Value};

/// Maximum number of values of one timer that are sent per interval. With more, the sample rate tells the sink how many
/// there were.
pub(super) const MAX_SAMPLES: usize = 100;

pub struct PushRecorder {
    inner: Box<dyn Recorder + Send + Sync>,
    aggregates: Arc<Aggregates>,
}

impl PushRecorder {
    pub(super) fn new(inner: Box<dyn Recorder + Send + Sync>, aggregates: Arc<Aggregates>) -> Self {
        Self { inner, aggregates }
    }
}

impl std::fmt::Debug for PushRecorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PushRecorder").finish_non_exhaustive()
    }
}

impl Recorder for PushRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.inner.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.inner.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        if unit == Some(Unit::Seconds) {
            self.aggregates.in_seconds.lock().insert(key.as_str().to_owned());
        }
        self.inner.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let new = || CounterCell { inner: self.inner.register_counter(key, metadata), total: 0.into(), sent: 0.into() };
        Counter::from_arc(self.aggregates.counters.get_or_insert(key, new))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let new = || GaugeCell { inner: self.inner.register_gauge(key, metadata), value: Mutex::default() };
        Gauge::from_arc(self.aggregates.gauges.get_or_insert(key, new))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let new = || TimerCell { inner: self.inner.register_histogram(key, metadata), samples: Mutex::default() };
        Histogram::from_arc(self.aggregates.timers.get_or_insert(key, new))
    }
}

#[derive(Debug, Default)]
pub(super) struct Aggregates {
    counters: Cells<CounterCell>,
    gauges: Cells<GaugeCell>,
    timers: Cells<TimerCell>,
    /// Names of the timers that are recorded in seconds. The protocols have milliseconds.
    in_seconds: Mutex<HashSet<String>>,
}

impl Aggregates {
    /// Visits the growth of counters and the samples since the last call, and all gauges.
    pub(super) fn drain(&self, visit: &mut dyn FnMut(Point<'_>)) {
        let mut emit = |key: &Key, value| {
            let labels: Vec<_> = key.labels().map(|label| (label.key(), label.value())).collect();
            visit(Point { name: key.name(), labels: &labels, value });
        };
        for (key, cell) in self.counters.all() {
            let total = cell.total.load(Relaxed);
            let growth = total.wrapping_sub(cell.sent.swap(total, Relaxed));
            if growth > 0 {
                emit(&key, Value::Count(growth));
            }
        }
        for (key, cell) in self.gauges.all() {
            let value = *cell.value.lock();
            emit(&key, Value::Gauge(value));
        }
        for (key, cell) in self.timers.all() {
            let Samples { kept, seen } = std::mem::take(&mut *cell.samples.lock());
            let factor = if self.in_seconds.lock().contains(key.name()) { 1000.0 } else { 1.0 };
            #[expect(clippy::cast_precision_loss, reason = "counts of one interval are far below 2^52")]
            let rate = kept.len() as f64 / seen as f64;
            kept.iter().for_each(|value| emit(&key, Value::Timer { value: value * factor, rate }));
        }
    }
}

#[derive(Debug)]
struct Cells<C>(RwLock<HashMap<Key, Arc<C>>>);

impl<C> Default for Cells<C> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<C> Cells<C> {
    fn get_or_insert(&self, key: &Key, new: impl FnOnce() -> C) -> Arc<C> {
        let known = self.0.read().get(key).cloned();
        known.unwrap_or_else(|| Arc::clone(self.0.write().entry(key.to_retained()).or_insert_with(|| Arc::new(new()))))
    }

    /// A copy, so that no recording waits while lines are written.
    fn all(&self) -> Vec<(Key, Arc<C>)> {
        self.0.read().iter().map(|(key, cell)| (key.clone(), Arc::clone(cell))).collect()
    }
}

#[derive(Debug)]
struct CounterCell {
    inner: Counter,
    total: AtomicU64,
    sent: AtomicU64,
}

impl CounterFn for CounterCell {
    fn increment(&self, value: u64) {
        self.inner.increment(value);
        self.total.fetch_add(value, Relaxed);
    }

    fn absolute(&self, value: u64) {
        self.inner.absolute(value);
        self.total.fetch_max(value, Relaxed);
    }
}

#[derive(Debug)]
struct GaugeCell {
    inner: Gauge,
    value: Mutex<f64>,
}

impl GaugeFn for GaugeCell {
    fn increment(&self, value: f64) {
        self.inner.increment(value);
        *self.value.lock() += value;
    }

    fn decrement(&self, value: f64) {
        self.inner.decrement(value);
        *self.value.lock() -= value;
    }

    fn set(&self, value: f64) {
        self.inner.set(value);
        *self.value.lock() = value;
    }
}

#[derive(Debug)]
struct TimerCell {
    inner: Histogram,
    samples: Mutex<Samples>,
}

#[derive(Debug, Default)]
struct Samples {
    /// A uniform sample of all values.
    kept: Vec<f64>,
    seen: usize,
}

impl HistogramFn for TimerCell {
    fn record(&self, value: f64) {
        self.inner.record(value);
        let Samples { kept, seen } = &mut *self.samples.lock();
        *seen += 1;
        if kept.len() < MAX_SAMPLES {
            kept.push(value);
        } else if let Some(replaced) = kept.get_mut(rand::random_range(0..*seen)) {
            // Reservoir sampling: the first values alone would hide the slow end of a burst.
            *replaced = value;
        }
    }
}
