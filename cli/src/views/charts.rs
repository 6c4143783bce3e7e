//! The curves of a job, as lines of block characters.

use orch_api::timeline::{Curves, Stats};
use orch_model::Nanos;

use crate::output::{Style, Table, duration, printable, time, time_nanos};

/// With the other columns, a line fits 100 characters.
const MAX_WIDTH: usize = 60;

/// From zero to the highest value.
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// A time that no node has measured.
const UNKNOWN: char = '·';

/// A table shows an empty cell as `<none>`.
const BLANK: &str = " ";

pub(crate) fn render(stats: &Stats, style: Style) -> String {
    let missing = stats.missing.iter().map(|node| format!("Missing: node {:?} {}", node.name, node.reason));
    let missing: String = missing.map(|line| style.yellow(&printable(line)) + "\n").collect();
    let Some(first) = stats.total.cpu.iter().position(Option::is_some) else {
        let why = if missing.is_empty() { ". Nodes measure running tasks every 30 seconds" } else { "" };
        return format!("Nothing was measured in this time{why}\n{missing}");
    };
    // The time before the first point would leave no room for a job that is a few minutes old.
    let points = stats.total.cpu.len() - first;
    let scale = Scale { first, points_per_column: points.div_ceil(MAX_WIDTH) };
    let step = Nanos::from_secs(stats.step_seconds.into()).0;
    let start = stats.start.0.0 + step * i64::try_from(first).unwrap_or(0);
    let column_seconds = i64::from(stats.step_seconds) * i64::try_from(scale.points_per_column).unwrap_or(1);

    let mut versions = vec![' '; points.div_ceil(scale.points_per_column)];
    for change in &stats.changes {
        let column = usize::try_from((change.time.0.0 - start) / Nanos::from_secs(column_seconds).0).unwrap_or(0);
        let column = column.min(versions.len() - 1);
        versions[column] = '^';
    }
    let mut text = format!("Since {}; a column is {}\n", time_nanos(start), duration(column_seconds));
    for group in &stats.groups {
        let mut table = scale.table(&group.name, &group.curves);
        if !stats.changes.is_empty() {
            table.row(["Versions".to_owned(), BLANK.to_owned(), BLANK.to_owned(), versions.iter().collect()]);
        }
        text.push_str(&format!("\n{}", table.render(style)));
    }
    let mut changes = Table::new(["Version", "Submitted", "Deployment", "Change"]);
    for change in &stats.changes {
        let status = change.status.map_or("-", |status| status.as_str());
        changes.row([&change.version.to_string(), &time(change.time), status, &change.summary]);
    }
    for section in [if changes.is_empty() { String::new() } else { changes.render(style) }, missing] {
        text.extend((!section.is_empty()).then(|| format!("\n{section}")));
    }
    text
}

/// How the points of curves become columns.
#[derive(Debug, Clone, Copy)]
struct Scale {
    first: usize,
    points_per_column: usize,
}

impl Scale {
    fn table(self, group: &str, curves: &Curves) -> Table {
        let mut table = Table::new([&format!("Group {group:?}"), "Now", "Highest", "Past"]);
        let has_requests = curves.requests.iter().flatten().any(|rate| *rate > 0.0);
        let of_requests = [
            ("Requests", &curves.requests, "/s"),
            ("Errors", &curves.errors, "/s"),
            ("Latency p50", &curves.median_ms, " ms"),
            ("Latency p95", &curves.p95_ms, " ms"),
        ];
        let of_tasks = [("CPU", &curves.cpu, " MHz"), ("Memory", &curves.memory_mb, " MiB")];
        // Latency is unknown without requests, so its last value may be from long ago.
        let newest = curves.cpu.iter().rposition(Option::is_some).filter(|newest| newest + 2 >= curves.cpu.len());
        for (name, curve, unit) in of_requests.into_iter().filter(|_| has_requests).chain(of_tasks) {
            let shown =
                |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{}{unit}", number(value)));
            let now = newest.and_then(|newest| *curve.get(newest)?);
            table.row([name.to_owned(), shown(now), shown(highest(curve)), self.line(curve)]);
        }
        let restarts: f64 = curves.restarts.iter().flatten().sum();
        table.row([
            "Restarts".to_owned(),
            format!("{restarts:.0} in all"),
            BLANK.to_owned(),
            self.line(&curves.restarts),
        ]);
        table
    }

    /// A column has the highest of its points, so that a short peak stays visible.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
    fn line(self, curve: &[Option<f64>]) -> String {
        let top = highest(curve).unwrap_or(0.0);
        // Only zero gets the lowest block.
        let block = |value: f64| BLOCKS[((value / top * 7.0).ceil() as usize).min(7)];
        let columns = curve.get(self.first..).unwrap_or_default().chunks(self.points_per_column);
        columns.map(|points| highest(points).map_or(UNKNOWN, block)).collect()
    }
}

fn highest(points: &[Option<f64>]) -> Option<f64> {
    points.iter().flatten().copied().reduce(f64::max)
}

fn number(value: f64) -> String {
    let decimals = match value {
        0.0 | 10.0.. => 0,
        1.0.. => 1,
        0.01.. => 2,
        _ => 4,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use orch_api::timeline::{GroupCurves, JobChange, MissingNode};
    use orch_model::Timestamp;

    use super::*;

    #[test]
    fn a_chart_shows_gaps_peaks_versions_and_missing_nodes() {
        let curve = vec![None, Some(0.0), Some(1.0), None, Some(70.0), Some(35.0)];
        let curves = Curves { cpu: curve.clone(), memory_mb: curve.clone(), restarts: curve, ..Curves::default() };
        let stats = Stats {
            disk_mb: Vec::new(),
            start: Timestamp(Nanos::from_secs(3000).0).into(),
            step_seconds: 30,
            total: curves.clone(),
            groups: vec![GroupCurves { name: "web".into(), curves, ..GroupCurves::default() }],
            changes: vec![JobChange { time: Timestamp(Nanos::from_secs(3125).0).into(), ..JobChange::default() }],
            missing: vec![MissingNode { name: "n2".into(), reason: "is down".into(), ..MissingNode::default() }],
        };
        let text = render(&stats, Style::Plain);
        let lines: Vec<_> = text.lines().map(str::trim_end).collect();
        assert_eq!(lines[3], "CPU          35 MHz      70 MHz   ▁▂·█▅", "{text}");
        assert_eq!(lines[6], "Versions                             ^", "{text}");
        assert_eq!(lines.last(), Some(&"Missing: node \"n2\" is down"));
    }
}
