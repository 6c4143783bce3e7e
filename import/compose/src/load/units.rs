//! Sizes, durations and booleans that are written as text.

use orch_go_syntax::duration;

/// `512m`, `1.5GB` or `2 GiB`. All units are powers of 1,024.
pub(crate) fn bytes(text: &str) -> Option<i64> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let (number, unit) = text.split_at(text.rfind(|letter: char| letter.is_ascii_digit() || letter == '.')? + 1);
    let unit = unit.strip_prefix(' ').unwrap_or(unit).to_ascii_lowercase();
    let power = match unit.as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 1,
        "m" | "mb" | "mib" => 2,
        "g" | "gb" | "gib" => 3,
        "t" | "tb" | "tib" => 4,
        "p" | "pb" | "pib" => 5,
        _ => return None,
    };
    whole(number.parse::<f64>().ok().filter(|number| *number >= 0.0)? * 1024_f64.powi(power))
}

/// The number without its fraction; `None` if it is too large.
pub(crate) fn whole(number: f64) -> Option<i64> {
    format!("{:.0}", number.trunc()).parse().ok()
}

/// Nanoseconds of a duration in Go's syntax, with the further units `d` and `w`.
pub(super) fn nanoseconds(text: &str) -> Option<i64> {
    let mut total = 0_i64;
    let mut rest = text;
    for (unit, hours) in [('w', 168), ('d', 24)] {
        if let Some((count, after)) = rest.split_once(unit) {
            total = total.checked_add(duration::parse(&format!("{count}h")).ok()?.checked_mul(hours)?)?;
            rest = after;
        }
    }
    if rest.is_empty() && !text.is_empty() { Some(total) } else { total.checked_add(duration::parse(rest).ok()?) }
}

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}
