//! Parts of a client's updates that are left out while an older server could not read them.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::{AllocServices, AllocUpdate, TaskState};
use orch_model::job::Service;
use orch_state::{RULES_WITH_FLEETS, RULES_WITH_MESH, RULES_WITH_SERVICE_DETAILS, RULES_WITH_SERVICES};

/// Removes what `rules` do not know. Returns the rules under which the client must report again, or 0.
pub(super) fn remove_unknown(update: &mut AllocUpdate, rules: u16) -> u16 {
    if rules < RULES_WITH_FLEETS {
        // Not worth a new session: the client obeys a hold whether the servers know it or not.
        if update.tasks.iter().any(|task| task.staging || task.hold.is_some()) {
            let plain = |task: &TaskState| TaskState { staging: false, hold: None, ..task.clone() };
            update.tasks = update.tasks.iter().map(plain).collect();
        }
        if let Some(services) =
            update.services.as_mut().filter(|services| services.outlives_update || services.stands_in)
        {
            let services = Arc::make_mut(services);
            (services.outlives_update, services.stands_in) = (false, false);
        }
    }
    if rules < RULES_WITH_SERVICES {
        return update.services.take().map_or(0, |_| RULES_WITH_SERVICES);
    }
    let Some(services) = &mut update.services else { return 0 };
    let mut needed = 0;
    if rules < RULES_WITH_MESH && is_in_mesh(services) {
        Arc::make_mut(services).services.iter_mut().for_each(|report| report.mesh = None);
        needed = RULES_WITH_MESH;
    }
    if rules < RULES_WITH_SERVICE_DETAILS {
        // The text of a failure is not worth a new session: requests do not depend on it.
        if services.has_variables_by_task() {
            needed = RULES_WITH_SERVICE_DETAILS;
        }
        Arc::make_mut(services).remove_details();
    }
    needed
}

fn is_in_mesh(services: &AllocServices) -> bool {
    services.services.iter().any(|report| report.mesh.is_some())
}

/// Whether the stored report of an allocation may lack something that can be stored under `rules`.
pub(super) fn may_be_incomplete(alloc: &Allocation, rules: u16) -> bool {
    let Some(group) = alloc.task_group().filter(|group| !alloc.is_terminal() && group.has_services()) else {
        return false;
    };
    match &alloc.services {
        None => rules >= RULES_WITH_SERVICES,
        Some(reported) => {
            let may_differ = group.tasks.len() > 1 && reported.services.len() > 1 && !reported.variables.is_empty();
            let lacks_variables = may_differ && !reported.has_variables_by_task();
            let has_mesh_port = |service: &Service| service.has_sidecar() && !service.published_label().is_empty();
            let lacks_mesh = group.services.iter().any(has_mesh_port) && !is_in_mesh(reported);
            rules >= RULES_WITH_SERVICE_DETAILS && lacks_variables || rules >= RULES_WITH_MESH && lacks_mesh
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use orch_model::allocation::{ClientStatus, MeshAddress, ServiceReport};
    use orch_model::job::ConsulConnect;
    use orch_model::testing;

    use super::*;

    #[test]
    fn holds_and_downloads_are_withheld_from_older_servers() {
        let task = TaskState { staging: true, hold: Some(Box::default()), ..TaskState::default() };
        let reported = AllocUpdate {
            id: testing::alloc(1, &Arc::new(testing::job("shop", 1))).id,
            client_status: ClientStatus::Running,
            tasks: [task].into(),
            health: None,
            services: Some(Arc::new(AllocServices { outlives_update: true, ..AllocServices::default() })),
        };
        let plain =
            AllocUpdate { tasks: [TaskState::default()].into(), services: Some(Arc::default()), ..reported.clone() };
        for (rules, stored) in [(8, &plain), (9, &reported)] {
            let mut update = reported.clone();
            remove_unknown(&mut update, rules);
            assert_eq!(&update, stored, "rules {rules}");
        }
    }

    #[test]
    fn mesh_addresses_are_withheld_from_older_servers_and_asked_for_again() {
        let mut job = testing::job("db", 1);
        let connect = Some(ConsulConnect { sidecar_service: Some(Default::default()), ..ConsulConnect::default() });
        job.task_groups[0].services = vec![Service { port_label: "5432".into(), connect, ..Service::default() }];
        let mut alloc = testing::alloc(1, &Arc::new(job));
        let report = ServiceReport {
            mesh: Some(MeshAddress { is_private: false, port: 5432, endpoint: None }),
            ..Default::default()
        };
        for (rules, needed) in [(8, 10), (9, 10), (10, 0)] {
            let mut update = AllocUpdate {
                id: alloc.id,
                client_status: ClientStatus::Running,
                tasks: Arc::default(),
                health: None,
                services: Some(Arc::new(AllocServices { services: vec![report.clone()], ..Default::default() })),
            };
            assert_eq!(remove_unknown(&mut update, rules), needed, "rules {rules}");
            alloc.services = update.services;
            assert!(!may_be_incomplete(&alloc, rules), "rules {rules}");
            assert_eq!(may_be_incomplete(&alloc, 10), needed > 0, "rules {rules}");
        }
    }

    #[test]
    fn details_of_services_are_withheld_from_older_servers_and_asked_for_again() {
        let mut job = testing::job("shop", 1);
        let group = &mut job.task_groups[0];
        group.tasks[0].services = vec![Service::default()];
        group.tasks.push(group.tasks[0].clone());
        let mut alloc = testing::alloc(1, &Arc::new(job));
        let site = |value: &str| BTreeMap::from([("SITE".to_owned(), value.to_owned())]);
        let detailed = ServiceReport { variables: site("b"), failure: "check fails".into(), ..Default::default() };
        let reported = |last: &ServiceReport| {
            let services = vec![ServiceReport::default(), last.clone()];
            Some(Arc::new(AllocServices { services, variables: site("a"), ..AllocServices::default() }))
        };
        for (rules, stored, needed) in
            [(4, None, 8), (8, reported(&ServiceReport::default()), 9), (9, reported(&detailed), 0)]
        {
            let mut update = AllocUpdate {
                id: alloc.id,
                client_status: ClientStatus::Running,
                tasks: Arc::default(),
                health: None,
                services: reported(&detailed),
            };
            assert_eq!((remove_unknown(&mut update, rules), &update.services), (needed, &stored), "rules {rules}");
            alloc.services = update.services;
            assert!(!may_be_incomplete(&alloc, rules), "rules {rules}");
            assert_eq!(may_be_incomplete(&alloc, 9), needed > 0, "rules {rules}");
        }
    }
}
