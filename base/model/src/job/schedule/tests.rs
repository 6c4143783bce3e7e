//! Launch times by hand, and compared with a calendar that looks at every minute.

use std::collections::BTreeSet;

use jiff::Zoned;
use jiff::civil::date;

use super::*;

fn schedule(cron: &str, zone: &str) -> Schedule {
    let config = PeriodicConfig { specs: vec![cron.to_owned()], time_zone: zone.to_owned(), ..Default::default() };
    Schedule::parse(&config).unwrap_or_else(|error| panic!("{error}"))
}

/// The next launches after a time like `2026-03-07T12:00[America/New_York]`, by the clock of its zone.
fn launches(cron: &str, after: &str, count: usize) -> Vec<String> {
    let after: Zoned = after.parse().unwrap();
    let schedule = schedule(cron, after.time_zone().iana_name().unwrap());
    let mut at = Timestamp(i64::try_from(after.timestamp().as_nanosecond()).unwrap());
    let mut found = Vec::new();
    while found.len() < count {
        let Some(next) = schedule.next_after(at) else { break };
        at = next;
        let zoned = Instant::from_nanosecond(next.0.into()).unwrap().to_zoned(after.time_zone().clone());
        found.push(zoned.strftime("%m-%d %H:%M:%S %:z").to_string());
    }
    found
}

#[test]
fn expressions_have_five_six_or_seven_fields() {
    let noon = "2026-12-24T12:00[UTC]";
    for (cron, expected) in [
        ("*/20 * * * *", &["12-24 12:20:00 +00:00", "12-24 12:40:00 +00:00"][..]),
        ("0 9 24 12 ? 2026-2028", &["12-24 09:00:00 +00:00", "12-24 09:00:00 +00:00"]),
        ("*/30 * * * * ? *", &["12-24 12:00:30 +00:00", "12-24 12:01:00 +00:00"]),
        ("0 0 1 1 * */2", &["01-01 00:00:00 +00:00", "01-01 00:00:00 +00:00"]),
        ("0 30 4 * * 1-5 *", &["12-25 04:30:00 +00:00", "12-28 04:30:00 +00:00"]),
        // The last Friday, and the weekday nearest to the 1st.
        ("0 0 * * 5L", &["12-25 00:00:00 +00:00", "01-29 00:00:00 +00:00"]),
        ("0 0 1W * *", &["01-01 00:00:00 +00:00", "02-01 00:00:00 +00:00"]),
        // A day of the month or of the week.
        ("0 0 26 * mon", &["12-26 00:00:00 +00:00", "12-28 00:00:00 +00:00"]),
        ("@weekly", &["12-27 00:00:00 +00:00", "01-03 00:00:00 +00:00"]),
        ("@Hourly", &["12-24 13:00:00 +00:00", "12-24 14:00:00 +00:00"]),
        ("0 0 1 1 * 2027", &["01-01 00:00:00 +00:00"]),
    ] {
        assert_eq!(launches(cron, noon, 2), expected, "{cron}");
    }
    let years = launches("0 0 1 1 * */2", "2027-12-24T12:00[UTC]", 1);
    assert_eq!(years.len(), 1, "even years, as if counted from 1970");
}

#[test]
fn invalid_schedules_are_refused_with_the_reason() {
    for (cron, reason) in [
        ("* * * *", "5 to 7 fields"),
        ("0 0 30 2 *", "no such date"),
        (", * * * *", "empty entries"),
        ("61 * * * *", "not a cron expression"),
        ("@every 5m", "use @yearly"),
        ("@reboot", "use @yearly"),
        ("0 0 * * L", "day of the week"),
        ("a b c d e", "not a cron expression"),
    ] {
        let config = PeriodicConfig { specs: vec![cron.to_owned()], ..Default::default() };
        let error = Schedule::parse(&config).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let config = PeriodicConfig { time_zone: "Mars/Base".to_owned(), ..Default::default() };
    assert!(Schedule::parse(&config).unwrap_err().to_string().contains("\"Mars/Base\" is not a time zone"));
}

#[test]
fn only_syntax_that_earlier_releases_refuse_counts_as_extended() {
    for cron in
        ["0 0 * * Monday", "0 0 1 june *", "? 0 * * *", "5, 0 * * *", "0 *,5 * * *", "0 0 * * 5-0", "0 0 * * 7-2"]
    {
        assert!(schedule(cron, "UTC").has_extended_syntax(), "{cron}");
    }
    for cron in
        ["@daily", "0 0 ? may ?", "0 0 * * fri-sun", "0 0 * * SUN-2", "0 0 * * 0-0", "0 0 * * 1/2", "0 0 * * 7-7"]
    {
        assert!(!schedule(cron, "UTC").has_extended_syntax(), "{cron}");
    }
}

#[test]
fn skipped_times_are_made_up_for_at_the_end_of_the_gap() {
    let before = "2026-03-08T01:45[America/New_York]";
    for (cron, expected) in [
        ("30 2 * * *", ["03-08 03:00:00 -04:00", "03-09 02:30:00 -04:00"]),
        ("*/15 2 * * *", ["03-08 03:00:00 -04:00", "03-09 02:00:00 -04:00"]),
        ("30 * * * *", ["03-08 03:30:00 -04:00", "03-08 04:30:00 -04:00"]),
        ("0 */2 * * *", ["03-08 03:00:00 -04:00", "03-08 04:00:00 -04:00"]),
        ("0 3 * * *", ["03-08 03:00:00 -04:00", "03-09 03:00:00 -04:00"]),
        ("0 2,3 * * *", ["03-08 03:00:00 -04:00", "03-09 02:00:00 -04:00"]),
    ] {
        assert_eq!(launches(cron, before, 2), expected, "{cron}");
    }
}

#[test]
fn repeated_times_count_once_unless_the_hour_is_a_wildcard() {
    let before = "2026-11-01T00:45-04:00[America/New_York]";
    for (cron, expected) in [
        ("30 1 * * *", ["11-01 01:30:00 -04:00", "11-02 01:30:00 -05:00"]),
        ("0,30 1 * * *", ["11-01 01:00:00 -04:00", "11-01 01:30:00 -04:00"]),
        ("30 * * * *", ["11-01 01:30:00 -04:00", "11-01 01:30:00 -05:00"]),
    ] {
        assert_eq!(launches(cron, before, 2), expected, "{cron}");
    }
    let second = "2026-11-01T01:10-05:00[America/New_York]";
    assert_eq!(launches("30 1 * * *", second, 1), ["11-02 01:30:00 -05:00"]);
    assert_eq!(launches("*/30 */1 * * *", second, 1), ["11-01 01:30:00 -05:00"]);
}

/// A schedule as its minutes and hours, for the calendar.
struct Plain {
    cron: &'static str,
    matches: fn(minute: i8, hour: i8) -> bool,
    repeats: bool,
}

const PLAIN: [Plain; 5] = [
    Plain { cron: "30 2 * * *", matches: |minute, hour| (minute, hour) == (30, 2), repeats: false },
    Plain { cron: "*/20 0-3 * * *", matches: |minute, hour| minute % 20 == 0 && hour < 4, repeats: false },
    Plain { cron: "45 * * * *", matches: |minute, _| minute == 45, repeats: true },
    Plain { cron: "0 */2 * * *", matches: |minute, hour| minute == 0 && hour % 2 == 0, repeats: true },
    Plain { cron: "0 23 * * *", matches: |minute, hour| (minute, hour) == (0, 23), repeats: false },
];

/// Looks at every minute from a day before to a day after a change of the clock.
fn by_calendar(plain: &Plain, zone: &TimeZone, change: Instant) -> BTreeSet<Instant> {
    let minute = |offset: i64| change + SignedDuration::from_mins(offset);
    let mut found = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let runs = |clock: DateTime| (plain.matches)(clock.minute(), clock.hour());
    for at in (-1440..1440).map(minute) {
        let clock = zone.to_datetime(at);
        if runs(clock) && (seen.insert(clock) || plain.repeats) {
            found.insert(at);
        }
    }
    let before = zone.to_datetime(minute(0) - SignedDuration::from_secs(1));
    let after = zone.to_datetime(change);
    let mut skipped = before + SignedDuration::from_secs(1);
    let shift = after.duration_since(skipped);
    while skipped < after {
        if runs(skipped) && !runs(skipped + shift) {
            found.insert(change);
        }
        skipped += SignedDuration::from_mins(1);
    }
    found
}

#[test]
fn launches_around_every_kind_of_clock_change_match_a_calendar() {
    let database = TimeZoneDatabase::bundled();
    let mut kinds = BTreeSet::new();
    for name in database.available() {
        let zone = database.get(name.as_str()).unwrap();
        let start = date(1990, 1, 1).to_zoned(TimeZone::UTC).unwrap().timestamp();
        let end = date(2031, 1, 1).to_zoned(TimeZone::UTC).unwrap().timestamp();
        for change in zone.following(start).take_while(|change| change.timestamp() < end) {
            let period = Period::at(change.timestamp(), &zone);
            let clock = zone.to_datetime(change.timestamp());
            if !kinds.insert((period.shift(), clock.time())) {
                continue;
            }
            for plain in &PLAIN {
                let schedule = CronSchedule::parse(plain.cron).unwrap();
                let from = change.timestamp() - SignedDuration::from_hours(24);
                let until = change.timestamp() + SignedDuration::from_hours(24);
                let mut at = from - SignedDuration::from_secs(1);
                let mut found = BTreeSet::new();
                while let Some(next) = schedule.next_after(at, &zone).filter(|next| *next < until) {
                    found.insert(next);
                    at = next;
                }
                let expected = by_calendar(plain, &zone, change.timestamp());
                assert_eq!(found, expected, "{} in {name} around {}", plain.cron, change.timestamp());
            }
        }
    }
    assert!(kinds.len() > 30, "{kinds:?}");
}
