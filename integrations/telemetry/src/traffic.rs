//! Counters and summaries whose series end, such as those of one version of a job. The recorder of metrics never drops one.
//!
//! A process has one table, as it has one recorder. Values of summaries are counted, so callers round them to few different ones.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::readings::{Labels, push_labels};

/// Quantiles are of the values of the present period and the one before.
const PERIOD: Duration = Duration::from_secs(30);

const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];

/// The table of this process.
pub static TRAFFIC: TrafficSeries = TrafficSeries(Mutex::new(BTreeMap::new()));

/// A counter, or a summary of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrafficMetric {
    /// With dots.
    name: &'static str,
    help: &'static str,
}

impl TrafficMetric {
    /// The metric `name` in a table of name, unit and meaning.
    pub fn of(table: &[(&'static str, metrics::Unit, &'static str)], name: &'static str) -> Self {
        Self { name, help: table.iter().find(|(own, ..)| *own == name).map_or("", |(.., help)| help) }
    }
}

#[derive(Debug, Default)]
pub struct TrafficSeries(Mutex<BTreeMap<TrafficMetric, BTreeMap<Labels, Series>>>);

/// How often each value has occurred, by its bits. They sort as positive numbers do.
type Values = BTreeMap<u64, u64>;

#[derive(Debug)]
struct Series {
    updated: Instant,
    count: u64,
    /// The count that the sinks have been sent.
    pushed: u64,
    summary: Option<Summary>,
}

#[derive(Debug)]
struct Summary {
    sum: f64,
    period_began: Instant,
    /// Of the period before, and of the present one.
    recent: [Values; 2],
    unpushed: Values,
}

/// What a series has gained since the sinks last asked.
pub(crate) enum Gain {
    Count(u64),
    Seconds { value: f64, times: u64 },
}

impl TrafficSeries {
    pub fn count(&self, metric: TrafficMetric, labels: &Labels, count: u64) {
        self.update(metric, labels, count, &mut |_| {});
    }

    pub fn observe(&self, metric: TrafficMetric, labels: &Labels, seconds: f64, times: u64) {
        self.update(metric, labels, times, &mut |series| {
            let new = || Summary {
                sum: 0.0,
                period_began: Instant::now(),
                recent: Default::default(),
                unpushed: Values::new(),
            };
            let summary = series.summary.get_or_insert_with(new);
            summary.expire();
            summary.sum += seconds * float(times);
            for values in [&mut summary.recent[1], &mut summary.unpushed] {
                *values.entry(seconds.to_bits()).or_default() += times;
            }
        });
    }

    fn update(&self, metric: TrafficMetric, labels: &Labels, count: u64, change: &mut dyn FnMut(&mut Series)) {
        let mut table = self.0.lock();
        let new = Series { updated: Instant::now(), count: 0, pushed: 0, summary: None };
        let series = table.entry(metric).or_default().entry(labels.clone()).or_insert(new);
        series.updated = Instant::now();
        series.count += count;
        change(series);
    }

    /// Drops the series that have not changed for `idle`, unless their owner lives.
    pub fn retain(&self, idle: Duration, has_owner: &dyn Fn(&Labels) -> bool) {
        for family in self.0.lock().values_mut() {
            family.retain(|labels, series| series.updated.elapsed() < idle || has_owner(labels));
        }
    }

    pub(crate) fn take_gains(&self, visit: &mut dyn FnMut(&'static str, &Labels, Gain)) {
        for (metric, family) in self.0.lock().iter_mut() {
            for (labels, series) in family.iter_mut().filter(|(_, series)| series.count > series.pushed) {
                let growth = series.count - std::mem::replace(&mut series.pushed, series.count);
                let Some(summary) = &mut series.summary else {
                    visit(metric.name, labels, Gain::Count(growth));
                    continue;
                };
                for (bits, times) in std::mem::take(&mut summary.unpushed) {
                    visit(metric.name, labels, Gain::Seconds { value: f64::from_bits(bits), times });
                }
            }
        }
    }

    /// The text format of Prometheus. With `host`, each series has that label, too.
    pub fn to_prometheus(&self, host: Option<&str>) -> String {
        let mut text = String::new();
        for (metric, family) in self.0.lock().iter_mut() {
            let Some(first) = family.values().next() else { continue };
            let name = metric.name.replace('.', "_");
            let kind = if first.summary.is_some() { "summary" } else { "counter" };
            // Writing to a string never fails.
            let _written = write!(text, "# HELP {name} {}\n# TYPE {name} {kind}\n", metric.help);
            for (labels, series) in family {
                let mut line = |suffix: &str, quantile: Option<&str>, value: f64| {
                    let more =
                        host.map(|host| ("host", host)).into_iter().chain(quantile.map(|text| ("quantile", text)));
                    text.extend([&name, suffix]);
                    push_labels(&mut text, &labels.iter().chain(more).collect::<Vec<_>>());
                    let _written = writeln!(text, " {value}");
                };
                let Some(summary) = &mut series.summary else {
                    line("", None, float(series.count));
                    continue;
                };
                summary.expire();
                for quantile in QUANTILES {
                    line("", Some(&quantile.to_string()), summary.quantile(quantile));
                }
                line("_sum", None, summary.sum);
                line("_count", None, float(series.count));
            }
            text.push('\n');
        }
        text
    }
}

impl Summary {
    fn expire(&mut self) {
        let age = self.period_began.elapsed();
        if age >= PERIOD {
            let ended = std::mem::take(&mut self.recent[1]);
            self.recent[0] = if age < 2 * PERIOD { ended } else { Values::new() };
            self.period_began = Instant::now();
        }
    }

    /// 0 without recent values, as the recorder says.
    fn quantile(&self, quantile: f64) -> f64 {
        let mut values: Vec<_> = self.recent.iter().flatten().collect();
        values.sort_unstable();
        let mut rank = quantile * float(values.iter().map(|(_, times)| **times).sum());
        let found = values.into_iter().find(|(_, times)| {
            rank -= float(**times);
            rank <= 0.0
        });
        found.map_or(0.0, |(bits, _)| f64::from_bits(*bits))
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
pub(crate) const fn float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: TrafficMetric = TrafficMetric { name: "web.time", help: "Time" };

    #[test]
    fn a_summary_has_quantiles_and_ends_with_its_owner() {
        let table = TrafficSeries::default();
        for version in ["1", "2"] {
            let labels = Labels::new([("version", version)]);
            table.observe(TIME, &labels, 0.25, 9);
            table.observe(TIME, &labels, 2.0, 1);
        }
        table.retain(Duration::MAX, &|_| false);
        assert!(table.to_prometheus(None).contains("version=\"1\""), "it has just been used");
        table.retain(Duration::ZERO, &|labels| labels.get("version") == "2");
        let text = table.to_prometheus(None);
        assert!(!text.contains("version=\"1\""), "{text}");
        for line in
            ["quantile=\"0.9\"} 0.25", "quantile=\"0.95\"} 2", "_sum{version=\"2\"} 4.25", "_count{version=\"2\"} 10"]
        {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
