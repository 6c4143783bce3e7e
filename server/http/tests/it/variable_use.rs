//! `/v1/orch/variable-use`.

use std::sync::Arc;

use http::StatusCode;
use orch_model::job::{Task, Template};
use orch_model::testing;
use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::servers::Servers;
use super::{get, router};

const USE: &str = "/v1/orch/variable-use?path=nomad/jobs/db";

/// Job `db` owns the variable, `web` names it in a template, and `mail` has nothing to do with it.
fn cluster() -> Arc<Servers> {
    let servers = Servers::new();
    let mut web = testing::job("web", 1);
    let embedded_tmpl = r#"{{ with nomadVar "nomad/jobs/db" }}{{ .password }}{{ end }}"#.into();
    web.task_groups[0].tasks[0].templates = vec![Template { embedded_tmpl, ..Template::default() }];
    for (job, eval) in [(web, 1000), (testing::job("db", 1), 1001), (testing::job("mail", 1), 1002)] {
        servers.register(job, eval);
    }
    servers
}

/// Of each task: its job, whether it names the variable, and whether it may read it.
fn tasks(found: &Value) -> Value {
    found["Tasks"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|task| json!([task["JobID"], task["Reads"], task["Allowed"]]))
        .collect()
}

#[tokio::test]
async fn tasks_that_name_a_variable_come_before_those_that_own_it() {
    let found = get(&router(Some(cluster()), None), USE).await.json();
    assert_eq!(tasks(&found), json!([["web", true, true], ["db", false, true]]));
    assert_eq!(found["Policies"], Value::Null);
}

#[tokio::test]
async fn tasks_beyond_the_first_100_are_only_counted() {
    let servers = Servers::new();
    let mut job = testing::job("db", 1);
    let task = job.task_groups[0].tasks[0].clone();
    job.task_groups[0].tasks = (0..103).map(|number| Task { name: format!("t{number}"), ..task.clone() }).collect();
    servers.register(job, 1000);
    let found = get(&router(Some(servers), None), USE).await.json();
    assert_eq!((found["Tasks"].as_array().map(Vec::len), &found["MoreTasks"]), (Some(100), &json!(3)));
}

#[tokio::test]
async fn a_token_sees_the_tasks_of_the_jobs_that_it_may_read() {
    let servers = cluster();
    let router = access::router(&servers);
    let token = |jobs: &str, path: &str| {
        let variables = format!("variables {{\npath \"{path}\" {{ capabilities = [\"list\"] }}\n}}");
        token_for(&servers, &format!("namespace \"default\" {{\ncapabilities = [\"{jobs}\"]\n{variables}\n}}"))
    };
    let found = ask(&router, "GET", USE, &token("read-job", "nomad/*"), "").await.json();
    assert_eq!(tasks(&found), json!([["web", true, false], ["db", false, true]]));
    assert_eq!(found["Policies"], Value::Null);
    assert_eq!(tasks(&ask(&router, "GET", USE, &token("list-jobs", "nomad/*"), "").await.json()), json!([]));
    assert_eq!(ask(&router, "GET", USE, &token("read-job", "other/*"), "").await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_reader_may_read_and_only_a_token_that_may_read_adds_one() {
    let servers = cluster();
    let router = access::router(&servers);
    let operator = access::new_token(&servers, &[], None).1;
    let writer = token_for(
        &servers,
        r#"namespace "default" {
  variables {
    path "*" { capabilities = ["write"] }
  }
}"#,
    );
    let share = async |token: &str, readers: Value| {
        let body = json!({ "Items": { "password": "x" }, "Readers": readers }).to_string();
        ask(&router, "PUT", "/v1/var/nomad/jobs/db", token, body).await.status
    };
    let web = async || tasks(&ask(&router, "GET", USE, &operator, "").await.json())[0].clone();
    assert_eq!(share(&writer, json!(["web"])).await, StatusCode::OK);
    assert_eq!(web().await, json!(["web", true, true]));
    assert_eq!(share(&writer, json!(["web", "mail"])).await, StatusCode::FORBIDDEN);
    assert_eq!(share(&writer, json!([])).await, StatusCode::OK);
    assert_eq!(web().await, json!(["web", true, false]));
}
