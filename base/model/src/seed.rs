//! Deterministic random numbers, for code that must give the same result on every server.

use uuid::{Builder, Uuid};

/// A random number generator whose sequence depends only on its seed.
///
/// SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", 2014). Servers of different
/// versions must agree on the sequence, so it is not left to a crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seed(u64);

impl Seed {
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// A seed for one attempt at processing an object, such as an evaluation.
    pub fn of(id: Uuid, attempt: u64) -> Self {
        let (high, low) = id.as_u64_pair();
        Self(mix(high ^ mix(low ^ mix(attempt))))
    }

    pub const fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// The next number, scaled to the range below `bound`; 0 if `bound` is 0.
    pub const fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { ((self.next_u64() as u128 * bound as u128) >> 64) as u64 }
    }

    /// The next numbers, as a version 4 UUID.
    pub fn uuid(&mut self) -> Uuid {
        let bits = (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64());
        Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }

    /// A hash of the seed and `id`, to break ties between ids. Does not advance the sequence.
    #[inline]
    pub fn rank(&self, id: Uuid) -> u64 {
        let (high, low) = id.as_u64_pair();
        mix(self.0 ^ mix(high ^ mix(low)))
    }
}

/// The finalizer of SplitMix64: each output bit depends on all input bits.
const fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_seeds_give_equal_sequences_of_unique_ids() {
        let mut one = Seed::new(7);
        let mut two = Seed::new(7);
        let ids: Vec<_> = (0..100).map(|_| one.uuid()).collect();
        assert_eq!(ids, (0..100).map(|_| two.uuid()).collect::<Vec<_>>());
        let mut unique = ids.clone();
        unique.sort();
        unique.dedup();
        assert_eq!(unique.len(), 100);
        assert_eq!(ids[0].get_version_num(), 4);
    }
}
