//! Constraints, affinities and spreads.

use orch_go_json::GoJson;

use super::Operator;

/// A requirement for a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Constraint {
    /// Left operand: a literal, or an attribute of the node such as `${attr.kernel.name}`.
    pub l_target: String,
    /// Right operand.
    pub r_target: String,
    /// Operator; default: `=`.
    pub operand: String,
}

/// A preference for nodes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Affinity {
    /// Left operand: a literal, or an attribute of the node such as `${node.class}`.
    pub l_target: String,
    /// Right operand.
    pub r_target: String,
    /// Operator; default: `=`.
    pub operand: String,
    /// Weight from -100 to 100, not 0. Nodes that match a negative affinity are avoided.
    #[json(default = 50)]
    pub weight: i64,
}

/// Distribution of allocations over the values of a node attribute.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Spread {
    /// Attribute of the node, such as `${node.datacenter}`.
    pub attribute: String,
    /// Weight from 1 to 100, relative to other spreads.
    #[json(default = 50)]
    pub weight: i64,
    /// Percentage of the allocations per value; if empty, the distribution is even.
    pub spread_target: Vec<SpreadTarget>,
}

/// Percentage of the allocations for one value of a spread's attribute.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SpreadTarget {
    /// Value of the attribute.
    pub value: String,
    /// Percentage of the allocations.
    pub percent: i64,
}

impl Constraint {
    pub fn new(left: &str, operator: Operator, right: &str) -> Self {
        Self { l_target: left.to_owned(), r_target: right.to_owned(), operand: operator.as_str().to_owned() }
    }

    /// The operator, `=` by default; `None` if it is unknown.
    pub fn operator(&self) -> Option<Operator> {
        operator(&self.operand)
    }
}

impl Affinity {
    /// The operator, `=` by default; `None` if it is unknown.
    pub fn operator(&self) -> Option<Operator> {
        operator(&self.operand)
    }
}

fn operator(word: &str) -> Option<Operator> {
    if word.is_empty() { Some(Operator::Equal) } else { Operator::parse(word) }
}
