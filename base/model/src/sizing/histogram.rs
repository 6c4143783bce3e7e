//! A histogram in which old samples weigh less.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Nanos;

/// Age at which a sample has half its weight.
const HALF_LIFE: Nanos = Nanos::from_secs(24 * 3600);

/// A value is forgotten when it has not occurred for this long. A weekly peak stays.
pub const RETENTION: Nanos = Nanos::from_secs(8 * 24 * 3600);

/// The values in one bucket differ by less than 4.5 %.
const BUCKETS_PER_DOUBLING: f64 = 16.0;

/// How long a task has used each amount of a resource.
///
/// It holds ages instead of times, so histograms of nodes with different clocks can be merged.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Histogram {
    /// By value; without empty ones.
    buckets: Vec<Bucket>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Bucket {
    /// The highest sample, so that no statistic is too low.
    value: u32,
    /// Seconds, decayed.
    weight: f64,
    /// Time since the last sample.
    age: Nanos,
}

impl Bucket {
    fn position(&self) -> f64 {
        (f64::from(self.value).log2() * BUCKETS_PER_DOUBLING).floor()
    }
}

impl Histogram {
    /// Adds a value that was used for `period`. With a period of zero, it only counts for the extremes.
    pub fn record(&mut self, value: u32, period: Nanos) {
        self.add(Bucket { value, weight: period.to_std().as_secs_f64(), age: Nanos::ZERO });
    }

    pub fn merge(&mut self, other: &Self) {
        other.buckets.iter().for_each(|bucket| self.add(*bucket));
    }

    fn add(&mut self, new: Bucket) {
        match self.buckets.binary_search_by(|bucket| bucket.position().total_cmp(&new.position())) {
            Ok(at) => {
                let Bucket { value, weight, age } = self.buckets[at];
                self.buckets[at] =
                    Bucket { value: value.max(new.value), weight: weight + new.weight, age: age.min(new.age) };
            }
            Err(at) => self.buckets.insert(at, new),
        }
    }

    /// Makes all samples older.
    pub fn decay(&mut self, elapsed: Nanos) {
        let factor = (-elapsed.to_std().div_duration_f64(HALF_LIFE.to_std())).exp2();
        self.buckets.retain_mut(|bucket| {
            bucket.weight *= factor;
            bucket.age = Nanos(bucket.age.0.saturating_add(elapsed.0));
            bucket.age < RETENTION
        });
    }

    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// Like the other statistics, it is 0 without samples.
    pub fn min(&self) -> u32 {
        self.buckets.first().map_or(0, |bucket| bucket.value)
    }

    pub fn max(&self) -> u32 {
        self.buckets.last().map_or(0, |bucket| bucket.value)
    }

    pub fn mean(&self) -> f64 {
        let sum: f64 = self.buckets.iter().map(|bucket| f64::from(bucket.value) * bucket.weight).sum();
        Some(sum / self.weight()).filter(|mean| mean.is_finite()).unwrap_or_else(|| self.max().into())
    }

    /// The value that was exceeded for less than `100 - percent` of the time.
    pub fn percentile(&self, percent: f64) -> u32 {
        let mut above = self.weight() * (100.0 - percent) / 100.0;
        let found = self.buckets.iter().rev().find(|bucket| {
            above -= bucket.weight;
            above <= 0.0
        });
        found.map_or_else(|| self.min(), |bucket| bucket.value)
    }

    fn weight(&self) -> f64 {
        self.buckets.iter().map(|bucket| bucket.weight).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Nanos = Nanos::from_secs(60);

    fn of(values: impl IntoIterator<Item = u32>) -> Histogram {
        let mut histogram = Histogram::default();
        values.into_iter().for_each(|value| histogram.record(value, MINUTE));
        histogram
    }

    #[test]
    fn statistics_are_never_too_low_and_at_most_a_twentieth_too_high() {
        let histogram = of(0..=10_000);
        for percent in [1_u32, 50, 95, 99, 100] {
            let found = histogram.percentile(percent.into());
            assert!((percent * 100..=percent * 105).contains(&found), "p{percent} is {found}");
        }
        assert!((5000.0..5250.0).contains(&histogram.mean()));
        assert_eq!((histogram.min(), histogram.max()), (0, 10_000));
        assert!(histogram.buckets.len() < 200);
    }

    #[test]
    fn a_sample_of_yesterday_weighs_half() {
        let mut histogram = of([400]);
        histogram.decay(HALF_LIFE);
        histogram.record(100, MINUTE);
        assert!((histogram.mean() - 200.0).abs() < 1e-9);
        assert_eq!([histogram.percentile(66.0), histogram.percentile(67.0)], [100, 400]);
    }

    #[test]
    fn a_peak_without_duration_is_the_maximum_for_a_week() {
        let mut histogram = Histogram::default();
        histogram.record(900, Nanos::ZERO);
        for day in 1..=8 {
            histogram.decay(HALF_LIFE);
            histogram.record(100, MINUTE);
            assert_eq!((histogram.percentile(99.0), histogram.max()), (100, if day < 8 { 900 } else { 100 }));
        }
    }

    #[test]
    fn merged_histograms_equal_one_with_all_samples() {
        let mut merged = of([0, 100, 7000]);
        merged.merge(&of([101, 0, 5]));
        assert_eq!(merged, of([0, 0, 5, 100, 101, 7000]));
    }
}
