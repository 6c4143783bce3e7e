//! Durations in Go's syntax: `1h30m`, `500ms`, `1.5s`, `-5s`.
//!
//! Job files, agent files and the HTTP API share this parser. The parsers of `jiff` and `humantime` accept more, such
//! as `1hour`, which Go rejects.

/// Units and their length in nanoseconds. Go accepts both code points for µ.
const UNITS: [(&str, i64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// The reason why a text is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The text is not a sequence of numbers with units.
    #[error("\"{0}\" is not a duration; write a number with a unit, such as 30s or 1h30m")]
    Syntax(String),
    /// A number has no unit.
    #[error("\"{0}\" lacks a unit; the units are ns, us, ms, s, m and h")]
    NoUnit(String),
    /// A number has an unknown unit.
    #[error("\"{unit}\" in \"{text}\" is not a unit of time; the units are ns, us, ms, s, m and h")]
    UnknownUnit {
        /// The whole text.
        text: String,
        /// The unknown unit.
        unit: String,
    },
    /// The duration is longer than 292 years, which is the range of 64-bit nanoseconds.
    #[error("\"{0}\" is too long: the limit is 292 years")]
    TooLong(String),
}

/// Parses a duration into nanoseconds; fractions of a nanosecond are cut off. `0` needs no unit.
pub fn parse(text: &str) -> Result<i64, InvalidDuration> {
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(InvalidDuration::Syntax(excerpt(text)));
    }
    let too_long = || InvalidDuration::TooLong(excerpt(text));
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (number, after) = split_where(rest, |c| !c.is_ascii_digit() && c != '.');
        let (unit, after) = split_where(after, |c| c.is_ascii_digit() || c == '.');
        rest = after;
        if !number.bytes().any(|b| b.is_ascii_digit()) || number.matches('.').count() > 1 {
            return Err(InvalidDuration::Syntax(excerpt(text)));
        }
        if unit.is_empty() {
            return Err(InvalidDuration::NoUnit(excerpt(text)));
        }
        let Some((_, nanoseconds)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(InvalidDuration::UnknownUnit { text: excerpt(text), unit: excerpt(unit) });
        };
        let part = multiply(number, (*nanoseconds).into()).ok_or_else(too_long)?;
        total = total.saturating_add(part);
    }
    i64::try_from(if negative { -total } else { total }).map_err(|_| too_long())
}

/// The beginning of a text, for error messages.
fn excerpt(text: &str) -> String {
    text.chars().take(40).collect()
}

fn split_where(text: &str, stop: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(stop).unwrap_or(text.len()))
}

/// `number`, which is decimal digits with at most one point, times `unit`; `None` on overflow.
fn multiply(number: &str, unit: i128) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: i128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // 18 digits of an hour are far below a nanosecond, and the product fits into 128 bits.
    let mut numerator = 0_i128;
    let mut denominator = 1_i128;
    for digit in fraction.bytes().take(18) {
        numerator = numerator * 10 + i128::from(digit - b'0');
        denominator *= 10;
    }
    whole.checked_mul(unit)?.checked_add(numerator * unit / denominator)
}

/// Formats nanoseconds as Go does: `1h30m0s`, `1.5s`, `250ms`, `0s`.
pub fn format(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let total = nanoseconds.unsigned_abs();
    match total {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{total}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(total, 3)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(total, 6)),
        _ => {
            let minutes = total / 60_000_000_000;
            let seconds = decimal(total % 60_000_000_000, 9);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{sign}{seconds}s"),
                (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
                (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// `value` divided by 10 to the power of `digits`, without trailing zeros.
fn decimal(value: u64, digits: usize) -> String {
    let text = format!("{value:0>width$}", width = digits + 1);
    let (whole, fraction) = text.split_at(text.len() - digits);
    match fraction.trim_end_matches('0') {
        "" => whole.to_owned(),
        fraction => format!("{whole}.{fraction}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_as_in_go() {
        for (text, expected) in [
            ("30s", 30_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("500ms", 500_000_000),
            ("1.5s", 1_500_000_000),
            (".5m", 30_000_000_000),
            ("1.h", 3_600_000_000_000),
            ("-5s", -5_000_000_000),
            ("+2us", 2_000),
            ("7µs", 7_000),
            ("0", 0),
            ("-0", 0),
            ("1h0.000000001s", 3_600_000_000_001),
            ("0.999999999999m", 59_999_999_999),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn other_texts_are_rejected_with_advice() {
        let syntax = "is not a duration; write a number with a unit, such as 30s or 1h30m";
        for (text, message) in [
            ("", syntax),
            ("-", syntax),
            (".", syntax),
            ("s", syntax),
            (".s", syntax),
            ("--1s", syntax),
            ("1.2.3s", syntax),
            ("1", "\"1\" lacks a unit; the units are ns, us, ms, s, m and h"),
            ("1s5", "\"1s5\" lacks a unit"),
            ("1d", "\"d\" in \"1d\" is not a unit of time; the units are ns, us, ms, s, m and h"),
            ("1 s", "\" s\" in \"1 s\" is not a unit"),
            ("1s ", "\"s \" in \"1s \" is not a unit"),
            ("9999999h", "\"9999999h\" is too long: the limit is 292 years"),
            ("99999999999999999999999999999999999999999h", "too long"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }

    #[test]
    fn durations_are_formatted_as_in_go() {
        for text in ["0s", "1h30m0s", "1.5s", "250ms", "1m0.5s", "-5s", "1.5µs", "3ns", "2562047h47m16.854775807s"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        assert_eq!(format(i64::MIN), "-2562047h47m16.854775808s");
    }
}
