//! Formatting of results: tables, key-value pairs, times, sizes, JSON.

mod json;
mod pairs;
mod style;
mod table;
mod text;
mod verbose;

pub(crate) use json::to_json;
pub(crate) use pairs::Pairs;
pub(crate) use style::Style;
pub(crate) use table::Table;
pub(crate) use text::{ago, duration, from_now, mebibytes, now, or_none, printable, size, time, time_nanos};
pub(crate) use verbose::{Verbose, short_id};
