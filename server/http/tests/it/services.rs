//! The catalogue of services.

use std::sync::Arc;

use orch_model::allocation::{AllocServices, AllocUpdate, ClientStatus, ServiceKey, ServiceReport, TaskState};
use orch_model::job::Service;
use orch_model::testing;
use orch_state::Command;
use orch_state::commands::UpdateAllocs;

use super::servers::{Servers, alloc_id};
use super::{get, router};

#[tokio::test]
async fn a_tag_of_a_pending_allocation_is_listed_only_with_the_values_of_its_variables() {
    let servers = Servers::new();
    let service = Service { name: "web".into(), tags: vec!["host=${DOMAIN}".into()], ..Service::default() };
    let report = ServiceReport { key: ServiceKey::of(None, &service), ..ServiceReport::default() };
    let mut job = testing::job("web", 1);
    job.task_groups[0].services = vec![service];
    servers.register(job, 1000);
    servers.place("web", 1000, &[1]);
    let router = router(Some(servers.clone()), None);
    for domain in [None, Some("example.org")] {
        let variables = domain.map(|domain| ("DOMAIN".to_owned(), domain.to_owned())).into_iter().collect();
        let services =
            Some(Arc::new(AllocServices { services: vec![report.clone()], variables, ..Default::default() }));
        let tasks = Arc::from([TaskState::default()]);
        let update =
            AllocUpdate { id: alloc_id(1), client_status: ClientStatus::Pending, tasks, health: None, services };
        let updates = vec![(testing::node(1).build().id, update)];
        servers.write(Command::UpdateAllocs(UpdateAllocs { updates, seed: 1 }));
        for path in ["/v1/services", "/v1/orch/services", "/v1/service/web", "/v1/job/web/services"] {
            let body = get(&router, path).await.body;
            let shown = (body.contains("${DOMAIN}"), body.contains("host=example.org"));
            assert_eq!(shown, (false, domain.is_some()), "{path}: {body}");
        }
    }
}
