//! Depends on every third-party crate that the binary uses, with all features that any crate asks for.
