//! `/v1/jobs/statuses`, and allocations in the order of their changes.

use std::sync::Arc;

use axum::Router;
use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::evaluation::{EvalStatus, Evaluation, Trigger};
use orch_model::job::{JobType, ParameterizedJobConfig};
use orch_model::namespace::NamespaceSpec;
use orch_model::plan::{Placement, Plan};
use orch_model::{Job, testing};
use orch_state::Command;
use orch_state::commands::{ApplyPlans, PutEvals, PutNamespace, UpdateAllocs};
use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::servers::{Servers, alloc_id, eval_id, placement};
use super::{Answer, get, job, put, router, small_cluster, uuid};

/// Sets the status of evaluation `number` of a job in the default namespace.
pub fn put_eval(servers: &Servers, id: &str, number: u32, status: EvalStatus) {
    let eval = Evaluation::new(eval_id(number), &job(id).key(), 50, JobType::Service, Trigger::JobRegister);
    servers.write(Command::PutEvals(PutEvals { evals: vec![Evaluation { status, ..eval }] }));
}

/// Registered in this order: `api` is healthy with 2 allocations, `cache` is degraded, `db` has no room, and `mail`
/// fails.
pub fn mixed_cluster() -> Arc<Servers> {
    let servers = Servers::new();
    let running = ClientStatus::Running;
    let failed = ClientStatus::Failed;
    let jobs =
        [("api", &[running, running][..]), ("cache", &[running, failed]), ("db", &[]), ("mail", &[failed, failed])];
    for (number, (id, statuses)) in (1..).zip(jobs) {
        servers.register(testing::job(id, 2), 1000 + number);
        for (alloc, status) in (number * 10..).zip(statuses) {
            servers.place(id, 1000 + number, &[alloc]);
            servers.report(alloc, *status, None);
        }
        put_eval(&servers, id, 1000 + number, if id == "db" { EvalStatus::Blocked } else { EvalStatus::Complete });
    }
    servers
}

/// Adds the job `hidden` in the namespace `other`, with allocation 90, which has failed, and 91, which runs.
pub fn add_hidden_job(servers: &Servers) {
    servers.write(Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&"other".into()).into() }));
    let key = servers.register(Job { namespace: "other".into(), ..testing::job("hidden", 2) }, 1090).key();
    servers.commit(Plan { placements: vec![placement(90), placement(91)], ..servers.plan(&key, 1090) });
    servers.report(90, ClientStatus::Failed, None);
    servers.report(91, ClientStatus::Running, None);
}

fn ids(answer: &Answer) -> Vec<String> {
    answer.json().as_array().unwrap().iter().map(|row| row["ID"].as_str().unwrap().to_owned()).collect()
}

async fn listed(router: &Router, query: &str) -> String {
    ids(&get(router, &format!("/v1/jobs/statuses?{query}")).await).join(" ")
}

/// The IDs of all pages of one row each.
async fn paged(router: &Router, uri: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let page = get(router, &format!("{uri}&per_page=1&next_token={token}")).await;
        all.extend(ids(&page));
        token = page.header("x-nomad-nexttoken").to_owned();
        if token.is_empty() {
            return all;
        }
    }
}

#[tokio::test]
async fn a_row_has_the_fields_of_nomad() {
    let servers = small_cluster();
    servers.report(1, ClientStatus::Running, None);
    let row = servers.state().job_row(&job("web").key()).unwrap().clone();
    let alloc = |number, status| {
        json!({
            "ID": uuid(number), "Group": "web", "ClientStatus": status, "NodeID": uuid(2), "JobVersion": 0,
            "DeploymentStatus": { "Canary": false, "Healthy": null }, "FollowupEvalID": "", "HasPausedTask": false,
        })
    };
    assert_eq!(
        get(&router(Some(servers), None), "/v1/jobs/statuses").await.json(),
        json!([{
            "ID": "web", "Namespace": "default", "Name": "web", "Type": "service", "NodePool": "default",
            "Datacenters": ["*"], "Priority": 50, "Version": 0, "SubmitTime": row.job.submit_time.0,
            "ModifyIndex": row.modify_index.0, "Allocs": [alloc(1, "running"), alloc(2, "pending")],
            "GroupCountSum": 2, "ChildStatuses": null, "ParentID": "", "LatestDeployment": null, "Stop": false,
            "Status": "running", "IsPack": false,
        }])
    );
}

#[tokio::test]
async fn health_and_cause_are_those_of_why() {
    let router = router(Some(mixed_cluster()), None);
    let rows = get(&router, "/v1/jobs/statuses?counts=true&sort=name").await.json();
    for (row, health) in rows.as_array().unwrap().iter().zip(["healthy", "degraded", "waiting", "failing"]) {
        let why = get(&router, &format!("/v1/orch/job/{}/why", row["ID"].as_str().unwrap())).await.json();
        assert_eq!((&row["Health"], &why["Health"]), (&json!(health), &json!(health)));
        assert_eq!(row["Cause"], if health == "healthy" { json!("") } else { why["Summary"]["Text"].clone() });
        assert_eq!((&row["Allocs"], &row["Wanted"], &row["Restarts"]), (&Value::Null, &json!(2), &json!(0)));
    }
    assert!(rows[2]["Cause"].as_str().unwrap().starts_with("2 allocations have no node: not enough memory"));
    assert_eq!(rows[2]["Counts"]["Unplaced"], 2);
}

#[tokio::test]
async fn replaced_allocations_count_only_with_their_restarts() {
    let servers = Servers::new();
    let mut web = testing::job("web", 1);
    web.task_groups[0].tasks[0].config.insert("image".into(), json!("redis:7"));
    let key = servers.register(web, 1000).key();
    servers.place("web", 1000, &[1]);
    let tasks = Arc::from([TaskState { state: TaskRunState::Dead, failed: true, restarts: 2, ..TaskState::default() }]);
    let update =
        AllocUpdate { id: alloc_id(1), client_status: ClientStatus::Failed, tasks, health: None, services: None };
    servers
        .write(Command::UpdateAllocs(UpdateAllocs { updates: vec![(testing::node(1).build().id, update)], seed: 1 }));
    let router = router(Some(servers.clone()), None);
    let row = async || get(&router, "/v1/jobs/statuses?counts=true").await.json()[0].clone();
    assert_eq!(row().await["Counts"]["Failed"], 1);
    let placements = vec![Placement { previous: Some(alloc_id(1)), ..placement(2) }];
    servers.commit(Plan { placements, ..servers.plan(&key, 1000) });
    let row = row().await;
    assert_eq!(
        row["Counts"],
        json!({ "Running": 0, "Pending": 1, "Failed": 0, "Lost": 0, "Unknown": 0, "Complete": 0, "Unplaced": 0 })
    );
    assert_eq!((&row["Restarts"], &row["Images"]), (&json!(2), &json!(["redis:7"])));
}

#[tokio::test]
async fn pages_follow_each_order_in_both_directions() {
    let servers = mixed_cluster();
    servers.register(Job { priority: 60, ..testing::job("cache", 2) }, 1005);
    let router = router(Some(servers), None);
    for (sort, expected) in [
        ("", "cache mail db api"),
        ("name", "api cache db mail"),
        ("health", "mail cache db api"),
        ("changed", "cache mail db api"),
        ("running", "api cache db mail"),
        ("restarts", "api cache db mail"),
    ] {
        assert_eq!(listed(&router, &format!("sort={sort}")).await, expected, "{sort}");
        let uri = format!("/v1/jobs/statuses?counts=true&sort={sort}");
        assert_eq!(paged(&router, &uri).await.join(" "), expected, "{sort}");
        let mut reversed = paged(&router, &format!("{uri}&reverse=true")).await;
        reversed.reverse();
        assert_eq!(reversed.join(" "), expected, "{sort}");
    }
}

#[tokio::test]
async fn numbers_in_names_are_ordered_by_value_across_pages() {
    let servers = mixed_cluster();
    for (id, eval) in [("job-10", 2000), ("job-2", 2001), ("job-1", 2002)] {
        servers.register(testing::job(id, 1), eval);
    }
    let listed = paged(&router(Some(servers), None), "/v1/jobs/statuses?sort=name&prefix=job").await;
    assert_eq!(listed, ["job-1", "job-2", "job-10"]);
}

#[tokio::test]
async fn the_token_is_the_modify_index_unless_jobs_share_it() {
    let servers = mixed_cluster();
    let router = router(Some(servers.clone()), None);
    let index = servers.state().job_row(&job("db").key()).unwrap().modify_index.0;
    let first = get(&router, "/v1/jobs/statuses?per_page=1").await;
    assert_eq!((first.header("x-nomad-nexttoken"), first.header("x-orch-total")), (index.to_string().as_str(), "4"));
    assert_eq!(listed(&router, &format!("next_token={index}")).await, "db cache api");
    assert_eq!(listed(&router, &format!("next_token={}&reverse=true", index + 1)).await, "mail");
    let keys = [("x", 2000), ("y", 2001)].map(|(id, eval)| servers.register(testing::job(id, 1), eval).key());
    let plan = |(number, key)| Plan { placements: vec![placement(number)], ..servers.plan(key, 2000) };
    servers.write(Command::ApplyPlans(ApplyPlans { plans: (70..).zip(&keys).map(plan).collect() }));
    assert_eq!(paged(&router, "/v1/jobs/statuses?").await, ["x", "y", "mail", "db", "cache", "api"]);
}

#[tokio::test]
async fn search_and_filter_see_the_health() {
    let router = router(Some(mixed_cluster()), None);
    for (query, expected) in [
        ("search=CACHE", "cache"),
        ("search=service+ai", "db mail"),
        ("search=failing+cache", ""),
        ("search=default+degr", "cache"),
        ("filter=Priority==50+and+ID!=api", "cache db mail"),
        ("filter=Health==waiting", "db"),
        ("filter=Counts.Failed!=0+and+Name!=mail", "cache"),
        ("filter=Cause+contains+memory", "db"),
    ] {
        assert_eq!(listed(&router, &format!("sort=name&{query}")).await, expected, "{query}");
    }
    assert_eq!(get(&router, "/v1/jobs/statuses?search=ai&per_page=1").await.header("x-orch-total"), "2");
    for query in ["sort=size", "next_token=x", "filter=Nothing==1", &format!("search={}", "a".repeat(1025))] {
        assert_eq!(get(&router, &format!("/v1/jobs/statuses?{query}")).await.status, 400, "{query}");
    }
}

#[tokio::test]
async fn children_are_listed_on_request() {
    let servers = small_cluster();
    let parameterized_job = Some(ParameterizedJobConfig::default());
    servers.register(Job { r#type: "batch".into(), parameterized_job, ..testing::job("work", 1) }, 1001);
    let router = router(Some(servers), None);
    assert_eq!(get(&router, "/v1/jobs/statuses").await.json()[0]["ChildStatuses"], json!([]));
    let child = put(&router, "/v1/job/work/dispatch", "{}").await.json()["DispatchedJobID"].clone();
    let child = child.as_str().unwrap();
    assert_eq!(get(&router, "/v1/jobs/statuses").await.json()[0]["ChildStatuses"], json!(["pending"]));
    assert_eq!(listed(&router, "sort=name").await, "web work");
    assert_eq!(listed(&router, "sort=name&include_children=true").await, format!("web work {child}"));
    assert_eq!(listed(&router, "parent=work").await, child);
    for (include, rows) in [(false, 0), (true, 1)] {
        let body = json!({ "Jobs": [{ "ID": child }], "IncludeChildren": include }).to_string();
        assert_eq!(ids(&put(&router, "/v1/jobs/statuses", &body).await).len(), rows);
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_for_named_jobs_waits_for_these_only() {
    let servers = mixed_cluster();
    let router = router(Some(servers.clone()), None);
    let body = r#"{"Jobs":[{"ID":"api"},{"ID":"db","Namespace":"default"}]}"#;
    assert_eq!(put(&router, "/v1/jobs/statuses", "{}").await.body, "no jobs in request");
    let first = put(&router, "/v1/jobs/statuses?per_page=1", body).await;
    assert_eq!(ids(&first), ["db", "api"]);
    let uri = format!("/v1/jobs/statuses?index={}", first.header("x-nomad-index"));
    let changes = async {
        for alloc in [20, 10] {
            tokio::task::yield_now().await;
            servers.report(alloc, ClientStatus::Failed, None);
        }
    };
    let (second, ()) = tokio::join!(put(&router, &uri, body), changes);
    assert_eq!(second.header("x-nomad-index"), servers.state().last_index().0.to_string());
    assert_eq!(second.json()[1]["Allocs"][0]["ClientStatus"], "failed");
}

#[tokio::test]
async fn rows_and_total_cover_the_namespaces_that_the_token_may_read() {
    let servers = small_cluster();
    add_hidden_job(&servers);
    let router = access::router(&servers);
    let both = r#"{"Jobs":[{"ID":"web","Namespace":"default"},{"ID":"hidden","Namespace":"other"}]}"#;
    for (own, visible, foreign) in [("default", "web", "other"), ("other", "hidden", "default")] {
        let token = token_for(&servers, &format!(r#"namespace "{own}" {{ policy = "read" }}"#));
        for (method, query, body) in [("GET", "?namespace=*", ""), ("POST", "?namespace=*", ""), ("POST", "", both)] {
            let answer = ask(&router, method, &format!("/v1/jobs/statuses{query}"), &token, body).await;
            assert_eq!((ids(&answer), answer.header("x-orch-total")), (vec![visible.to_owned()], "1"));
        }
        let named = json!({ "Jobs": [{ "ID": "any", "Namespace": foreign }] }).to_string();
        assert_eq!(ask(&router, "POST", "/v1/jobs/statuses", &token, named).await.status, 403);
        for method in ["GET", "POST"] {
            let uri = format!("/v1/jobs/statuses?namespace={foreign}");
            assert_eq!(ask(&router, method, &uri, &token, "").await.status, 403);
        }
    }
}

#[tokio::test]
async fn allocations_are_paged_by_their_last_change() {
    let servers = mixed_cluster();
    servers.report(11, ClientStatus::Failed, None);
    let router = router(Some(servers), None);
    let mut expected = [11, 41, 40, 21, 20, 10].map(|number| uuid(number).to_string());
    assert_eq!(paged(&router, "/v1/allocations?sort=modified").await, expected);
    expected.reverse();
    assert_eq!(paged(&router, "/v1/allocations?sort=modified&reverse=true").await, expected);
    assert_eq!(get(&router, "/v1/allocations?sort=size").await.status, 400);
}
