//! Compiled constraints: targets, regular expressions and versions are parsed once.

use std::borrow::Cow;
use std::cmp::Ordering;

use orch_model::Node;
use orch_model::job::{Affinity, Constraint, Operator, Version, VersionConstraints, VersionRule};
use regex::{Regex, RegexBuilder};

/// Memory that a regular expression may use to match faster, in bytes.
const REGEX_CACHE: usize = 1 << 20;

/// Length at which the text of a constraint is cut. The explanation of each group of a job has a copy.
const MAX_TEXT_BYTES: usize = 512;

/// A constraint that can be checked against nodes.
#[derive(Debug)]
pub(crate) struct CompiledConstraint {
    left: Target,
    right: Target,
    comparison: Comparison,
    text: String,
}

/// One side of a constraint, or the attribute of a spread or a distinct property.
#[derive(Debug)]
pub(crate) enum Target {
    Literal(String),
    NodeId,
    NodeName,
    Datacenter,
    NodeClass,
    Pool,
    Attribute(String),
    Meta(String),
    Unknown,
}

/// The comparison of both sides. A literal on the right side is parsed once. An attribute there, or a literal that
/// cannot be parsed, is parsed for each node.
#[derive(Debug)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Ordered(fn(Ordering) -> bool),
    Regexp(Option<Regex>),
    Version(VersionRule, Option<VersionConstraints>),
    ContainsAll,
    ContainsAny,
    IsSet,
    IsNotSet,
    /// Satisfied by no node.
    Never,
}

impl CompiledConstraint {
    pub(crate) fn new(constraint: &Constraint) -> Self {
        let Constraint { l_target, r_target, operand } = constraint;
        let right = Target::parse(r_target);
        let word = if operand.is_empty() { "=" } else { operand };
        let text = format!("{l_target} {word} {r_target}");
        let (shown, rest) = text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES));
        let text = format!("{}{}", shown.trim_end(), if rest.is_empty() { "" } else { "…" });
        Self {
            comparison: Comparison::of(constraint.operator(), right.literal()),
            left: Target::parse(l_target),
            right,
            text,
        }
    }

    /// The condition of an affinity, without its weight.
    pub(crate) fn of_affinity(affinity: &Affinity) -> Self {
        let Affinity { l_target, r_target, operand, weight: _ } = affinity;
        let constraint =
            Constraint { l_target: l_target.clone(), r_target: r_target.clone(), operand: operand.clone() };
        Self::new(&constraint)
    }

    /// The constraint as explanations show it.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the constraint uses an attribute in which the nodes of a class may differ.
    pub(crate) fn is_unique(&self) -> bool {
        self.left.is_unique() || self.right.is_unique()
    }

    pub(crate) fn holds(&self, node: &Node) -> bool {
        let left = self.left.of(node);
        let right = self.right.of(node);
        match &self.comparison {
            Comparison::IsSet => return left.is_some(),
            Comparison::IsNotSet => return left.is_none(),
            Comparison::NotEqual => return left.unwrap_or_default() != right.unwrap_or_default(),
            Comparison::Never => return false,
            Comparison::Equal
            | Comparison::Ordered(_)
            | Comparison::Regexp(_)
            | Comparison::Version(..)
            | Comparison::ContainsAll
            | Comparison::ContainsAny => {}
        }
        let (Some(left), Some(right)) = (left, right) else { return false };
        self.comparison.compares(&left, &right)
    }
}

impl Comparison {
    pub(super) fn of(operator: Option<Operator>, literal: Option<&str>) -> Self {
        let version = |rule| Self::Version(rule, literal.and_then(|text| VersionConstraints::parse(text, rule).ok()));
        match operator {
            Some(Operator::Equal) => Self::Equal,
            Some(Operator::NotEqual) => Self::NotEqual,
            Some(Operator::Less) => Self::Ordered(Ordering::is_lt),
            Some(Operator::LessOrEqual) => Self::Ordered(Ordering::is_le),
            Some(Operator::Greater) => Self::Ordered(Ordering::is_gt),
            Some(Operator::GreaterOrEqual) => Self::Ordered(Ordering::is_ge),
            Some(Operator::Regexp) => Self::Regexp(literal.and_then(compile_regex)),
            Some(Operator::Version) => version(VersionRule::Version),
            Some(Operator::Semver) => version(VersionRule::Semver),
            Some(Operator::SetContainsAll) => Self::ContainsAll,
            Some(Operator::SetContainsAny) => Self::ContainsAny,
            Some(Operator::IsSet) => Self::IsSet,
            Some(Operator::IsNotSet) => Self::IsNotSet,
            Some(Operator::DistinctHosts | Operator::DistinctProperty) | None => Self::Never,
        }
    }

    pub(super) fn compares(&self, left: &str, right: &str) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Ordered(holds) => order(left, right).is_some_and(holds),
            Self::Regexp(read) => {
                match read.as_ref().map(Cow::Borrowed).or_else(|| compile_regex(right).map(Cow::Owned)) {
                    Some(regex) => regex.is_match(left),
                    None => false,
                }
            }
            Self::Version(rule, read) => {
                let conditions = read
                    .as_ref()
                    .map(Cow::Borrowed)
                    .or_else(|| VersionConstraints::parse(right, *rule).ok().map(Cow::Owned));
                conditions.is_some_and(|wanted| Version::parse(left).is_ok_and(|version| wanted.matches(&version)))
            }
            Self::ContainsAll => items(right).all(|wanted| items(left).any(|item| item == wanted)),
            Self::ContainsAny => items(right).any(|wanted| items(left).any(|item| item == wanted)),
            Self::IsSet => true,
            Self::IsNotSet | Self::Never => false,
        }
    }
}

fn compile_regex(text: &str) -> Option<Regex> {
    // The limit is the same as at admission: with a lower limit, an accepted constraint would match no node.
    let checked = orch_go_syntax::regexp::check(text).ok()?;
    RegexBuilder::new(&checked.translated).size_limit(usize::MAX).dfa_size_limit(REGEX_CACHE).build().ok()
}

/// Compares as integers if both sides are, else as floats if both are, else as strings.
fn order(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<i64>(), right.parse::<i64>()) {
        return Some(left.cmp(&right));
    }
    if let (Ok(left), Ok(right)) = (left.parse::<f64>(), right.parse::<f64>()) {
        return left.partial_cmp(&right);
    }
    Some(left.cmp(right))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

impl Target {
    pub(crate) fn parse(text: &str) -> Self {
        let Some(inside) = text.strip_prefix("${") else { return Self::Literal(text.to_owned()) };
        let Some(name) = inside.strip_suffix('}') else { return Self::Unknown };
        match name {
            "node.unique.id" => Self::NodeId,
            "node.unique.name" => Self::NodeName,
            "node.datacenter" => Self::Datacenter,
            "node.class" => Self::NodeClass,
            "node.pool" => Self::Pool,
            _ => match (name.strip_prefix("attr."), name.strip_prefix("meta.")) {
                (Some(key), _) => Self::Attribute(key.to_owned()),
                (None, Some(key)) => Self::Meta(key.to_owned()),
                (None, None) => Self::Unknown,
            },
        }
    }

    fn literal(&self) -> Option<&str> {
        if let Self::Literal(text) = self { Some(text) } else { None }
    }

    /// Whether the nodes of a class may have different values.
    pub(crate) fn is_unique(&self) -> bool {
        match self {
            Self::NodeId | Self::NodeName => true,
            Self::Attribute(key) | Self::Meta(key) => key.starts_with("unique."),
            Self::Literal(_) | Self::Datacenter | Self::NodeClass | Self::Pool | Self::Unknown => false,
        }
    }

    /// Its value on `node`, if there is one.
    pub(crate) fn of<'a>(&'a self, node: &'a Node) -> Option<Cow<'a, str>> {
        let described = &*node.described;
        let text = match self {
            Self::NodeId => return Some(node.id.to_string().into()),
            Self::Literal(text) => text,
            Self::NodeName => &described.name,
            Self::Datacenter => &described.datacenter,
            Self::NodeClass => &described.node_class,
            Self::Pool => &described.node_pool,
            Self::Attribute(key) => described.attributes.get(key)?,
            Self::Meta(key) => described.meta.get(key)?,
            Self::Unknown => return None,
        };
        Some(Cow::Borrowed(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::testing::node;

    #[test]
    fn the_text_of_a_long_constraint_is_cut() {
        let constraint = Constraint::new("${meta.a}", Operator::Equal, &"x".repeat(10_000));
        assert_eq!(CompiledConstraint::new(&constraint).text().chars().count(), MAX_TEXT_BYTES + 1);
    }

    #[test]
    fn operators_compare_as_the_job_specification_says() {
        let node = node(1)
            .attribute("kernel.name", "linux")
            .attribute("cpu.numcores", "12")
            .attribute("load", "1.5")
            .attribute("os.version", "22.04")
            .attribute("app", "1.3.0-beta1")
            .attribute("four", "1.2.3.4")
            .attribute("extensions", "sse, avx,avx2")
            .meta("rack", "r1")
            .build();
        let id = node.id.to_string();
        for (left, operand, right, expected) in [
            ("${attr.kernel.name}", "=", "linux", true),
            ("${attr.kernel.name}", "", "linux", true),
            ("${attr.kernel.name}", "is", "windows", false),
            ("${attr.none}", "=", "", false),
            ("${attr.none}", "!=", "linux", true),
            ("${attr.none}", "!=", "", false),
            ("${attr.kernel.name}", "not", "linux", false),
            ("${attr.cpu.numcores}", ">", "9", true),
            ("${attr.cpu.numcores}", "<", "9", false),
            ("${attr.load}", "<=", "1.50", true),
            ("${meta.rack}", ">=", "r0", true),
            ("${meta.none}", ">=", "r0", false),
            ("${attr.kernel.name}", "regexp", "^lin", true),
            ("${attr.kernel.name}", "regexp", "nu", true),
            ("${attr.kernel.name}", "regexp", "(", false),
            ("${attr.kernel.name}", "regexp", "{x}|^lin", true),
            ("${attr.os.version}", "version", ">= 20.04, < 23", true),
            ("${attr.app}", "version", ">= 1.0", false),
            ("${attr.app}", "semver", ">= 1.0.0", true),
            ("${attr.four}", "version", "> 1.2.3.3, ~> 1.2.3.0", true),
            ("${attr.kernel.name}", "version", ">= 1", false),
            ("${attr.extensions}", "set_contains", "avx2, sse", true),
            ("${attr.extensions}", "set_contains_all", "avx512,sse", false),
            ("${attr.extensions}", "set_contains_any", "avx512,sse", true),
            ("${meta.rack}", "is_set", "", true),
            ("${meta.rack}", "is_not_set", "", false),
            ("${meta.none}", "is_not_set", "", true),
            ("r1", "=", "${meta.rack}", true),
            ("${node.datacenter}", "=", "dc1", true),
            ("${node.unique.name}", "=", "node-1", true),
            ("${node.unique.id}", "=", id.as_str(), true),
            ("${node.pool}", "=", "default", true),
            ("${node.nothing}", "is_set", "", false),
            ("linux", "=", "linux", true),
        ] {
            let constraint = Constraint { l_target: left.into(), operand: operand.into(), r_target: right.into() };
            assert_eq!(CompiledConstraint::new(&constraint).holds(&node), expected, "{left} {operand} {right}");
        }
    }

    #[test]
    fn a_constraint_selects_nodes_by_their_class() {
        let constraint = Constraint { l_target: "${node.class}".into(), operand: "=".into(), r_target: "big".into() };
        for (class, expected) in [("big", true), ("small", false)] {
            let mut described = node(1).description();
            described.node_class = class.into();
            assert_eq!(CompiledConstraint::new(&constraint).holds(&node(1).described(described).build()), expected);
        }
    }

    #[test]
    fn each_pattern_that_admission_accepts_is_compiled() {
        assert!(compile_regex(r"^[\pL\d.-]{1,64}$").unwrap().is_match("node-1"));
    }
}
