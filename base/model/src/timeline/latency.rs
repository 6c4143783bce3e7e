//! Latencies of requests, in forms that can be added up: the mean of two percentiles is no percentile.

use serde::{Deserialize, Serialize};

use crate::units::float;

/// As in the ingress, so that its buckets are not rounded twice.
const BUCKETS_PER_DOUBLING: f64 = 4.0;

/// The percentiles in a digest. They are dense at the end, where charts read them.
const RANKS: [u64; 16] = [10, 20, 30, 40, 50, 60, 70, 80, 85, 90, 93, 95, 97, 98, 99, 100];

/// A histogram: numbers of requests by logarithmic bucket, in the order of the buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies(Vec<(u8, u64)>);

/// The buckets of some percentiles of a histogram. Unlike a histogram, it has a fixed size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LatencyDigest(pub(super) [u8; 16]);

impl Latencies {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
    pub fn record(&mut self, seconds: f64, requests: u64) {
        // Buckets count from about a microsecond.
        self.add_to(
            (seconds.log2().mul_add(BUCKETS_PER_DOUBLING, 20.0 * BUCKETS_PER_DOUBLING)).round() as u8,
            requests,
        );
    }

    fn add_to(&mut self, bucket: u8, requests: u64) {
        match self.0.binary_search_by_key(&bucket, |(known, _)| *known) {
            Ok(position) => self.0[position].1 = self.0[position].1.saturating_add(requests),
            Err(position) if requests > 0 => {
                self.0.reserve_exact(1);
                self.0.insert(position, (bucket, requests));
            }
            Err(_) => {}
        }
    }

    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(bucket, requests)| self.add_to(*bucket, *requests));
    }

    /// Adds `requests` as the digest describes them. Those between two ranks count with the latency of the higher.
    pub fn add_digest(&mut self, digest: LatencyDigest, requests: u64) {
        let mut added = 0;
        for (rank, bucket) in RANKS.into_iter().zip(digest.0) {
            let up_to_rank = position_of(rank, requests);
            self.add_to(bucket, up_to_rank - added);
            added = up_to_rank;
        }
    }

    pub fn requests(&self) -> u64 {
        self.0.iter().fold(0, |sum, (_, requests)| sum.saturating_add(*requests))
    }

    pub fn digest(&self) -> LatencyDigest {
        LatencyDigest(RANKS.map(|rank| self.bucket_at(rank).unwrap_or(0)))
    }

    /// The latency that `percent` of the requests do not exceed; `None` without requests.
    pub fn percentile_ms(&self, percent: u64) -> Option<f64> {
        let bucket = self.bucket_at(percent)?;
        Some((float(bucket.into()) / BUCKETS_PER_DOUBLING - 20.0).exp2() * 1000.0)
    }

    fn bucket_at(&self, percent: u64) -> Option<u8> {
        let mut missing = position_of(percent, self.requests());
        let found = self.0.iter().find(|(_, requests)| {
            missing = missing.saturating_sub(*requests);
            missing == 0
        });
        found.map(|(bucket, _)| *bucket)
    }
}

fn position_of(percent: u64, requests: u64) -> u64 {
    requests.saturating_mul(percent).div_ceil(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latencies(counts: &[(f64, u64)]) -> Latencies {
        let mut latencies = Latencies::default();
        counts.iter().for_each(|(seconds, requests)| latencies.record(*seconds, *requests));
        latencies
    }

    #[test]
    fn a_digest_keeps_the_number_of_requests_and_the_percentiles_of_charts() {
        for requests in [1, 7, 1000] {
            let mut exact = Latencies::default();
            (1..=requests).for_each(|number| exact.record(float(number) / 1000.0, 1));
            let mut restored = Latencies::default();
            restored.add_digest(exact.digest(), requests);
            assert_eq!(restored.requests(), requests);
            assert_eq!(
                [50, 95, 99].map(|rank| restored.percentile_ms(rank)),
                [50, 95, 99].map(|rank| exact.percentile_ms(rank))
            );
        }
    }

    #[test]
    fn a_slow_node_counts_by_its_share_of_the_requests() {
        let p95_with = |slow_requests| {
            let mut sum = Latencies::default();
            sum.add_digest(latencies(&[(0.125, 1000)]).digest(), 1000);
            sum.add_digest(latencies(&[(2.0, slow_requests)]).digest(), slow_requests);
            sum.percentile_ms(95)
        };
        assert_eq!([p95_with(40), p95_with(60)], [Some(125.0), Some(2000.0)]);
        assert_eq!(Latencies::default().percentile_ms(95), None);
    }
}
