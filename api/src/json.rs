//! Times and bytes in the JSON of the API.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use orch_model::Timestamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A point in time as the API prints it: RFC 3339 with nanoseconds in UTC, `null` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Time(pub Timestamp);

impl Time {
    /// The text, or `None` for no point in time.
    pub fn text(self) -> Option<String> {
        if self.0.is_none() {
            return None;
        }
        jiff::Timestamp::from_nanosecond(i128::from(self.0.0)).ok().map(|time| time.to_string())
    }
}

impl From<Timestamp> for Time {
    fn from(time: Timestamp) -> Self {
        Self(time)
    }
}

impl JsonSchema for Time {
    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["string", "null"], "format": "date-time" })
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(Self::default()) };
        if text.is_empty() || text.starts_with("0001-01-01T00:00:00") {
            return Ok(Self::default());
        }
        let time: jiff::Timestamp = text.parse().map_err(D::Error::custom)?;
        i64::try_from(time.as_nanosecond()).map(|nanos| Self(Timestamp(nanos))).map_err(D::Error::custom)
    }
}

/// Bytes, as standard base64.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Blob(pub Bytes);

impl fmt::Display for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(&self.0))
    }
}

impl JsonSchema for Blob {
    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "contentEncoding": "base64" })
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        STANDARD.encode(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(|bytes| Self(bytes.into())).map_err(D::Error::custom)
    }
}

orch_go_json::plain_fields!(Time, Blob);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc3339_in_utc_and_null_when_there_is_none() {
        let time = Time(Timestamp(1_893_456_000_100_000_000));
        assert_eq!(serde_json::to_string(&time).unwrap(), "\"2030-01-01T00:00:00.1Z\"");
        assert_eq!(serde_json::to_string(&Time::default()).unwrap(), "null");
        assert_eq!(serde_json::from_str::<Time>("\"2030-01-01T00:00:00.1Z\"").unwrap(), time);
        assert_eq!(serde_json::from_str::<Time>("\"0001-01-01T00:00:00Z\"").unwrap(), Time::default());
        assert!(serde_json::from_str::<Time>("\"yesterday\"").is_err());
    }

    #[test]
    fn bytes_are_standard_base64() {
        let blob = Blob(Bytes::from_static(b"hello\n"));
        assert_eq!(serde_json::to_string(&blob).unwrap(), "\"aGVsbG8K\"");
        assert_eq!(serde_json::from_str::<Blob>("\"aGVsbG8K\"").unwrap(), blob);
    }
}
