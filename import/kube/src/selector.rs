//! Label selectors, and the pods that they choose.

use std::collections::BTreeMap;

use crate::field::{Field, Site};
use crate::report::Report;

pub(crate) type Labels<'a> = BTreeMap<&'a str, &'a str>;

#[derive(Debug, Clone)]
pub(crate) struct Requirement<'a> {
    pub(crate) key: &'a str,
    pub(crate) operator: &'static str,
    pub(crate) values: Vec<&'a str>,
}

impl<'a> Requirement<'a> {
    /// An element of `matchExpressions`. Only those for nodes may compare numbers.
    pub(crate) fn read(expression: &Field<'a>, operators: &[&'static str]) -> Self {
        let operator = expression.get("operator").choice(operators);
        Self { key: expression.get("key").text(), operator, values: expression.get("values").texts() }
    }

    fn holds(&self, labels: &Labels<'_>) -> bool {
        let value = labels.get(self.key);
        match self.operator {
            "In" => value.is_some_and(|value| self.values.contains(value)),
            "NotIn" => value.is_none_or(|value| !self.values.contains(value)),
            operator => value.is_some() == (operator == "Exists"),
        }
    }
}

/// Without requirements, it chooses all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selector<'a>(pub(crate) Vec<Requirement<'a>>);

impl<'a> Selector<'a> {
    pub(crate) fn read(selector: Field<'a>) -> Self {
        let selector = selector.named("Selector");
        let mut read = Self::of_map(&selector.get("matchLabels"));
        let expressions = selector.get("matchExpressions").list();
        let operators = ["In", "NotIn", "Exists", "DoesNotExist"];
        read.0.extend(expressions.iter().map(|expression| Requirement::read(expression, &operators)));
        read.refuse_single_pods(&selector);
        read
    }

    /// The older form, as in a Service.
    pub(crate) fn of_map(map: &Field<'a>) -> Self {
        let requirement = |(key, value)| Requirement { key, operator: "In", values: vec![value] };
        let read = Self(map.text_map().into_iter().map(requirement).collect());
        read.refuse_single_pods(map);
        read
    }

    fn refuse_single_pods(&self, site: &Site<'_>) {
        let of_single_pods = [
            "statefulset.kubernetes.io/pod-name",
            "apps.kubernetes.io/pod-index",
            "batch.kubernetes.io/job-completion-index",
        ];
        if self.0.iter().any(|requirement| of_single_pods.contains(&requirement.key)) {
            site.refuse("a selector chooses all pods of a workload, or none; `NAME-0.SERVICE` leads to one");
        }
    }

    pub(crate) fn matches(&self, labels: &Labels<'_>) -> bool {
        self.0.iter().all(|requirement| requirement.holds(labels))
    }
}

/// The labels of the pods of each workload. With it, a selector does not look at all workloads.
#[derive(Debug, Default)]
pub(crate) struct PodIndex<'a> {
    labels: Vec<Labels<'a>>,
    by_label: BTreeMap<(&'a str, &'a str), Vec<usize>>,
}

impl<'a> PodIndex<'a> {
    /// Adds the next workload.
    pub(crate) fn push(&mut self, labels: Labels<'a>) {
        for (key, value) in &labels {
            self.by_label.entry((key, value)).or_default().push(self.labels.len());
        }
        self.labels.push(labels);
    }

    /// The positions of the workloads that `selector` chooses.
    pub(crate) fn select(&self, selector: &Selector<'a>, report: &Report) -> Vec<usize> {
        let exact =
            selector.0.iter().filter(|requirement| requirement.operator == "In" && requirement.values.len() == 1);
        let having = exact.map(|requirement| self.by_label.get(&(requirement.key, requirement.values[0])));
        let fewest =
            having.map(|positions| positions.map_or(&[][..], Vec::as_slice)).min_by_key(|positions| positions.len());
        let comparisons = 1 + selector.0.iter().map(|requirement| 1 + requirement.values.len()).sum::<usize>();
        if !report.spend(8 * comparisons * fewest.map_or(self.labels.len(), <[usize]>::len)) {
            return Vec::new();
        }
        let mut positions = fewest.map_or_else(|| (0..self.labels.len()).collect(), <[usize]>::to_vec);
        positions.retain(|position| selector.matches(&self.labels[*position]));
        positions
    }
}
