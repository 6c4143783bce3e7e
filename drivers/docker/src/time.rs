//! Timestamps of the engine.

use std::time::SystemTime;

use orch_model::Timestamp;

/// Parses an RFC 3339 timestamp. `None` if it is invalid, or in year 1, which means "never" to the engine.
pub(crate) fn parse(text: &str) -> Option<Timestamp> {
    let time: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok().filter(|nanos| *nanos > 0).map(Timestamp)
}

pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_with_and_without_a_time_zone_are_parsed() {
        for (text, nanos) in [
            ("1970-01-01T00:00:01Z", 1_000_000_000),
            ("2000-02-29T12:00:00.5Z", 951_825_600_500_000_000),
            ("2026-11-22T10:46:46.868420698Z", 1_795_344_406_868_420_698),
            ("2026-11-22T12:16:46.868420698+01:30", 1_795_344_406_868_420_698),
        ] {
            assert_eq!(parse(text), Some(Timestamp(nanos)), "{text}");
        }
    }

    #[test]
    fn invalid_timestamps_and_never_are_none() {
        for text in ["", "0001-01-01T00:00:00Z", "2026-11-22T10:46:46", "2026-11-22T10:46:46.Z", "é026-11-22T10:46:46Z"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
