//! Reporting failures, the same way in every crate.

mod chain;

pub use chain::ErrorChain;
