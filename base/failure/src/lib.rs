//! Reporting failures and retrying after them, the same way in every crate.

mod backoff;
mod chain;

pub use backoff::Backoff;
pub use chain::ErrorChain;
