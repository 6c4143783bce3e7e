//! The stored standalone services are the ones that users and their commits have written. Each lists the allocations that it selects, and a
//! node port has one owner.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::StateIndex;
use orch_model::apps::AppKey;
use orch_model::load::ServiceName;
use orch_model::mesh::{ServiceSelector, StandaloneService};
use orch_state::commands::{AppStep, ChangeService, ServiceAction, ServiceStep, StandaloneChange};
use orch_state::{Command, State};

use super::Change;
use crate::cluster::Repository;
use crate::coverage::Coverage;

type Services = BTreeMap<ServiceName, StandaloneService>;

/// The expected services, by the index from which they apply.
#[derive(Debug, Default)]
pub(super) struct StandaloneServices(BTreeMap<StateIndex, Services>);

impl StandaloneServices {
    fn at(&self, index: StateIndex) -> Services {
        self.0.range(..=index).next_back().map(|(_, services)| services.clone()).unwrap_or_default()
    }

    pub(super) fn restore(&mut self, saved: StateIndex, now: StateIndex) {
        self.0.insert(now, self.at(saved));
    }

    pub(super) fn check(&mut self, change: &Change<'_>, repository: &Repository, coverage: &mut Coverage) {
        let state = change.after;
        let mut expected = self.at(state.last_index());
        if let Command::ChangeService(ChangeService { namespace, change: written }) = change.command
            && change.is_accepted()
        {
            match written {
                StandaloneChange::Put(service) => expected.insert(service.key(), StandaloneService::clone(service)),
                StandaloneChange::Delete(name) => expected.remove(&ServiceName::new(namespace.as_str(), name)),
            };
            self.0.insert(state.last_index(), expected.clone());
        }
        if let Command::AdvanceApp(command) = change.command
            && let AppStep::Service(step) = &command.step
            && change.is_accepted()
        {
            follow_source(&mut expected, change.before, &command.key, step, repository);
            self.0.insert(state.last_index(), expected.clone());
        }
        let as_written =
            |service: &StandaloneService| StandaloneService { create_index: 0, modify_index: 0, ..service.clone() };
        let stored: Services =
            state.standalone_services().map(|service| (service.key(), as_written(service))).collect();
        assert_eq!(stored, expected, "the standalone services after {}", change.command.name());

        for (name, service) in &stored {
            for port in service.node_ports() {
                assert_eq!(state.node_port(port.node_port).map(|owner| &owner.service), Some(name));
            }
            if let Some(selector) = &service.select {
                coverage.add("selected allocation", check_instances(state, name, selector));
            }
        }
    }
}

/// A source writes a service as its commit has it, takes none from another, and deletes only its own that git lacks.
fn follow_source(expected: &mut Services, before: &State, key: &AppKey, step: &ServiceStep, repository: &Repository) {
    let name = &step.name;
    let source = before.app(key).unwrap();
    let in_git = repository.service_of(source, &name.name);
    let owner = before.service_owner(name);
    assert!(!source.is_paused, "the paused source {key} changes {name:?}");
    match step.action {
        ServiceAction::Write => {
            let rival = owner.filter(|owner| owner.key != *key && repository.service_of(owner, &name.name).is_some());
            assert!(rival.is_none(), "source {key} takes {name:?} from another");
            expected.insert(name.clone(), in_git.unwrap());
        }
        ServiceAction::Prune if expected.remove(name).is_some() => {
            assert!(source.prunes() && in_git.is_none(), "source {key} may not prune {name:?}");
            assert_eq!(owner.map(|owner| &owner.key), Some(key), "the owner of the pruned {name:?}");
        }
        ServiceAction::Prune | ServiceAction::Refuse(_) => {}
    }
}

/// Returns the number of instances. The simulation selects by job and index.
fn check_instances(state: &State, name: &ServiceName, selector: &ServiceSelector) -> usize {
    let mut expected = BTreeSet::new();
    for alloc in state.allocs().filter(|alloc| alloc.mesh_ip.is_some() && alloc.lists_services()) {
        let is_of_job = alloc.job.namespace.as_str() == name.namespace && alloc.job.id.as_str() == selector.job;
        if is_of_job && alloc.job.parent_id.is_empty() && selector.index.is_none_or(|index| index == alloc.index) {
            expected.insert(alloc.id.to_string());
        }
    }
    let instances = state.standalone_instances(&name.namespace.as_str().into(), &name.name);
    let listed: BTreeSet<_> = instances.into_iter().map(|instance| instance.alloc_id).collect();
    assert_eq!(listed, expected, "the instances of {name:?}");
    listed.len()
}
