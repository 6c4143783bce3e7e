//! Parts of a client's updates that are left out while an older server could not read them.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::{AllocServices, AllocUpdate, EventKind, TaskState};
use orch_model::job::Service;
use orch_state::RULES_WITH_EXACT_NAMES;

/// Removes what `rules` do not know. Returns the rules under which the client must report again, or 0.
pub(super) fn remove_unknown(update: &mut AllocUpdate, rules: u16) -> u16 {
    // All of these fields came with these rules.
    if rules >= RULES_WITH_EXACT_NAMES {
        return 0;
    }
    let reported = (Arc::clone(&update.tasks), update.services.clone());
    update.tasks = update.tasks.iter().map(known_part).collect();
    if let Some(services) = &mut update.services {
        Arc::make_mut(services).services.iter_mut().for_each(|report| report.is_unanswered = false);
    }
    if (&update.tasks, &update.services) == (&reported.0, &reported.1) { 0 } else { RULES_WITH_EXACT_NAMES }
}

fn known_part(task: &TaskState) -> TaskState {
    let mut known = TaskState { guesses_namespaces: false, request_limit: 0, faults: Vec::new(), ..task.clone() };
    for event in &mut known.events {
        event.diagnosis = None;
        if let EventKind::Terminated(end) = &mut event.kind {
            end.is_node_oom = false;
        }
    }
    known
}

fn is_in_mesh(services: &AllocServices) -> bool {
    services.services.iter().any(|report| report.mesh.is_some())
}

/// Whether the stored report of an allocation may lack something, because an earlier release has stored it.
pub(super) fn may_be_incomplete(alloc: &Allocation) -> bool {
    let Some(group) = alloc.task_group().filter(|group| !alloc.is_terminal() && group.has_services()) else {
        return false;
    };
    match &alloc.services {
        None => true,
        Some(reported) => {
            let may_differ = group.tasks.len() > 1 && reported.services.len() > 1 && !reported.variables.is_empty();
            let lacks_variables = may_differ && !reported.has_variables_by_task();
            let has_mesh_port = |service: &Service| service.has_sidecar() && !service.published_label().is_empty();
            let lacks_mesh = group.services.iter().any(has_mesh_port) && !is_in_mesh(reported);
            lacks_variables || lacks_mesh
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use orch_model::allocation::{ClientStatus, MeshAddress, ServiceReport, TaskEvent};
    use orch_model::job::ConsulConnect;
    use orch_model::testing;

    use super::*;

    #[test]
    fn guessed_namespaces_are_withheld_from_older_servers_and_asked_for_again() {
        for (rules, expected) in [(10, (11, false)), (11, (0, true))] {
            let mut update = AllocUpdate {
                id: orch_model::AllocId::default(),
                client_status: ClientStatus::Running,
                tasks: [TaskState { guesses_namespaces: true, ..TaskState::default() }].into(),
                health: None,
                services: None,
            };
            assert_eq!((remove_unknown(&mut update, rules), update.tasks[0].guesses_namespaces), expected);
        }
    }

    #[test]
    fn codes_are_withheld_from_older_servers_and_asked_for_again() {
        let plain = TaskEvent::new(orch_model::Timestamp(1), EventKind::Received);
        let diagnosed = TaskEvent { diagnosis: Some(Box::default()), ..plain.clone() };
        let update = |event: &TaskEvent, is_unanswered| AllocUpdate {
            id: orch_model::AllocId::default(),
            client_status: ClientStatus::Running,
            tasks: [TaskState { events: vec![event.clone()], ..TaskState::default() }].into(),
            health: None,
            services: Some(Arc::new(AllocServices {
                services: vec![ServiceReport { is_unanswered, ..ServiceReport::default() }],
                ..AllocServices::default()
            })),
        };
        for (mut sent, expected) in
            [(update(&diagnosed, false), 11), (update(&plain, true), 11), (update(&plain, false), 0)]
        {
            assert_eq!(remove_unknown(&mut sent, 10), expected);
            assert_eq!(sent, update(&plain, false));
        }
    }

    #[test]
    fn a_stored_report_without_its_mesh_address_is_asked_for_again() {
        let mut job = testing::job("db", 1);
        let connect = Some(ConsulConnect { sidecar_service: Some(Default::default()), ..ConsulConnect::default() });
        job.task_groups[0].services = vec![Service { port_label: "5432".into(), connect, ..Service::default() }];
        let mut alloc = testing::alloc(1, &Arc::new(job));
        for mesh in [None, Some(MeshAddress { is_private: false, port: 5432, endpoint: None })] {
            let lacks_address = mesh.is_none();
            let services = vec![ServiceReport { mesh, ..Default::default() }];
            alloc.services = Some(Arc::new(AllocServices { services, ..Default::default() }));
            assert_eq!(may_be_incomplete(&alloc), lacks_address);
        }
    }

    #[test]
    fn a_stored_report_without_the_variables_of_each_task_is_asked_for_again() {
        let mut job = testing::job("shop", 1);
        let group = &mut job.task_groups[0];
        group.tasks[0].services = vec![Service::default()];
        group.tasks.push(group.tasks[0].clone());
        let mut alloc = testing::alloc(1, &Arc::new(job));
        assert!(may_be_incomplete(&alloc));
        let site = |value: &str| BTreeMap::from([("SITE".to_owned(), value.to_owned())]);
        for (variables, is_incomplete) in [(BTreeMap::new(), true), (site("b"), false)] {
            let services = vec![ServiceReport::default(), ServiceReport { variables, ..Default::default() }];
            alloc.services = Some(Arc::new(AllocServices { services, variables: site("a"), ..Default::default() }));
            assert_eq!(may_be_incomplete(&alloc), is_incomplete);
        }
    }
}
