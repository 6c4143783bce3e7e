//! Inputs of the ranking that depend only on the nodes: affinity scores, and the values of spreads and distinct
//! properties.
//!
//! They are computed once per class, or once per node if a unique attribute is involved, and cached until a node is
//! written.

use std::collections::BTreeMap;

use orch_model::Node;
use orch_state::State;
use smallvec::SmallVec;

use super::constraint::Target;
use super::table::{NO_CLASS, NodeTable};
use super::{CompiledConstraint, GroupRules};
use crate::points::Points;

/// Index of a value that a node does not have.
pub(crate) const NO_VALUE: u32 = u32::MAX;

/// The ranking inputs of all nodes for one group.
#[derive(Debug)]
pub(crate) struct RankingInputs {
    affinity: Column<Points>,
    /// Index into `combinations`.
    spread_combination: Column<u32>,
    /// The combinations of spread values that occur, with one value per spread.
    pub(crate) combinations: Vec<SmallVec<[u32; 2]>>,
    /// The values of each spread, by their index.
    pub(crate) spread_values: Vec<Vec<String>>,
    properties: Vec<Column<u32>>,
    /// The values of each distinct property, by their index.
    pub(crate) property_values: Vec<Vec<String>>,
}

/// A value for every node, stored by row or by class.
#[derive(Debug)]
enum Column<T> {
    Same(T),
    ByClass(Vec<T>),
    ByRow(Vec<T>),
}

impl<T: Copy> Column<T> {
    /// Computes the value of each class, or of each node if `is_unique`; vacant rows get `missing`.
    fn compute(
        state: &State,
        table: &NodeTable,
        is_unique: bool,
        missing: T,
        mut value_of: impl FnMut(u32, u32, &Node) -> T,
    ) -> Self {
        if !is_unique {
            let classes = (0_u32..).zip(&table.classes);
            return Self::ByClass(classes.map(|(class, entry)| value_of(0, class, &entry.example)).collect());
        }
        let rows = state.usage().chunks().iter().flat_map(|chunk| chunk.iter());
        let values = rows.zip(0_u32..).zip(&table.class_of).map(|((row, row_id), class)| match &row.node {
            Some(node) => value_of(row_id, *class, node),
            None => missing,
        });
        Self::ByRow(values.collect())
    }

    fn at(&self, row_id: u32, class: u32) -> Option<T> {
        match self {
            Self::Same(value) => Some(*value),
            Self::ByClass(values) => values.get(class as usize).copied(),
            Self::ByRow(values) => values.get(row_id as usize).copied(),
        }
    }

    const fn is_unique(&self) -> bool {
        match self {
            Self::Same(_) | Self::ByClass(_) => false,
            Self::ByRow(_) => true,
        }
    }
}

impl RankingInputs {
    /// The inputs for a group; `table` must be built from `state`.
    pub(crate) fn of(rules: &GroupRules, state: &State, table: &NodeTable) -> Self {
        let mut inputs = Self {
            affinity: affinity(rules, state, table),
            spread_combination: Column::Same(0),
            combinations: vec![SmallVec::new()],
            spread_values: Vec::new(),
            properties: Vec::new(),
            property_values: Vec::new(),
        };
        for rule in &rules.properties {
            let (column, values) = values(&rule.target, state, table);
            inputs.properties.push(column);
            inputs.property_values.push(values);
        }
        if !rules.spreads.is_empty() {
            inputs.combine(rules, state, table);
        }
        inputs
    }

    /// Numbers the combinations of spread values that occur.
    fn combine(&mut self, rules: &GroupRules, state: &State, table: &NodeTable) {
        let mut columns = Vec::with_capacity(rules.spreads.len());
        for rule in &rules.spreads {
            let (column, values) = values(&rule.target, state, table);
            columns.push(column);
            self.spread_values.push(values);
        }
        let is_unique = columns.iter().any(Column::is_unique);
        let mut numbers: BTreeMap<SmallVec<[u32; 2]>, u32> = BTreeMap::new();
        let combinations = &mut self.combinations;
        combinations.clear();
        self.spread_combination = Column::compute(state, table, is_unique, NO_VALUE, |row_id, class, _| {
            let combination: SmallVec<[u32; 2]> =
                columns.iter().map(|column| column.at(row_id, class).unwrap_or(NO_VALUE)).collect();
            *numbers.entry(combination).or_insert_with_key(|combination| {
                combinations.push(combination.clone());
                number_of_last(combinations.len())
            })
        });
    }

    /// Affinity score of a node, from -1 to 1.
    pub(crate) fn affinity(&self, row_id: u32, class: u32) -> Points {
        self.affinity.at(row_id, class).unwrap_or_default()
    }

    /// Index into `combinations`.
    pub(crate) fn spread_combination(&self, row_id: u32, class: u32) -> u32 {
        self.spread_combination.at(row_id, class).unwrap_or(0)
    }

    /// The node's value of the `number`-th distinct property, or [`NO_VALUE`].
    pub(crate) fn property(&self, number: usize, row_id: u32, class: u32) -> u32 {
        self.properties.get(number).and_then(|column| column.at(row_id, class)).unwrap_or(NO_VALUE)
    }
}

fn number_of_last(len: usize) -> u32 {
    u32::try_from(len.saturating_sub(1)).unwrap_or(NO_VALUE)
}

/// The sum of the weights of matching affinities, as a share of all weights.
pub(crate) fn affinity_of<'r>(affinities: impl Iterator<Item = &'r (CompiledConstraint, i64)>, node: &Node) -> Points {
    let mut matching = 0_i64;
    let mut all = 0_i64;
    for (constraint, weight) in affinities {
        all = all.saturating_add(weight.saturating_abs());
        if constraint.holds(node) {
            matching = matching.saturating_add(*weight);
        }
    }
    if all == 0 { Points::ZERO } else { Points::from_f64(matching as f64 / all as f64) }
}

fn affinity(rules: &GroupRules, state: &State, table: &NodeTable) -> Column<Points> {
    if rules.affinities.is_empty() {
        return Column::Same(Points::ZERO);
    }
    let is_unique = rules.affinities.iter().any(|(constraint, _)| constraint.is_unique());
    Column::compute(state, table, is_unique, Points::ZERO, |_, _, node| affinity_of(rules.affinities.iter(), node))
}

/// The index of each node's value, and the values by index.
fn values(target: &Target, state: &State, table: &NodeTable) -> (Column<u32>, Vec<String>) {
    let mut numbers: BTreeMap<String, u32> = BTreeMap::new();
    let mut names = Vec::new();
    let column = Column::compute(state, table, target.is_unique(), NO_VALUE, |_, class, node| {
        let Some(value) = target.of(node).filter(|_| class != NO_CLASS) else { return NO_VALUE };
        if let Some(number) = numbers.get(&*value) {
            return *number;
        }
        names.push(value.clone().into_owned());
        let number = number_of_last(names.len());
        numbers.insert(value.into_owned(), number);
        number
    });
    (column, names)
}
