//! Formatting of results: tables, key-value pairs, times, sizes, JSON.

mod data_format;
mod json;
mod paging;
mod pairs;
mod style;
mod table;
mod text;
mod verbose;

pub(crate) use data_format::{DataFormat, apply_template, parse_template};
pub(crate) use json::to_json;
pub(crate) use paging::{Paging, announce_next_page, next_page};
pub(crate) use pairs::Pairs;
pub(crate) use style::Style;
pub(crate) use table::Table;
pub(crate) use text::{
    ago, duration, duration_with_days, from_now, mebibytes, now, or_none, printable, shell_word, size, time, time_nanos,
};
pub(crate) use verbose::{Verbose, short_commit, short_id};
