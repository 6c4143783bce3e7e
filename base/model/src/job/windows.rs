//! The times at which a task with a `schedule` runs.

use super::{PeriodicConfig, Schedule, ScheduleError, TaskScheduleCron};
use crate::time::{Nanos, Timestamp};

/// Within this time there is always the end of a window, because each day has one. A clock change makes a day longer.
const LONGEST_DAY: Nanos = Nanos::from_secs(26 * 3600);

/// The time windows in which a task runs.
#[derive(Debug)]
pub struct TaskWindows {
    starts: Schedule,
    ends: Schedule,
}

impl TaskWindows {
    /// Parses the `cron` block of a schedule.
    pub fn parse(cron: &TaskScheduleCron) -> Result<Self, ScheduleError> {
        let TaskScheduleCron { start, end, timezone } = cron;
        let time_zone = if timezone.is_empty() { "Local" } else { timezone };
        let schedule = |spec: String| -> Result<Schedule, ScheduleError> {
            let config = PeriodicConfig { spec, time_zone: time_zone.to_owned(), ..PeriodicConfig::default() };
            let schedule = Schedule::parse(&config)?;
            // Clients of earlier releases would fail to parse it, and run the task at all times.
            if schedule.has_extended_syntax() {
                let reason = "a task's schedule needs `*` for any value, names like `MON`, and ascending ranges".into();
                return Err(ScheduleError::Cron { text: config.spec, reason });
            }
            Ok(schedule)
        };
        Ok(Self { starts: schedule(start.clone())?, ends: schedule(format!("{end} * * *"))? })
    }

    /// Whether the task runs at this time: its last start is later than the last end.
    pub fn is_open(&self, now: Timestamp) -> bool {
        let mut last_end = now.plus(Nanos(-LONGEST_DAY.0));
        while let Some(end) = self.ends.next_after(last_end).filter(|end| *end <= now) {
            last_end = end;
        }
        // A window may start at the moment at which another one ends.
        let start = self.starts.next_after(last_end.plus(Nanos(-1)));
        start.is_some_and(|start| start <= now)
    }

    /// When the current window ends, or else the next one starts; `None` if there is no further window.
    pub fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        if self.is_open(now) { self.ends.next_after(now) } else { self.starts.next_after(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        let time: jiff::Timestamp = text.parse().unwrap();
        Timestamp(i64::try_from(time.as_nanosecond()).unwrap())
    }

    fn windows(start: &str, end: &str, timezone: &str) -> TaskWindows {
        let cron = TaskScheduleCron { start: start.into(), end: end.into(), timezone: timezone.into() };
        TaskWindows::parse(&cron).unwrap()
    }

    #[test]
    fn a_task_runs_from_the_start_to_the_end_of_its_windows() {
        let office = windows("30 9 * * MON-FRI *", "0 16", "America/New_York");
        let night = windows("0 22 * * * *", "0 6", "UTC");
        for (windows, now, open, next) in [
            // A Friday in winter.
            (&office, "2026-01-09T14:29:59Z", false, "2026-01-09T14:30:00Z"),
            (&office, "2026-01-09T14:30:00Z", true, "2026-01-09T21:00:00Z"),
            (&office, "2026-01-09T20:59:59.5Z", true, "2026-01-09T21:00:00Z"),
            (&office, "2026-01-09T21:00:00Z", false, "2026-01-12T14:30:00Z"),
            (&office, "2026-01-10T15:00:00Z", false, "2026-01-12T14:30:00Z"),
            (&night, "2026-01-09T21:59:59Z", false, "2026-01-09T22:00:00Z"),
            (&night, "2026-01-09T23:00:00Z", true, "2026-01-10T06:00:00Z"),
            (&night, "2026-01-10T05:00:00Z", true, "2026-01-10T06:00:00Z"),
            (&night, "2026-01-10T06:00:00Z", false, "2026-01-10T22:00:00Z"),
        ] {
            assert_eq!(windows.is_open(at(now)), open, "{now}");
            assert_eq!(windows.next_change(at(now)), Some(at(next)), "{now}");
        }
    }

    #[test]
    fn syntax_that_released_clients_cannot_read_is_refused() {
        let cron = TaskScheduleCron { start: "0 8 * * Monday *".into(), end: "0 16".into(), timezone: "UTC".into() };
        assert!(TaskWindows::parse(&cron).unwrap_err().to_string().contains("names like `MON`"));
    }

    #[test]
    fn windows_that_follow_each_other_are_one() {
        let always = windows("0 6 * * * *", "0 6", "UTC");
        for now in ["2026-01-09T05:59:59Z", "2026-01-09T06:00:00Z", "2026-01-09T06:00:01Z"] {
            assert!(always.is_open(at(now)), "{now}");
        }
    }
}
