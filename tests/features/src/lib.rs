//! Has Cargo compile each dependency once, whichever crates a command selects.
//!
//! Cargo enables the features of a dependency that the selected crates ask for, so `-p orch-scheduler` and
//! `--workspace` would compile it twice, and all that uses it too. This crate has no code: it asks for all features,
//! through `orch-all-features`.
//! Every crate has it as a development dependency, and a plain `cargo build` selects it.
