//! Times, ages, durations and sizes as text.

use std::path::Path;
use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use orch_api::Time;

/// A time in the local time zone, to the second. Empty if the time is unset.
pub(crate) fn time(time: Time) -> String {
    time_nanos(time.0.0)
}

/// [`time`] for nanoseconds since 1970, where 0 is unset.
pub(crate) fn time_nanos(nanos: i64) -> String {
    in_zone(nanos, LOCAL_ZONE.clone())
}

/// [`TimeZone::system`] first lists all zones of the machine, which takes a quarter of a short command's time.
static LOCAL_ZONE: LazyLock<TimeZone> = LazyLock::new(|| match std::env::var_os("TZ") {
    Some(_) => TimeZone::system(),
    None => zone_in(Path::new("/etc/localtime")).unwrap_or_else(TimeZone::system),
});

fn zone_in(file: &Path) -> Option<TimeZone> {
    TimeZone::tzif("Local", &std::fs::read(file).ok()?).ok()
}

fn in_zone(nanos: i64, zone: TimeZone) -> String {
    if nanos <= 0 {
        return String::new();
    }
    let Ok(timestamp) = Timestamp::from_nanosecond(i128::from(nanos)) else { return String::new() };
    let text = timestamp.to_zoned(zone).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
    match text.strip_suffix("+00:00") {
        Some(utc) => format!("{utc}Z"),
        None => text,
    }
}

/// The age of a time in nanoseconds since 1970: `5m3s ago`. Empty if the time is unset.
pub(crate) fn ago(nanos: i64) -> String {
    since(nanos, now().0)
}

/// The time left until a time in nanoseconds since 1970: `25s from now`. Empty if it has passed or is unset.
pub(crate) fn from_now(nanos: i64) -> String {
    until(nanos, now().0)
}

fn until(nanos: i64, now: i64) -> String {
    let seconds = nanos.saturating_sub(now).div_euclid(1_000_000_000);
    if nanos <= 0 || seconds < 0 { String::new() } else { format!("{} from now", duration(seconds)) }
}

/// The current time.
pub(crate) fn now() -> orch_model::Timestamp {
    orch_model::Timestamp(i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX))
}

fn since(nanos: i64, now: i64) -> String {
    if nanos <= 0 {
        return String::new();
    }
    format!("{} ago", duration((now.saturating_sub(nanos) / 1_000_000_000).max(0)))
}

/// A number of seconds in its two largest units: `1d3h`.
pub(crate) fn duration(seconds: i64) -> String {
    const UNITS: [(&str, i64); 6] =
        [("y", 365 * 86_400), ("mo", 30 * 86_400), ("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)];
    let mut rest = seconds;
    let mut text = String::new();
    let mut shown = 0;
    for (unit, length) in UNITS {
        let count = rest / length;
        rest %= length;
        if shown > 0 || count > 0 {
            shown += 1;
            if count > 0 {
                text.push_str(&format!("{count}{unit}"));
            }
        }
        if shown == 2 {
            break;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// A number of mebibytes in a suitable unit: `300 MiB`, `1.5 GiB`.
pub(crate) fn mebibytes(mib: u64) -> String {
    size(mib.saturating_mul(1 << 20))
}

/// A number of bytes in a suitable binary unit.
#[expect(clippy::cast_precision_loss, reason = "shown with one decimal place")]
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut unit = 0;
    while unit + 1 < UNITS.len() && bytes >= 1 << (10 * (unit + 1)) {
        unit += 1;
    }
    let scaled = bytes as f64 / (1_u64 << (10 * unit)) as f64;
    let text = format!("{scaled:.1}");
    format!("{} {}", text.strip_suffix(".0").unwrap_or(&text), UNITS[unit])
}

/// Text of users with its control characters written as escapes, so that it adds no line and cannot command the terminal.
pub(crate) fn printable(text: String) -> String {
    // These ranges reverse the text after them.
    let is_control =
        |letter: char| letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(is_control) {
        return text;
    }
    text.chars()
        .map(|letter| if is_control(letter) { letter.escape_default().to_string() } else { letter.into() })
        .collect()
}

/// `text`, or `<none>` if it is empty.
pub(crate) fn or_none(text: &str) -> &str {
    if text.is_empty() { "<none>" } else { text }
}

/// Quotes a text for a shell, if it needs that.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty()
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:=@,".contains(character));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Parses the value of a flag.
pub(crate) fn duration_with_days(text: &str) -> Result<orch_model::Nanos, &'static str> {
    let parsed = orch_model::Nanos::parse_with_days(text).filter(|duration| duration.0 >= 0);
    parsed.ok_or("it takes a duration such as 30m, 6h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_end_with_their_utc_offset() {
        let nanos = 1_893_456_000_900_000_000;
        assert_eq!(in_zone(nanos, TimeZone::UTC), "2030-01-01T00:00:00Z");
        assert_eq!(in_zone(nanos, TimeZone::fixed(jiff::tz::offset(2))), "2030-01-01T02:00:00+02:00");
        assert_eq!(in_zone(0, TimeZone::UTC), "");
    }

    #[test]
    fn the_local_zone_is_read_from_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(zone_in(file.path()), None);
        // RFC 8536: no transitions, one kind of time that is an hour ahead, and four bytes of its name.
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let zone = [&b"TZif"[..], &[0; 16], &counts, &3600_i32.to_be_bytes(), &[0, 0], b"CET\0"].concat();
        std::fs::write(file.path(), zone).unwrap();
        assert_eq!(in_zone(1_893_456_000_000_000_000, zone_in(file.path()).unwrap()), "2030-01-01T01:00:00+01:00");
    }

    #[test]
    fn ages_are_shown_in_their_two_largest_units() {
        let at = |seconds: i64| since(1_000_000_000, (seconds + 1) * 1_000_000_000);
        for (seconds, text) in [
            (0, "0s ago"),
            (59, "59s ago"),
            (303, "5m3s ago"),
            (3_600, "1h ago"),
            (3_605, "1h ago"),
            (93_784, "1d2h ago"),
            (40 * 86_400, "1mo10d ago"),
        ] {
            assert_eq!(at(seconds), text);
        }
        assert_eq!(since(0, 5), "");
        assert_eq!(until(26_000_000_000, 1_000_000_000), "25s from now");
        assert_eq!((until(0, 5), until(5, 6)), (String::new(), String::new()));
    }

    #[test]
    fn sizes_are_shown_in_a_suitable_unit() {
        assert_eq!(size(0), "0 B");
        assert_eq!(mebibytes(300), "300 MiB");
        assert_eq!(mebibytes(1536), "1.5 GiB");
    }
}
