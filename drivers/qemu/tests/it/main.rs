//! `qemu` with a real supervisor. The end-to-end tests boot a guest.

#![allow(clippy::unwrap_used, reason = "tests")]

mod needs_root;
