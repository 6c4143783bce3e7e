//! A running hash of all writes, to detect servers whose state has diverged.
//!
//! Each write adds the record's table, its key and the few fields that `apply` computes. Data that is copied from the
//! log (such as a job's specification) is left out, because it cannot differ between servers.

use uuid::Uuid;

use orch_model::JobKey;

pub(crate) use crate::table_list::DigestTag;

/// Number of entries between checkpoints, at which servers compare their digests.
pub const CHECKPOINT_EVERY: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digest {
    hash: u64,
    /// False for entries of rules without a digest: they leave the hash as it is.
    is_kept: bool,
}

impl Digest {
    pub(crate) const fn resume(hash: u64, is_kept: bool) -> Self {
        Self { hash, is_kept }
    }

    pub(crate) const fn value(self) -> u64 {
        self.hash
    }

    /// Adds a record with an ID as its key.
    pub(crate) fn id(&mut self, record: DigestTag, id: Uuid, fields: &[u64]) {
        if self.is_kept {
            let (high, low) = id.as_u64_pair();
            self.words(&[record as u64, high, low]);
            self.words(fields);
        }
    }

    /// Adds a record with a job as its key.
    pub(crate) fn job(&mut self, record: DigestTag, key: &JobKey, fields: &[u64]) {
        if self.is_kept {
            self.words(&[record as u64]);
            self.text(key.namespace.as_str());
            self.text(key.job_id.as_str());
            self.words(fields);
        }
    }

    /// Adds a record with a name as its key.
    pub(crate) fn name(&mut self, record: DigestTag, name: &str, fields: &[u64]) {
        if self.is_kept {
            self.words(&[record as u64]);
            self.text(name);
            self.words(fields);
        }
    }

    /// Adds numbers without a key.
    pub(crate) fn number(&mut self, record: DigestTag, fields: &[u64]) {
        if self.is_kept {
            self.words(&[record as u64]);
            self.words(fields);
        }
    }

    fn words(&mut self, words: &[u64]) {
        for word in words {
            self.hash = mix(self.hash.wrapping_add(0x9e37_79b9_7f4a_7c15) ^ word);
        }
    }

    fn text(&mut self, text: &str) {
        self.words(&[text.len() as u64]);
        for chunk in text.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word.iter_mut().zip(chunk).for_each(|(to, from)| *to = *from);
            self.words(&[u64::from_le_bytes(word)]);
        }
    }
}

/// The finaliser of SplitMix64: a bijection in which each output bit depends on all input bits.
const fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
