//! What jobs may read and do under access control, and the policies that they get when their cluster is closed.

use std::sync::Arc;

use orch_model::Job;
use orch_model::acl::{AclPolicy, WorkloadScope};
use orch_model::job::Template;
use orch_state::Command;
use orch_state::commands::ChangeAcl;
use serde_json::json;

use super::access::{self, ask, new_token, token_for};
use super::servers::Servers;
use super::{job, put};

fn with_template(id: &str, text: &str) -> Job {
    let mut job = job(id);
    let template = Template { embedded_tmpl: text.into(), dest_path: "local/x".into(), ..Template::default() };
    job.task_groups[0].tasks[0].templates = vec![template];
    job
}

/// The job and the rules of each policy, without white space, after a request to close the cluster.
async fn policies_after_close(servers: &Arc<Servers>, router: &axum::Router, token: &str) -> Vec<(String, String)> {
    // These servers cannot close their cluster, which is the step after the policies.
    let answer = ask(router, "PUT", "/v1/orch/close", token, "").await;
    assert!(answer.body.contains("leader"), "{}", answer.body);
    let state = servers.state();
    let attached = state.acl_policies().filter_map(|policy| Some((policy.workloads.as_ref()?, &policy.rules)));
    attached.map(|(scope, rules)| (scope.job_id.to_string(), rules.split_whitespace().collect())).collect()
}

#[tokio::test]
async fn each_job_gets_a_policy_for_exactly_the_variables_that_it_reads() {
    let servers = Servers::new();
    let mut agent = super::agent(Some(servers.clone()), None, None);
    agent.info.acl.remote_bootstrap = true;
    let open = orch_http::routers(agent).users;
    put(&open, "/v1/namespace/apps", r#"{"Name":"apps"}"#).await;
    put(&open, "/v1/var/kv/currency", r#"{"Items":{"value":"EUR"}}"#).await;
    servers.register(with_template("web", r#"{{ nomadVar "old" }}"#), 1000);
    servers.place("web", 1000, &[1]);
    servers.register(with_template("web", r#"{{ nomadVar "nomad/jobs/db" }}{{ nomadVarList "users@apps" }}"#), 1001);
    servers.register(with_template("own", r#"{{ nomadVar "nomad/jobs/own" }}{{ key "currency" }}"#), 1002);
    servers.register(with_template("greedy", r#"{{ nomadVar "*" }}{{ nomadVar "a@*" }}"#), 1003);
    put(&open, "/v1/var/shared", r#"{"Items":{"a":"b"},"Readers":["reader"]}"#).await;
    servers.register(with_template("reader", r#"{{ nomadVar "shared" }}"#), 1005);
    let shop = with_template("shop", r#"{{ key "currency" }}{{ key "of/consul" }}"#);
    servers.register(Job { namespace: "apps".into(), ..shop }, 1004);

    let of_shop = r#"namespace"default"{variables{path"kv/currency"{capabilities=["read"]}}}"#;
    let of_web = concat!(
        r#"namespace"apps"{variables{path"users*"{capabilities=["list"]}}}"#,
        r#"namespace"default"{variables{path"nomad/jobs/db"{capabilities=["read"]}path"old"{capabilities=["read"]}}}"#
    );
    let expected = [("shop".to_owned(), of_shop.to_owned()), ("web".to_owned(), of_web.to_owned())];
    assert_eq!(policies_after_close(&servers, &open, "").await, expected);
}

#[tokio::test]
async fn a_job_gains_no_variable_where_access_control_is_on_already() {
    let servers = Servers::new();
    servers.register(with_template("web", r#"{{ nomadVar "secret" }}"#), 1000);
    let (_, management) = new_token(&servers, &[], None);
    assert_eq!(policies_after_close(&servers, &access::router(&servers), &management).await, []);
}

#[tokio::test]
async fn a_variable_of_another_namespace_is_pinned_only_if_the_task_may_read_it() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let mut web = with_template("web", r#"{{ nomadVar "own" }}{{ nomadVar "db@other" }}"#);
    web.task_groups[0].tasks[0].templates[0].change_mode = "rollout".into();
    let pinned = async || {
        let answer = ask(&router, "PUT", "/v1/jobs", &token, json!({ "Job": web }).to_string()).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        servers.state().job(&web.key()).unwrap().pinned_variables().map(|pinned| pinned.path).collect::<Vec<_>>()
    };
    assert_eq!(pinned().await, ["own"]);
    servers.write(Command::ChangeAcl(Box::new(ChangeAcl::PutPolicy(AclPolicy {
        name: "db".into(),
        rules: "namespace \"other\" { variables { path \"db\" { capabilities = [\"read\"] } } }".into(),
        workloads: Some(WorkloadScope { namespace: "default".into(), ..WorkloadScope::default() }),
        ..AclPolicy::default()
    }))));
    assert_eq!(pinned().await, ["db", "own"]);
}

#[tokio::test]
async fn an_upgrade_of_agents_is_run_or_reverted_to_only_by_a_writer_of_nodes() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let mut upgrade = job("web");
    upgrade.task_groups[0].tasks[0].driver = "agent_upgrade".into();
    servers.register(upgrade.clone(), 1000);
    servers.register(job("web"), 1001);
    let requests = [("/v1/jobs", json!({ "Job": upgrade })), ("/v1/job/web/revert", json!({ "JobVersion": 0 }))];
    for (level, is_denied) in [("read", true), ("write", false)] {
        let rules = format!("namespace \"default\" {{ policy = \"write\" }}\nnode {{ policy = {level:?} }}");
        let token = token_for(&servers, &rules);
        for (path, body) in &requests {
            let answer = ask(&router, "PUT", path, &token, body.to_string()).await;
            assert_eq!(answer.status == 403, is_denied, "{level} {path}: {}", answer.body);
        }
    }
}
