//! Functions for times and durations. Times are in UTC; layouts are those of Go.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};
use orch_go_syntax::duration;

use super::{FunctionList, exactly, expected, text};
use crate::time_layout;
use crate::value::{EvalError, Value};

pub(super) const CONSUL_TEMPLATE: FunctionList = &[("timestamp", |_, args| match args {
    [] => Ok(Value::text(time_layout::format(&now(), "2006-01-02T15:04:05Z07:00"))),
    [layout] if text(layout)? == "unix" => Ok(Value::text(now().timestamp().as_second().to_string())),
    [layout] => Ok(Value::text(time_layout::format(&now(), text(layout)?))),
    _ => Err("takes at most one layout".into()),
})];

pub(super) const SPRIG: FunctionList = &[
    ("now", |_, args| exactly(args).map(|[]| Value::Time(now().into()))),
    ("date", |_, args| {
        let [layout, at] = exactly(args)?;
        Ok(Value::text(time_layout::format(&time(at)?, text(layout)?)))
    }),
    ("dateInZone", |_, args| {
        let [layout, at, zone] = exactly(args)?;
        let zone = text(zone)?;
        let zone = TimeZone::get(zone).map_err(|_| EvalError(format!("unknown time zone {zone:?}")))?;
        Ok(Value::text(time_layout::format(&time(at)?.with_time_zone(zone), text(layout)?)))
    }),
    ("htmlDate", |_, args| {
        let [at] = exactly(args)?;
        Ok(Value::text(time_layout::format(&time(at)?, "2006-01-02")))
    }),
    ("unixEpoch", |_, args| {
        let [at] = exactly(args)?;
        Ok(Value::text(time(at)?.timestamp().as_second().to_string()))
    }),
    ("toDate", |_, args| {
        let [layout, s] = exactly(args)?;
        time_layout::parse(text(layout)?, text(s)?).map(|at| Value::Time(at.into()))
    }),
    ("ago", |_, args| {
        let [at] = exactly(args)?;
        let seconds = now().timestamp().as_second().saturating_sub(time(at)?.timestamp().as_second());
        Ok(duration_text(seconds))
    }),
    ("duration", |_, args| {
        let [seconds] = exactly(args)?;
        let seconds = match seconds {
            Value::Int(seconds) => *seconds,
            value => text(value)?.parse().map_err(|_| expected("a number of seconds", value))?,
        };
        Ok(duration_text(seconds))
    }),
    ("dateModify", |_, args| add_duration(args)),
    ("date_modify", |_, args| add_duration(args)),
];

fn now() -> Zoned {
    Timestamp::now().to_zoned(TimeZone::UTC)
}

fn duration_text(seconds: i64) -> Value {
    Value::text(duration::format(seconds.saturating_mul(1_000_000_000)))
}

/// A time argument: a time or Unix seconds.
fn time(value: &Value) -> Result<Zoned, EvalError> {
    match value {
        Value::Time(at) => Ok(at.with_time_zone(TimeZone::UTC)),
        Value::Numeral(_) if let Some(seconds) = value.as_int() => time(&Value::Int(seconds)),
        Value::Int(seconds) => Timestamp::from_second(*seconds)
            .map(|at| at.to_zoned(TimeZone::UTC))
            .map_err(|_| EvalError(format!("{seconds} seconds since 1970 are out of range"))),
        value => Err(expected("a time or a number of seconds", value)),
    }
}

fn add_duration(args: &[Value]) -> Result<Value, EvalError> {
    let [by, at] = exactly(args)?;
    let by = text(by)?;
    let at = time(at)?;
    let result = duration::parse(by).ok().and_then(|by| at.checked_add(SignedDuration::from_nanos(by)).ok());
    result
        .map(|at| Value::Time(at.into()))
        .ok_or_else(|| EvalError(format!("cannot add {by:?} to the time: use a duration such as \"-1h30m\"")))
}

/// The methods of Go's `time.Time` without arguments.
pub(super) fn field(at: &Zoned, name: &str) -> Option<Value> {
    let number = match name {
        "Unix" => at.timestamp().as_second(),
        "UnixMilli" => at.timestamp().as_millisecond(),
        "UnixNano" => i64::try_from(at.timestamp().as_nanosecond()).ok()?,
        "Year" => at.year().into(),
        "Day" => at.day().into(),
        "YearDay" => at.day_of_year().into(),
        "Hour" => at.hour().into(),
        "Minute" => at.minute().into(),
        "Second" => at.second().into(),
        "Month" => return Some(Value::text(time_layout::format(at, "January"))),
        "Weekday" => return Some(Value::text(time_layout::format(at, "Monday"))),
        "UTC" => return Some(Value::Time(at.with_time_zone(TimeZone::UTC).into())),
        "String" => return Some(Value::text(time_layout::default_text(at))),
        _ => return None,
    };
    Some(Value::Int(number))
}
