//! Formats and parses times with Go's layouts, which are written as an example: `2006-01-02 15:04:05`.

use std::fmt::Write;

use jiff::Zoned;
use jiff::tz::TimeZone;

use crate::value::EvalError;

/// Elements of a layout and the equivalent `strftime` directives. `January` must precede `Jan`, and so on.
const ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("002", "%j"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%-m"),
    ("2006", "%Y"),
    ("2", "%-d"),
    ("_2006", "_%Y"),
    ("_2", "%e"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("-07:00", "%:z"),
    ("-0700", "%z"),
    ("-07", "%:::z"),
    ("Z07:00", "%:z"),
    ("Z0700", "%z"),
    ("Z07", "%:::z"),
];

/// The element at the start of `layout`, and its directive.
fn first_element(layout: &str) -> Option<(&'static str, &'static str)> {
    ELEMENTS.iter().copied().find(|(element, _)| {
        let Some(after) = layout.strip_prefix(element) else { return false };
        // `Jan` in `Janitor` is literal text.
        !(matches!(*element, "Jan" | "Mon") && after.starts_with(|c: char| c.is_ascii_lowercase()))
    })
}

/// Parses a time. Text without an offset is taken as UTC.
pub(crate) fn parse(layout: &str, text: &str) -> Result<Zoned, EvalError> {
    let mut pattern = String::new();
    let mut rest = layout;
    while let Some(first) = rest.chars().next() {
        let length = match first_element(rest) {
            // jiff cannot parse time zone abbreviations, so `MST` only matches itself.
            Some((element, directive)) if element != "MST" => {
                pattern.push_str(directive);
                element.len()
            }
            _ => {
                pattern.push_str(if first == '%' { "%%" } else { &rest[..first.len_utf8()] });
                first.len_utf8()
            }
        };
        rest = &rest[length..];
    }
    let failed = |error: jiff::Error| EvalError(format!("cannot parse {text:?} with the layout {layout:?}: {error}"));
    // jiff parses only numeric offsets.
    let numeric = if pattern.ends_with("%:z") { text.replace('Z', "+00:00") } else { text.to_owned() };
    let mut found = jiff::fmt::strtime::parse(&pattern, &numeric).map_err(failed)?;
    // As in Go, the parts of a date that the layout lacks are those of 0000-01-01.
    found.set_year(found.year().or(Some(0))).map_err(failed)?;
    if found.day_of_year().is_none() {
        found.set_month(found.month().or(Some(1))).map_err(failed)?;
        found.set_day(found.day().or(Some(1))).map_err(failed)?;
    }
    if let Some(offset) = found.offset() {
        return found.to_timestamp().map(|at| at.to_zoned(TimeZone::fixed(offset))).map_err(failed);
    }
    let date = found.to_date().map_err(failed)?;
    let time = found.to_time().unwrap_or_default();
    date.to_datetime(time).to_zoned(TimeZone::UTC).map_err(failed)
}

/// Formats a time like `{{ . }}` in Go.
pub(crate) fn default_text(at: &Zoned) -> String {
    format(at, "2006-01-02 15:04:05.999999999 -0700 MST")
}

/// Formats a time as in JSON.
pub(crate) fn rfc3339(at: &Zoned) -> String {
    format(at, "2006-01-02T15:04:05.999999999Z07:00")
}

/// Formats a time.
pub(crate) fn format(at: &Zoned, layout: &str) -> String {
    let mut out = String::new();
    let mut rest = layout;
    while let Some(first) = rest.chars().next() {
        if let Some(length) = write_fraction(at, rest, &mut out) {
            rest = &rest[length..];
        } else if let Some((element, directive)) = first_element(rest) {
            if element.starts_with('Z') && at.offset().is_zero() {
                out.push('Z');
            } else {
                let start = out.len();
                write!(out, "{}", at.strftime(directive)).unwrap_or_default();
                // An offset is cut to the precision of the element: `-07` has no minutes.
                if element.contains("07") {
                    out.truncate(start + element.len());
                }
            }
            rest = &rest[element.len()..];
        } else {
            out.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    out
}

/// Writes fractional seconds if the layout starts with `.000` (fixed width) or `.999` (without trailing zeros), of any
/// length. Returns the length of the element.
fn write_fraction(at: &Zoned, rest: &str, out: &mut String) -> Option<usize> {
    let digits = rest.strip_prefix(['.', ','])?;
    let kind = digits.chars().next().filter(|c| matches!(c, '0' | '9'))?;
    let count = digits.len() - digits.trim_start_matches(kind).len();
    if digits[count..].starts_with(|c: char| c.is_ascii_digit()) || count > 9 {
        return None;
    }
    let all = format!("{:09}", at.subsec_nanosecond());
    let shown = if kind == '9' { all[..count].trim_end_matches('0') } else { &all[..count] };
    if !shown.is_empty() {
        write!(out, "{}{shown}", &rest[..1]).unwrap_or_default();
    }
    Some(count + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_formats_and_parses_as_in_go() {
        let at: Zoned = "2001-09-09T01:46:40.0125+05:30[+05:30]".parse().unwrap();
        for (layout, expected) in [
            ("Monday, 02-Jan-06 15:04:05 -0700", "Sunday, 09-Sep-01 01:46:40 +0530"),
            ("2006-01-02T15:04:05.999Z07:00", "2001-09-09T01:46:40.012+05:30"),
            ("January _2 2006 at 3:04pm, Z07", "September  9 2001 at 1:46am, +05"),
            ("1/2/06 _2006 002 05,000000", "9/9/01 _2001 252 40,012500"),
            ("Month 100%", "Month 900%"),
        ] {
            assert_eq!(format(&at, layout), expected, "{layout}");
        }
        let utc: Zoned = "1950-01-02T00:00:00+00:00[UTC]".parse().unwrap();
        assert_eq!(format(&utc, "06 Z0700 MST"), "50 Z UTC");
        for (layout, text, expected) in [
            ("Monday, 02-Jan-06 15:04:05 -0700", "Sunday, 09-Sep-01 01:46:40 +0530", 999_980_200),
            ("2006 002%", "2001 252%", 999_993_600),
            ("Jan _2 3:04PM 2006 MST", "Sep  9 1:46AM 2001 MST", 999_999_960),
        ] {
            assert_eq!(parse(layout, text).unwrap().timestamp().as_second(), expected, "{layout}");
        }
    }
}
