//! The lines of statsd and DogStatsD, as Nomad writes them.

use std::fmt::Write as _;

use super::Protocol;

/// One value of a series.
#[derive(Debug)]
pub(super) struct Point<'a> {
    pub(super) name: &'a str,
    pub(super) labels: &'a [(&'a str, &'a str)],
    pub(super) value: Value,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Value {
    Count(u64),
    Gauge(f64),
    /// `rate` is the share of the values that are sent.
    Timer {
        value: f64,
        rate: f64,
    },
}

pub(super) fn write_line(lines: &mut String, protocol: &Protocol, point: &Point<'_>, host: Option<&str>) {
    #[expect(clippy::cast_precision_loss, reason = "counts of one interval are far below 2^52")]
    let (value, kind, rate) = match point.value {
        Value::Count(count) => (count as f64, "c", 1.0),
        Value::Gauge(value) => (value, "g", 1.0),
        Value::Timer { value, rate } => (value, "ms", rate),
    };
    if !value.is_finite() {
        return;
    }
    let rate = if rate < 1.0 { format!("|@{rate:.6}") } else { String::new() };
    let labels = point.labels.iter().copied().chain(host.map(|host| ("host", host)));
    lines.push_str(point.name);
    // Writing to a string never fails.
    match protocol {
        Protocol::Statsd | Protocol::Statsite => {
            for (_, text) in labels {
                lines.push('.');
                push_text(lines, text, &[':', '|']);
            }
            let _written = write!(lines, ":{value:.6}|{kind}{rate}");
        }
        Protocol::Datadog { tags } => {
            let _written = write!(lines, ":{value}|{kind}{rate}");
            let mut separator = "|#";
            for tag in tags {
                lines.push_str(std::mem::replace(&mut separator, ","));
                push_text(lines, tag, &['|', ',']);
            }
            for (name, text) in labels {
                lines.extend([std::mem::replace(&mut separator, ","), name, if text.is_empty() { "" } else { ":" }]);
                push_text(lines, text, &[':', '|', ',']);
            }
        }
    }
    lines.push('\n');
}

/// Replaces the characters with which the name of a job could end its field or begin another line.
fn push_text(lines: &mut String, text: &str, reserved: &[char]) {
    let is_reserved = |c: char| c.is_whitespace() || c.is_control() || reserved.contains(&c);
    lines.extend(text.chars().map(|c| if is_reserved(c) { '_' } else { c }));
}
