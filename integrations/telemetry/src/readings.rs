//! Gauges that are read on demand, and their form for Prometheus.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use metrics::Unit;
use orch_model::Job;

/// The labels of a series; cheap to clone. Their order is Nomad's, because statsd joins the values into the name.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels(Arc<[(&'static str, String)]>);

impl Labels {
    pub fn new<'v>(pairs: impl IntoIterator<Item = (&'static str, &'v str)>) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name, value.to_owned())).collect())
    }

    /// `pairs`, and for a dispatched or periodic child also the labels that name its parent and its run.
    pub fn of_job<'v>(job: &'v Job, pairs: impl IntoIterator<Item = (&'static str, &'v str)>) -> Self {
        let parent = Some(("parent_id", job.parent_id.as_str())).filter(|(_, id)| !id.is_empty());
        let own = parent.and_then(|(_, parent)| job.id.as_str().strip_prefix(parent)).unwrap_or_default();
        let dispatch = own.strip_prefix("/dispatch-").map(|id| ("dispatch_id", id));
        let launch = own.strip_prefix("/periodic-").map(|id| ("periodic_id", id));
        Self::new(pairs.into_iter().chain(parent).chain(dispatch).chain(launch))
    }

    /// These labels with one more at the end.
    #[must_use]
    pub fn and(&self, name: &'static str, value: &str) -> Self {
        Self::new(self.iter().chain([(name, value)]))
    }

    /// The value of a label; empty if it is missing.
    pub fn get(&self, name: &str) -> &str {
        self.iter().find(|(own, _)| *own == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }
}

/// The present values of some gauges, by their names with dots.
#[derive(Debug, Clone, Default)]
pub struct Readings(BTreeMap<&'static str, Family>);

#[derive(Debug, Clone, Default)]
struct Family {
    help: &'static str,
    series: Vec<(Labels, f64)>,
}

impl Readings {
    /// Takes the descriptions from a table of name, unit and meaning.
    pub fn describe(&mut self, gauges: &[(&'static str, Unit, &'static str)]) {
        for (name, _, help) in gauges {
            self.0.entry(name).or_default().help = help;
        }
    }

    pub fn add(&mut self, name: &'static str, labels: &Labels, value: f64) {
        self.0.entry(name).or_default().series.push((labels.clone(), value));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &Labels, f64)> {
        self.0.iter().flat_map(|(name, family)| family.series.iter().map(|(labels, value)| (*name, labels, *value)))
    }

    /// The text format of Prometheus. With `host`, each series has that label, too.
    pub fn to_prometheus(&self, host: Option<&str>) -> String {
        let mut text = String::new();
        let mut sorted = Vec::new();
        // Writing to a string never fails.
        for (name, Family { help, series }) in self.0.iter().filter(|(_, family)| !family.series.is_empty()) {
            let name = name.replace('.', "_");
            let _written = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n");
            for (labels, value) in series {
                sorted.clear();
                sorted.extend(labels.iter().chain(host.map(|host| ("host", host))));
                sorted.sort_unstable();
                text.push_str(&name);
                push_labels(&mut text, &sorted);
                let _written = writeln!(text, " {value}");
            }
            text.push('\n');
        }
        text
    }
}

pub(crate) fn push_labels(text: &mut String, labels: &[(&str, &str)]) {
    for (position, (name, value)) in labels.iter().enumerate() {
        text.extend([if position == 0 { "{" } else { "," }, name, "=\""]);
        for character in value.chars() {
            match character {
                '\\' | '"' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                _ => text.push(character),
            }
        }
        text.push('"');
    }
    if !labels.is_empty() {
        text.push('}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_grouped_and_labels_are_sorted_and_escaped() {
        let mut readings = Readings::default();
        readings.describe(&[("a.b", Unit::Count, "Some"), ("unused", Unit::Count, "None")]);
        readings.add("a.b", &Labels::new([("task", "x\"\\\n"), ("job", "j")]), 1.5);
        readings.add("a.b", &Labels::default(), 2.0);
        let head = "# HELP a_b Some\n# TYPE a_b gauge\n";
        assert_eq!(
            readings.to_prometheus(None),
            format!("{head}a_b{{job=\"j\",task=\"x\\\"\\\\\\n\"}} 1.5\na_b 2\n\n")
        );
        assert!(readings.to_prometheus(Some("h")).ends_with("a_b{host=\"h\"} 2\n\n"));
    }

    #[test]
    fn only_a_child_has_the_labels_of_its_parent() {
        let labels = |id: &str, parent: &str| {
            let job = Job { id: id.into(), parent_id: parent.into(), ..Job::default() };
            Labels::of_job(&job, []).iter().map(|(name, value)| format!("{name}={value} ")).collect::<String>()
        };
        assert_eq!(labels("a/dispatch-1-f", "a"), "parent_id=a dispatch_id=1-f ");
        assert_eq!(labels("a/periodic-7", "a"), "parent_id=a periodic_id=7 ");
        assert_eq!(labels("a/periodic-7", ""), "");
    }
}
