//! Fills a cluster with two nodes, a CSI plugin, and the records of tenants.

use std::sync::Arc;

use orch_model::allocation::{AllocServices, AllocUpdate, ClientStatus, ServiceKey, ServiceReport, TaskState};
use orch_model::apps::{AppKey, Rendering};
use orch_model::csi::{ControllerFeature, PluginReport, PluginRole};
use orch_model::deployment::GroupRollout;
use orch_model::node::NodeDescription;
use orch_model::plan::{Placement, Plan};
use orch_model::{AllocId, Deployment, JobKey, RaftId, StateIndex, testing};
use orch_state::Command;
use orch_state::commands::{
    Acceptance, AdvanceApp, AppStep, JobWrite, RegisterJob, RegisterNode, UpdateAllocs, WriteCause,
};
use serde_json::json;
use uuid::Uuid;

use super::requests::{lines, parse_line};
use super::tenant::Tenant;
use crate::access::{ask, new_token, router};
use crate::servers::{Servers, alloc_id, placement};

pub fn shared_cluster() -> Arc<Servers> {
    use ControllerFeature::{AttachDetach, Clone, CreateDelete, ListSnapshots, ListVolumes, Snapshots};
    let servers = Servers::new();
    let mut job = testing::job("plugin", 1);
    let task = json!({ "Name": "app", "CSIPluginConfig": { "ID": "disks", "Type": "monolith" } });
    job.task_groups[0].tasks[0] = serde_json::from_value(task).unwrap();
    servers.register(job, 1000);
    servers.place("plugin", 1000, &[1]);
    let plugin = PluginReport {
        role: PluginRole::Monolith,
        alloc_id: alloc_id(1),
        controller: [AttachDetach, Clone, CreateDelete, ListSnapshots, ListVolumes, Snapshots].into(),
        ..testing::csi_plugin("node-1")
    };
    let mut first = NodeDescription::clone(&servers.state().nodes().next().unwrap().described);
    first.csi_plugins.push(plugin);
    for (number, mut description) in [(1, first), (2, testing::node(2).description())] {
        description.attributes.insert("plugins.host_volume.mkdir.version".into(), "1".into());
        description.attributes.insert("orch.features".into(), "mesh_links,network_keys".into());
        let node_id = testing::node(number).build().id;
        let description = Arc::new(description);
        servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 2 }));
    }
    servers
}

/// Sends the requests of `records.txt`, and adds the IDs in their responses to `tenant`.
pub async fn create(servers: &Arc<Servers>, tenant: &mut Tenant) {
    let (_, management) = new_token(servers, &[], None);
    let router = router(servers);
    for line in lines("records.txt") {
        if line == "PLACE" {
            deploy(servers, tenant);
            fail(servers, tenant);
            follow_git(servers, tenant);
            continue;
        }
        let line = tenant.fill(&line).replace("\"<rules>\"", &json!(tenant.rules()).to_string());
        let (request, captures) = line.split_once(" => ").unwrap_or((&line, ""));
        let [method, path, query, body] = parse_line(request);
        let uri = format!("{path}?namespace={}&{query}", tenant.names["namespace"]);
        let answer = ask(&router, method, &uri, &management, body.to_owned()).await;
        assert_eq!(answer.status, 200, "{request}: {}", answer.body);
        for [kind, pointer] in captures.split(' ').collect::<Vec<_>>().as_chunks().0 {
            let id = answer.json().pointer(pointer).and_then(|id| id.as_str().map(str::to_owned));
            tenant.names.insert((*kind).to_owned(), id.unwrap_or_else(|| panic!("{line}: {}", answer.body)));
        }
    }
    tenant.token = tenant.names.remove("token").unwrap();
    // A tenant cannot change a notifier that a management token has added.
    let uri = tenant.fill("/v1/orch/notifier/<notifier>?namespace=<namespace>");
    let added = ask(&router, "PUT", &uri, &tenant.token, tenant.fill(r#"{"URL": "https://<secret>.test/hook"}"#)).await;
    assert_eq!(added.status, 200, "{}", added.body);
}

fn job_key(tenant: &Tenant, kind: &str) -> JobKey {
    JobKey::new(&tenant.names["namespace"].as_str().into(), &tenant.names[kind].as_str().into())
}

/// Gives the service a deployment whose canary is healthy.
fn deploy(servers: &Servers, tenant: &Tenant) {
    let key = job_key(tenant, "job");
    let plan = Plan { eval_id: tenant.names["eval"].parse().unwrap(), ..servers.plan(&key, 0) };
    let group = GroupRollout { desired_total: 2, desired_canaries: 1, ..GroupRollout::default() };
    let id = tenant.names["deployment"].parse().unwrap();
    let deployment = Deployment::new(id, plan.job.clone(), StateIndex(0), 50, [("web".to_owned(), group)].into());
    let alloc_id = tenant.names["alloc"].parse().unwrap();
    let placements = vec![Placement { alloc_id, deployment: Some(id), canary: true, ..placement(0) }];
    servers.commit(Plan { placements, deployment: Some(deployment), ..plan });
    let key = ServiceKey::of(None, &servers.state().job(&key).unwrap().task_groups[0].services[0]);
    let services = vec![ServiceReport { key, ..ServiceReport::default() }];
    report(servers, alloc_id, ClientStatus::Running, Some(AllocServices { services, ..AllocServices::default() }));
}

fn fail(servers: &Servers, tenant: &Tenant) {
    let alloc_id = AllocId::from_uuid(Uuid::new_v4());
    let placements = vec![Placement { alloc_id, ..placement(0) }];
    servers.commit(Plan { placements, ..servers.plan(&job_key(tenant, "failed_job"), 0) });
    report(servers, alloc_id, ClientStatus::Failed, None);
}

/// Lets the source own the periodic job.
fn follow_git(servers: &Servers, tenant: &Tenant) {
    let job = orch_model::Job::clone(servers.state().job(&job_key(tenant, "periodic_job")).unwrap());
    let key = AppKey::of_source(&job.namespace, &tenant.names["source"]);
    let renderings =
        vec![Arc::new(Rendering { job: job.clone(), file: tenant.fill("<secret>"), ..Rendering::default() })];
    let accept = Acceptance { commit: "1111".into(), renderings, ..Acceptance::default() };
    let write = JobWrite::Register(RegisterJob::new(job.clone(), Default::default()).into());
    let write = AppStep::Write { job: job.key(), seen: job.job_modify_index, cause: WriteCause::Commit, write };
    for step in [AppStep::Accept(accept), write] {
        servers.write(Command::AdvanceApp(AdvanceApp::new(servers.state().app(&key).unwrap(), step).into()));
    }
}

fn report(servers: &Servers, id: AllocId, client_status: ClientStatus, services: Option<AllocServices>) {
    let tasks = Arc::from([TaskState::default()]);
    let health = Some(client_status == ClientStatus::Running);
    let update = AllocUpdate { id, client_status, tasks, health, services: services.map(Arc::new) };
    let updates = vec![(testing::node(1).build().id, update)];
    servers.write(Command::UpdateAllocs(UpdateAllocs { updates, seed: servers.state().last_index().0 }));
}
