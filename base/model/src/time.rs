//! Timestamps and durations in nanoseconds.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use orch_go_syntax::duration::InvalidDuration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// Time in nanoseconds since the Unix epoch; 0 for "never" or "not yet".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// "Never" or "not yet".
    pub const NONE: Self = Self(0);

    pub const fn is_none(self) -> bool {
        self.0 == 0
    }

    /// Adds a duration. Saturates on overflow.
    #[must_use]
    pub const fn plus(self, by: Nanos) -> Self {
        Self(self.0.saturating_add(by.0))
    }

    /// The same moment after the clock has stepped. [`Self::NONE`] stays.
    #[must_use]
    pub const fn moved(self, step: Nanos) -> Self {
        if self.is_none() { self } else { self.plus(step) }
    }

    /// Time since `earlier`; negative if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Nanos {
        Nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A time before 1970 becomes [`Timestamp::NONE`].
impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        Self(Nanos::from(time.duration_since(UNIX_EPOCH).unwrap_or_default()).0)
    }
}

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        UNIX_EPOCH + time.since(Timestamp::NONE).to_std()
    }
}

/// A duration in nanoseconds. Can be negative, because submitted jobs may contain negative durations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize)]
#[serde(transparent)]
pub struct Nanos(pub i64);

impl Nanos {
    pub const ZERO: Self = Self(0);

    pub const fn from_secs(secs: i64) -> Self {
        Self(secs.saturating_mul(1_000_000_000))
    }

    pub const fn from_millis(millis: i64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Parses Go's syntax, or whole days such as `7d`, for which Go has no unit.
    pub fn parse_with_days(text: &str) -> Option<Self> {
        match text.strip_suffix('d') {
            Some(days) => days.parse::<u32>().ok().map(|days| Self::from_secs(i64::from(days) * 86_400)),
            None => text.parse().ok(),
        }
    }

    /// Its length in the largest unit of which it has at least two, such as `5 hours`. Jitter rarely changes that text.
    pub fn rough(self) -> String {
        let seconds = (self.0 / 1_000_000_000).abs();
        let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
        let (size, unit) = units.into_iter().find(|(size, _)| 10 * seconds >= 18 * size).unwrap_or((1, "seconds"));
        format!("{} {unit}", (seconds + size / 2) / size)
    }

    /// As the difference of one clock from another: `5 hours ahead of`, or `5 hours behind`.
    pub fn as_skew(self) -> String {
        format!("{} {}", self.rough(), if self < Self::ZERO { "behind" } else { "ahead of" })
    }

    /// Converts to a `Duration`, negative ones to zero.
    pub fn to_std(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }
}

impl From<Duration> for Nanos {
    fn from(duration: Duration) -> Self {
        Self(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl fmt::Display for Nanos {
    /// Formats as Go does: `1h30m0s`, `1.5s`, `250ms`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&orch_go_syntax::duration::format(self.0))
    }
}

impl FromStr for Nanos {
    type Err = InvalidDuration;

    /// Parses Go's syntax: `1h30m`, `1.5s`, `250ms`, `-5s`.
    fn from_str(text: &str) -> Result<Self, InvalidDuration> {
        orch_go_syntax::duration::parse(text).map(Self)
    }
}

impl JsonSchema for Nanos {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Duration in nanoseconds. Requests may also contain a string such as \"1m30s\".",
            "type": ["integer", "string"],
        })
    }
}

impl<'de> Deserialize<'de> for Nanos {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(NanosVisitor)
        } else {
            i64::deserialize(deserializer).map(Self)
        }
    }
}

struct NanosVisitor;

impl Visitor<'_> for NanosVisitor {
    type Value = Nanos;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nanoseconds as an integer, or a duration such as \"30s\"")
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Nanos, E> {
        Ok(Nanos(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Nanos, E> {
        i64::try_from(value).map(Nanos).map_err(|_| E::custom("duration out of range"))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Nanos, E> {
        #[expect(clippy::cast_possible_truncation, reason = "checked to be whole and in range")]
        if value.fract() == 0.0 && value.abs() < 9.0e18 {
            Ok(Nanos(value as i64))
        } else {
            Err(E::custom(format!("{value} is not a whole number of nanoseconds")))
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Nanos, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Nanos, E> {
        Ok(Nanos::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_durations_are_integers_or_strings() {
        assert_eq!(serde_json::from_str::<Nanos>("5").unwrap(), Nanos(5));
        assert_eq!(serde_json::from_str::<Nanos>("\"1s\"").unwrap(), Nanos::from_secs(1));
        assert!(serde_json::from_str::<Nanos>("1.5").is_err());
        assert!(serde_json::from_str::<Nanos>("\"1\"").is_err());
    }
}
