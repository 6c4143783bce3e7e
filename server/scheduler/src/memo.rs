//! Feasibility results that are kept between calls of the scheduler.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::ids::JobVersionKey;
use orch_model::job::AskError;
use orch_model::node::ComputedClass;
use orch_model::{Job, StateIndex};
use orch_state::{State, Table};

use crate::feasible::{ClassVerdict, GroupRules, NodeTable, RankingInputs, judge};

/// Number of cached groups at which the cache is cleared.
const MAX_GROUPS: usize = 4096;

/// Cached groups that may be outdated before any is dropped.
const SLACK: usize = 16;

/// A cache of compiled constraints and of the node classes that satisfy them.
///
/// It belongs to one worker, which uses it with the states of one server in the order of their indexes. An empty cache
/// gives the same decisions.
#[derive(Debug, Default)]
pub struct Memo {
    table: Option<(StateIndex, Arc<NodeTable>)>,
    groups: BTreeMap<(JobVersionKey, u16), CachedGroup>,
    /// Number of groups that the last search for outdated ones has left.
    current: usize,
}

#[derive(Debug)]
struct CachedGroup {
    /// Scores and spread targets depend on the count, which scaling can change within a version.
    count: i64,
    rules: Arc<GroupRules>,
    classes: BTreeMap<ComputedClass, ClassVerdict>,
    judged: Option<(StateIndex, Arc<[ClassVerdict]>, Arc<RankingInputs>)>,
}

/// The compiled rules of a group, and the verdict on each node class.
#[derive(Debug, Clone)]
pub(crate) struct Feasibility {
    pub(crate) rules: Arc<GroupRules>,
    /// In the order of the table's classes.
    pub(crate) verdicts: Arc<[ClassVerdict]>,
    pub(crate) inputs: Arc<RankingInputs>,
}

impl Memo {
    pub fn new() -> Self {
        Self::default()
    }

    /// The nodes of `state` by class; computed again after a node was written.
    pub(crate) fn table(&mut self, state: &State) -> Arc<NodeTable> {
        let index = state.table_index(Table::Nodes);
        match &self.table {
            Some((cached, table)) if *cached == index => Arc::clone(table),
            _ => {
                let table = Arc::new(NodeTable::of(state));
                self.table = Some((index, Arc::clone(&table)));
                table
            }
        }
    }

    /// Feasibility of the group at `position` of `job`; judged again after a node was written.
    pub(crate) fn feasibility(&mut self, state: &State, job: &Job, position: u16) -> Result<Feasibility, AskError> {
        let table = self.table(state);
        let index = state.table_index(Table::Nodes);
        let key = (job.version_key(), position);
        let Some(group) = job.task_groups.get(usize::from(position)) else {
            return Err(AskError::Overflow { group: format!("number {position}") });
        };
        if self.groups.get(&key).is_none_or(|cached| cached.count != group.count) {
            self.make_room(state);
            let rules = Arc::new(GroupRules::compile(job, group)?);
            self.groups
                .insert(key.clone(), CachedGroup { count: group.count, rules, classes: BTreeMap::new(), judged: None });
        }
        let cached = self.groups.get_mut(&key).expect("inserted above if it was not there");
        let (verdicts, inputs) = match &cached.judged {
            Some((judged, verdicts, inputs)) if *judged == index => (Arc::clone(verdicts), Arc::clone(inputs)),
            _ => {
                let verdicts: Arc<[ClassVerdict]> = judge(&cached.rules, &table, &mut cached.classes).into();
                let inputs = Arc::new(RankingInputs::of(&cached.rules, state, &table));
                cached.judged = Some((index, Arc::clone(&verdicts), Arc::clone(&inputs)));
                (verdicts, inputs)
            }
        };
        Ok(Feasibility { rules: Arc::clone(&cached.rules), verdicts, inputs })
    }

    /// Drops the groups of replaced versions and removed jobs, whenever the cache has doubled.
    fn make_room(&mut self, state: &State) {
        if self.groups.len() >= MAX_GROUPS {
            self.groups.clear();
            self.current = 0;
        } else if self.groups.len() >= 2 * self.current + SLACK {
            self.groups
                .retain(|(version, _), _| state.job(&version.job).is_some_and(|job| job.version_key() == *version));
            self.current = self.groups.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::*;

    #[test]
    fn the_groups_of_removed_jobs_are_dropped() {
        let mut memo = Memo::new();
        for number in 0..200 {
            memo.feasibility(&State::default(), &testing::job(&format!("job-{number}"), 1), 0).unwrap();
        }
        assert!(memo.groups.len() <= SLACK, "{}", memo.groups.len());
    }
}
