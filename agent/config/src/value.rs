//! Typed values of keys, from configuration files or flags.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_hcl::BodyReader;

use crate::keys::Kind;

/// A typed value of a key.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SettingValue {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Duration(Duration),
    Bytes(u64),
    List(Vec<String>),
    Map(BTreeMap<String, String>),
}

impl SettingValue {
    /// Whether the value is other than false, zero or empty.
    pub(crate) fn is_set(&self) -> bool {
        match self {
            Self::Bool(flag) => *flag,
            Self::Int(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Duration(duration) => !duration.is_zero(),
            Self::Bytes(bytes) => *bytes != 0,
            Self::List(list) => !list.is_empty(),
            Self::Map(map) => !map.is_empty(),
        }
    }

    /// Formats the value for `/v1/agent/self`.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Bool(flag) => (*flag).into(),
            Self::Int(number) => (*number).into(),
            Self::Float(number) => (*number).into(),
            Self::Text(text) => text.clone().into(),
            Self::Duration(duration) => {
                orch_hcl::duration::format(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)).into()
            }
            Self::Bytes(bytes) => (*bytes).into(),
            Self::List(list) => list.clone().into(),
            Self::Map(map) => {
                map.iter().map(|(key, value)| (key.clone(), serde_json::Value::from(value.clone()))).collect()
            }
        }
    }

    /// Like [`Self::to_json`], but texts whose name says that they are secret are replaced, and all headers of requests.
    pub(crate) fn to_json_without_secrets(&self, path: &str) -> serde_json::Value {
        const REDACTED: &str = "<redacted>";
        let is_secret = |name: &str| {
            let name = name.to_ascii_lowercase();
            ["token", "secret", "password", "passwd", "encrypt", "auth", "api_key", "hmac"]
                .iter()
                .any(|word| name.contains(word))
        };
        match self {
            Self::Text(text) if !text.is_empty() && is_secret(path) => REDACTED.into(),
            Self::Map(map) => {
                let shown = |(key, value): (&String, &String)| {
                    let value =
                        if is_secret(key) || path.ends_with(".headers") { REDACTED.to_owned() } else { value.clone() };
                    (key.clone(), serde_json::Value::from(value))
                };
                map.iter().map(shown).collect()
            }
            _ => self.to_json(),
        }
    }

    /// Reads the attribute `name`. Errors are added to the diagnostics of the reader.
    pub(crate) fn read(body: &mut BodyReader<'_>, name: &str, kind: Kind) -> Option<Self> {
        match kind {
            Kind::Bool => match body.opt_value(name)?.to_text().as_deref() {
                // Like Go's `strconv.ParseBool`.
                Some("1" | "t" | "T" | "TRUE" | "True") => Some(Self::Bool(true)),
                Some("0" | "f" | "F" | "FALSE" | "False") => Some(Self::Bool(false)),
                _ => body.opt_bool(name).map(Self::Bool),
            },
            Kind::Int => body.opt_i64(name).map(Self::Int),
            Kind::Float => body.opt_f64(name).map(Self::Float),
            Kind::Text => body.opt_string(name).map(Self::Text),
            Kind::List => match body.opt_value(name)? {
                // HCL 1 accepts a single value for a list of one.
                value if value.as_list().is_none() && value.as_map().is_none() => {
                    Some(Self::List(vec![value.to_text()?.into_owned()]))
                }
                _ => body.opt_string_list(name).map(Self::List),
            },
            Kind::Map => body.opt_string_map_or_block(name).map(Self::Map),
            // Generated files write this for a key without a value.
            Kind::Duration | Kind::Bytes if body.opt_value(name)?.to_text().is_some_and(|text| text.is_empty()) => None,
            Kind::Duration => {
                let nanos = body.opt_duration_ns(name)?;
                match u64::try_from(nanos) {
                    Ok(nanos) => Some(Self::Duration(Duration::from_nanos(nanos))),
                    Err(_) => {
                        body.error(body.place_of(name), format!("`{name}` must not be negative"));
                        None
                    }
                }
            }
            Kind::Bytes => {
                let text = body.opt_string(name)?;
                match Self::parse(&text, kind) {
                    Ok(value) => Some(value),
                    Err(message) => {
                        body.error(body.place_of(name), format!("`{name}` {message}"));
                        None
                    }
                }
            }
        }
    }

    /// Parses the value of a flag, which holds one element of a list or map.
    pub(crate) fn parse(text: &str, kind: Kind) -> Result<Self, String> {
        match kind {
            Kind::Bool => match text {
                "true" | "1" | "" => Ok(Self::Bool(true)),
                "false" | "0" => Ok(Self::Bool(false)),
                _ => Err(format!("must be true or false, not \"{text}\"")),
            },
            Kind::Int => text.parse().map(Self::Int).map_err(|_| format!("must be an integer, not \"{text}\"")),
            Kind::Float => text.parse().map(Self::Float).map_err(|_| format!("must be a number, not \"{text}\"")),
            Kind::Text => Ok(Self::Text(text.to_owned())),
            Kind::List => Ok(Self::List(vec![text.to_owned()])),
            Kind::Map => {
                let (key, value) = text.split_once('=').ok_or_else(|| format!("must be key=value, not \"{text}\""))?;
                Ok(Self::Map(BTreeMap::from([(key.trim().to_owned(), value.to_owned())])))
            }
            Kind::Duration => orch_hcl::duration::parse(text)
                .ok()
                .and_then(|nanos| u64::try_from(nanos).ok())
                .map(|nanos| Self::Duration(Duration::from_nanos(nanos)))
                .ok_or_else(|| format!("must be a duration such as \"30s\", not \"{text}\"")),
            Kind::Bytes => orch_hcl::size::parse(text)
                .map(Self::Bytes)
                .ok_or_else(|| format!("must be a size such as \"10MB\" or \"1GiB\", not \"{text}\"")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_can_have_decimal_and_binary_units() {
        for (text, bytes) in [("10", 10), ("1M", 1_000_000), ("2 MiB", 2 << 20), ("1gb", 1_000_000_000)] {
            assert_eq!(SettingValue::parse(text, Kind::Bytes), Ok(SettingValue::Bytes(bytes)), "{text}");
        }
        for text in ["", "M", "1X", "99999999999999999999", "-1"] {
            assert!(SettingValue::parse(text, Kind::Bytes).is_err(), "{text}");
        }
    }

    #[test]
    fn an_invalid_flag_names_the_expected_value() {
        let error = SettingValue::parse("soon", Kind::Duration).unwrap_err();
        assert_eq!(error, "must be a duration such as \"30s\", not \"soon\"");
        assert_eq!(SettingValue::parse("a=b=c", Kind::Map), Ok(SettingValue::Map([("a".into(), "b=c".into())].into())));
    }
}
