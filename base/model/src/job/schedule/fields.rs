//! Nomad's cron expressions, rewritten for croner.

/// An expression with seven fields, from second to year.
pub(super) struct CronFields {
    pub(super) text: String,
    /// Whether it was written in a way that releases before rules 9 refuse.
    pub(super) has_extended_syntax: bool,
}

const DAY: usize = 3;
const MONTH: usize = 4;
const WEEKDAY: usize = 5;

const MONTHS: &str = "JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER";
const WEEKDAYS: &str = "SUNDAY MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY";

impl CronFields {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let given = seven_fields(text)?;
        let mut fields: Vec<String> = given.iter().enumerate().map(|(at, field)| basic_syntax(at, field)).collect();
        if fields.iter().any(String::is_empty) {
            return Err("a list has only empty entries");
        }
        let has_extended_syntax = fields.iter().zip(&given).any(|(basic, given)| !basic.eq_ignore_ascii_case(given));
        if let [.., weekday, year] = fields.as_mut_slice() {
            if weekday.starts_with('+') || weekday == "L" {
                return Err("the day of the week is invalid");
            }
            *weekday = weekday.split(',').map(until_saturday).collect::<Vec<_>>().join(",");
            // Steps of years count from 1970.
            *year = year.replace("*/", "1970-2099/");
        }
        Ok(Self { text: fields.join(" "), has_extended_syntax })
    }
}

/// Nomad's expressions have five fields (from minute to weekday), six (and a year) or seven (and a second in front).
fn seven_fields(text: &str) -> Result<Vec<&str>, &'static str> {
    let text = match text.trim().to_ascii_lowercase().as_str() {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        other if other.starts_with('@') => return Err("use @yearly, @monthly, @weekly, @daily or @hourly"),
        _ => text,
    };
    let fields: Vec<&str> = text.split_whitespace().collect();
    match fields.len() {
        5 => Ok([&["0"][..], &fields[..], &["*"][..]].concat()),
        6 => Ok([&["0"][..], &fields[..]].concat()),
        7 => Ok(fields),
        _ => Err("it needs 5 to 7 fields"),
    }
}

/// The field at position `at`, without the syntax that only Nomad reads: full names, `?` anywhere, `*` or nothing in a
/// list.
fn basic_syntax(at: usize, field: &str) -> String {
    let mut field = field.to_ascii_uppercase();
    if field == "?" && [DAY, WEEKDAY].contains(&at) {
        return field;
    }
    let names = match at {
        MONTH => MONTHS,
        WEEKDAY => WEEKDAYS,
        _ => "",
    };
    for name in names.split_whitespace() {
        field = field.replace(name, name.get(..3).unwrap_or(name));
    }
    let entries: Vec<&str> = field.split(',').filter(|entry| !entry.is_empty()).collect();
    if entries.iter().any(|entry| ["*", "?"].contains(entry)) {
        return "*".to_owned();
    }
    let entry = |entry: &str| if at == WEEKDAY { ascending_weekdays(entry) } else { entry.to_owned() };
    entries.into_iter().map(entry).collect::<Vec<_>>().join(",")
}

/// Sunday is both 0 and 7, at either end of a range: `5-0` is `5-7`, and `7-2` is `0-2`.
fn ascending_weekdays(entry: &str) -> String {
    let (range, step) = entry.split_at(entry.find('/').unwrap_or(entry.len()));
    let Some((start, end)) = range.split_once('-') else { return entry.to_owned() };
    let is_sunday = |day: &str| day == "SUN" || matches!(day.parse::<u8>(), Ok(0 | 7));
    match (start.parse::<u8>(), end.parse::<u8>()) {
        (Ok(7), _) if !is_sunday(end) => format!("0-{end}{step}"),
        (_, Ok(0)) if !is_sunday(start) => format!("{start}-7{step}"),
        _ => entry.to_owned(),
    }
}

/// Ends a step such as `1/2` on Saturday. croner would go on to 7, which is Sunday again.
fn until_saturday(entry: &str) -> String {
    match entry.split_once('/') {
        Some((start, step)) if start.parse::<u8>() == Ok(7) => format!("0-6/{step}"),
        Some((start, step)) if !start.is_empty() && start.chars().all(|c| c.is_ascii_alphanumeric()) => {
            format!("{start}-6/{step}")
        }
        Some(_) | None => entry.to_owned(),
    }
}
