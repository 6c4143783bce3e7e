//! A budget for large answers that their callers have not read yet.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::{Error, Kind};

/// Smaller answers are not counted: the limit on connections bounds their sum.
const LARGE: usize = 1 << 20;

/// While the unsent answers of all callers, or of one, have more bytes than this, no further large one is sent.
const BUDGET: usize = 256 << 20;
const BUDGET_OF_CALLER: usize = 64 << 20;

type BytesByCaller = Arc<Mutex<HashMap<String, usize>>>;

#[derive(Debug, Default)]
pub(crate) struct UnsentAnswers(BytesByCaller);

/// An answer that counts until its last byte is sent, or its connection is closed.
struct CountedAnswer {
    body: Vec<u8>,
    caller: String,
    unsent: BytesByCaller,
}

impl UnsentAnswers {
    /// Counts the body of an answer, or refuses it. One answer may be larger than the budget.
    pub(crate) fn admit(&self, body: Vec<u8>, caller: impl FnOnce() -> String) -> Result<Bytes, Error> {
        if body.len() < LARGE {
            return Ok(body.into());
        }
        let caller = caller();
        let mut unsent = self.0.lock();
        if unsent.get(&caller).is_some_and(|own| *own >= BUDGET_OF_CALLER) || unsent.values().sum::<usize>() >= BUDGET {
            let message = "too many large answers have not been read yet: retry later, or ask for pages with per_page";
            return Err(Error::new(Kind::TooMany, message));
        }
        *unsent.entry(caller.clone()).or_default() += body.len();
        Ok(Bytes::from_owner(CountedAnswer { body, caller, unsent: Arc::clone(&self.0) }))
    }
}

impl AsRef<[u8]> for CountedAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for CountedAnswer {
    fn drop(&mut self) {
        let mut unsent = self.unsent.lock();
        let Some(own) = unsent.get_mut(&self.caller) else { return };
        *own -= self.body.len();
        if *own == 0 {
            unsent.remove(&self.caller);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_answers_keep_out_the_large_ones_of_their_caller_until_they_are_dropped() {
        let unsent = UnsentAnswers::default();
        let admit = |bytes, caller: &str| unsent.admit(vec![0; bytes], || caller.to_owned());
        let unread = admit(BUDGET_OF_CALLER, "slow").unwrap();
        assert!(admit(LARGE, "slow").is_err());
        assert!(admit(LARGE - 1, "slow").is_ok() && admit(LARGE, "other").is_ok());
        drop(unread);
        assert!(admit(LARGE, "slow").is_ok());
        let _unread = admit(BUDGET, "slow").unwrap();
        assert!(admit(LARGE, "other").is_err());
    }
}
