//! Reporting failures and retrying after them, the same way in every crate.

mod backoff;
mod chain;
mod outage;

pub use backoff::Backoff;
pub use chain::ErrorChain;
pub use outage::OutageLog;
