//! The fuzzy search.

use axum::Router;
use orch_http::SearchSettings;
use orch_model::Job;
use orch_model::job::Service;
use serde_json::{Value, json};

use super::access::{ask, token_for};
use super::{Answer, agent, job, put, router, small_cluster, uuid};

async fn search(router: &Router, token: &str, text: &str, context: &str) -> Answer {
    let body = json!({ "Text": text, "Context": context, "Namespace": "*" }).to_string();
    ask(router, "POST", "/v1/search/fuzzy", token, body).await
}

fn names(answer: &Value, kind: &str) -> Vec<String> {
    let matches = answer["Matches"][kind].as_array().into_iter().flatten();
    matches.map(|found| found["ID"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn matches_have_their_scope_and_are_ordered_by_position_length_and_name() {
    let servers = small_cluster();
    let mut shop = job("a-Web");
    let task = &mut shop.task_groups[0].tasks[0];
    (task.driver, task.config) = ("docker".into(), [("image".into(), json!("webdav:2"))].into());
    task.services = vec![Service { name: "web-api".into(), ..Service::default() }];
    for (job, eval) in [shop, job("web-b"), job("web-a"), job("web2"), job("db")].into_iter().zip(70..) {
        servers.register(job, eval);
    }
    let router = router(Some(servers), None);
    let found = search(&router, "", "WEB", "all").await.json();
    assert_eq!(names(&found, "jobs"), ["web", "web2", "web-a", "web-b", "a-Web"]);
    let matches = &found["Matches"];
    let in_task = json!(["default", "a-Web", "web", "app"]);
    assert_eq!(matches["images"], json!([{ "ID": "webdav:2", "Scope": in_task }]));
    assert_eq!(matches["services"], json!([{ "ID": "web-api", "Scope": in_task }]));
    assert_eq!(matches["allocs"][0], json!({ "ID": "web.web[1]", "Scope": ["default", uuid(1).to_string()] }));
    assert_eq!(
        (&matches["evals"], &matches["nodes"], &found["Truncations"]["nodes"]),
        (&json!([]), &json!(null), &json!(false))
    );
    let eval = uuid(1000).to_string();
    assert_eq!(search(&router, "", &eval, "evals").await.json()["Matches"], json!({ "evals": [{ "ID": eval }] }));
    assert_eq!(search(&router, "", "absent", "jobs").await.json()["Matches"], json!({}));
    for (text, context) in [("w", "all"), ("web", "cats"), ("w".repeat(1025).as_str(), "all")] {
        assert!(!search(&router, "", text, context).await.status.is_success(), "{text} {context}");
    }
}

#[tokio::test]
async fn the_agent_decides_the_limits_of_a_fuzzy_search() {
    let servers = small_cluster();
    servers.register(job("a-web"), 70);
    let with = async |search_settings| {
        let mut agent = agent(Some(servers.clone()), None, None);
        agent.info.search = search_settings;
        search(&orch_http::router(agent), "", "web", "jobs").await
    };
    let usual = SearchSettings::default;
    for (settings, expected, is_truncated) in [
        (
            SearchSettings { limit_query: 2, limit_results: 2, min_term_length: 3, ..usual() },
            &["web", "a-web"][..],
            false,
        ),
        (SearchSettings { limit_query: 1, ..usual() }, &["a-web"][..], true),
        (SearchSettings { limit_results: 1, ..usual() }, &["web"][..], true),
    ] {
        let found = with(settings).await.json();
        assert_eq!(names(&found, "jobs"), expected);
        assert_eq!(found["Truncations"]["jobs"], is_truncated);
    }
    assert_eq!(with(SearchSettings { is_fuzzy_enabled: false, ..usual() }).await.body, "fuzzy search is not enabled");
    let short = with(SearchSettings { min_term_length: 4, ..usual() }).await;
    assert_eq!(short.body, "fuzzy search query must be at least 4 characters, got 3");
}

#[tokio::test]
async fn a_search_finds_only_what_the_caller_may_see() {
    let servers = small_cluster();
    let open = router(Some(servers.clone()), None);
    assert_eq!(put(&open, "/v1/namespace/webs", r#"{"Name":"webs"}"#).await.status, 200);
    servers.register(Job { namespace: "webs".into(), ..job("web-hidden") }, 70);
    for path in ["web/shown", "web/hidden"] {
        assert_eq!(put(&open, &format!("/v1/var/{path}"), r#"{"Items":{"a":"b"}}"#).await.status, 200);
    }
    let rules = r#"namespace "default" {
        capabilities = ["list-jobs"]
        variables { path "web/shown" { capabilities = ["list"] } }
    }"#;
    let token = token_for(&servers, rules);
    let secured = super::access::router(&servers);
    let expected = json!({
        "deployment": [], "evals": [], "host_volumes": [], "scaling_policy": [], "volumes": [],
        "jobs": [{ "ID": "web", "Scope": ["default", "web"] }],
        "vars": [{ "ID": "web/shown", "Scope": ["default", "web/shown"] }],
    });
    assert_eq!(search(&secured, &token, "web", "all").await.json()["Matches"], expected);
    assert_eq!(names(&search(&open, "", "node", "nodes").await.json(), "nodes").len(), 1);
    assert_eq!(search(&secured, &token, "node", "nodes").await.json()["Matches"], json!({}));
}
