//! Remembers which agents were refused, so that one that keeps trying is logged once.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time after which the same refusal is logged again.
const REMINDER: Duration = Duration::from_secs(600);
/// The most addresses to remember.
const MAX_ADDRESSES: usize = 1024;

/// Refusals by address.
#[derive(Debug, Default)]
pub struct Refusals {
    last: Mutex<BTreeMap<IpAddr, (String, Instant)>>,
}

impl Refusals {
    /// Records a refusal. Returns whether it should be logged.
    pub fn is_news(&self, address: IpAddr, reason: &str) -> bool {
        let mut known = self.last.lock();
        if known.get(&address).is_some_and(|(last, at)| last == reason && at.elapsed() < REMINDER) {
            return false;
        }
        if known.len() >= MAX_ADDRESSES {
            known.clear();
        }
        known.insert(address, (reason.to_owned(), Instant::now()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_news_once_for_an_address() {
        let refusals = Refusals::default();
        let [one, other] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        assert!(refusals.is_news(one, "revoked") && refusals.is_news(other, "revoked"));
        assert!(!refusals.is_news(one, "revoked"));
        assert!(refusals.is_news(one, "expired") && refusals.is_news(one, "revoked"));
    }
}
