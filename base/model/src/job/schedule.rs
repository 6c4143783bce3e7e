//! When a periodic job is launched.
//!
//! Cron expressions are matched against the clock on the wall of the job's time zone. Where that clock is changed:
//! - A time that is skipped in spring is made up for at the end of the gap, unless the job is launched at the time that
//!   the clock then shows instead: `30 2 * * *` runs at 3:00, `30 * * * *` only at 3:30.
//! - A time that comes twice in autumn counts once, unless the hour is `*` or `*/n`.

mod fields;

use croner::Cron;
use croner::parser::CronParser;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp as Instant};

use self::fields::CronFields;
use super::PeriodicConfig;
use crate::time::Timestamp;

/// The launch times of a periodic job.
#[derive(Debug)]
pub struct Schedule {
    crons: Vec<CronSchedule>,
    zone: TimeZone,
}

/// Why a schedule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error("{text:?} is not a cron expression: {reason}")]
    Cron { text: String, reason: String },
    #[error("{0:?} is not a time zone: use a name like \"Europe/Berlin\", or \"UTC\"")]
    Zone(String),
}

impl Schedule {
    /// Parses the cron expressions and the time zone of a job, both of which must be valid.
    pub fn parse(config: &PeriodicConfig) -> Result<Self, ScheduleError> {
        let texts = config.specs.iter().chain([&config.spec]).filter(|text| !text.is_empty());
        let crons = texts.map(|text| CronSchedule::parse(text)).collect::<Result<_, _>>()?;
        Ok(Self { crons, zone: parse_zone(&config.time_zone)? })
    }

    /// Whether an expression has syntax that releases before rules 9 refuse, such as `Monday`.
    pub fn has_extended_syntax(&self) -> bool {
        self.crons.iter().any(|cron| cron.has_extended_syntax)
    }

    /// The first launch after `after`, on a full second; `None` if there is no further one.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        let after = Instant::from_nanosecond(after.0.into()).ok()?;
        let next = self.crons.iter().filter_map(|cron| cron.next_after(after, &self.zone)).min()?;
        i64::try_from(next.as_nanosecond()).ok().map(Timestamp)
    }
}

/// The first field that is wrong by itself.
fn wrong_field<'t>(parser: &CronParser, fields: &'t str) -> Option<(&'static str, &'t str)> {
    const NAMES: [&str; 7] = ["second", "minute", "hour", "day of the month", "month", "day of the week", "year"];
    let given: Vec<&str> = fields.split_whitespace().collect();
    // With five fields, there is no second.
    let names = NAMES.into_iter().skip(usize::from(given.len() < 6));
    names.zip(given.iter().copied()).enumerate().find_map(|(at, found)| {
        let alone: Vec<&str> = (0..given.len()).map(|other| if other == at { found.1 } else { "*" }).collect();
        parser.parse(&alone.join(" ")).is_err().then_some(found)
    })
}

/// The time zone of that name. The database is part of the program, so that all servers agree.
fn parse_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    match name {
        "" | "UTC" => Ok(TimeZone::UTC),
        "Local" => Ok(TimeZone::system()),
        _ => TimeZoneDatabase::bundled().get(name).map_err(|_| ScheduleError::Zone(name.to_owned())),
    }
}

/// One cron expression.
#[derive(Debug)]
struct CronSchedule {
    cron: Cron,
    /// Whether the hour is `*` or `*/n`, so that the job follows elapsed time.
    repeats: bool,
    has_extended_syntax: bool,
}

/// A period in which the zone has one offset from UTC.
#[derive(Debug, Clone, Copy)]
struct Period {
    start: Instant,
    /// The offset before `start`.
    before: Offset,
    offset: Offset,
    end: Option<Instant>,
}

impl Period {
    fn at(time: Instant, zone: &TimeZone) -> Self {
        let next = time.checked_add(SignedDuration::from_nanos(1)).unwrap_or(time);
        let start = zone.preceding(next).next().map_or(Instant::MIN, |change| change.timestamp());
        let last = start.checked_sub(SignedDuration::from_secs(1)).unwrap_or(Instant::MIN);
        let end = zone.following(time).next().map(|change| change.timestamp());
        Self { start, before: zone.to_offset(last), offset: zone.to_offset(time), end }
    }

    /// By how much the clock was put forward at the start; negative if it was put back.
    fn shift(&self) -> SignedDuration {
        SignedDuration::from_secs((self.offset.seconds() - self.before.seconds()).into())
    }
}

impl CronSchedule {
    fn parse(text: &str) -> Result<Self, ScheduleError> {
        let invalid = |reason: String| ScheduleError::Cron { text: text.to_owned(), reason };
        let CronFields { text: fields, has_extended_syntax } =
            CronFields::parse(text).map_err(|reason| invalid(reason.to_owned()))?;
        let parser = CronParser::builder().sloppy_ranges(true).build();
        let cron = parser.parse(&fields).map_err(|error| match wrong_field(&parser, &fields) {
            Some((name, field)) => invalid(format!("{field:?} is not a valid {name}")),
            None => invalid(error.to_string()),
        })?;
        let repeats = cron.pattern.hours.from_wildcard;
        let cron = Self { cron, repeats, has_extended_syntax };
        if cron.next_match(DateTime::constant(1970, 1, 1, 0, 0, 0, 0)).is_none() {
            return Err(invalid("there is no such date".to_owned()));
        }
        Ok(cron)
    }

    fn next_after(&self, after: Instant, zone: &TimeZone) -> Option<Instant> {
        let mut from = Instant::from_second(after.as_second().checked_add(1)?).ok()?;
        loop {
            let period = Period::at(from, zone);
            if from == period.start && self.has_skipped(&period) {
                return Some(from);
            }
            let next = self.next_in(&period, from)?;
            match period.end {
                Some(end) if next >= end => from = end,
                Some(_) | None => return Some(next),
            }
        }
    }

    /// The next match of the clock, if the zone kept the offset of `period` for ever.
    fn next_in(&self, period: &Period, from: Instant) -> Option<Instant> {
        let mut clock = period.offset.to_datetime(from);
        let shift = period.shift();
        if shift.is_negative() && !self.repeats {
            let second_time_until = period.before.to_datetime(period.start);
            clock = clock.max(second_time_until);
        }
        period.offset.to_timestamp(self.next_match(clock)?).ok()
    }

    /// Whether the clock skipped a launch at the start of `period`.
    fn has_skipped(&self, period: &Period) -> bool {
        let shift = period.shift();
        let mut clock = period.before.to_datetime(period.start);
        let end = period.offset.to_datetime(period.start);
        while let Some(skipped) = self.next_match(clock).filter(|next| *next < end) {
            let shown_instead = skipped.checked_add(shift);
            if !shown_instead.is_ok_and(|shown| self.cron.is_time_matching(&shown).unwrap_or_default()) {
                return true;
            }
            let Ok(next) = skipped.checked_add(SignedDuration::from_secs(1)) else { return false };
            clock = next;
        }
        false
    }

    /// The first match at `from` or later, by the clock.
    fn next_match(&self, from: DateTime) -> Option<DateTime> {
        self.cron.find_next_occurrence(&from, true).ok()
    }
}

#[cfg(test)]
mod tests;
