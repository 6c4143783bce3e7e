//! Isolation of tenants, on every route of the route table.
//!
//! A victim and its neighbour have the same kinds of records. For each route, the test finds a request by which the
//! victim's own token shows or changes the victim's data. Intruders send that request, and variations with the victim's
//! names in each parameter and field. None of theirs may have such an effect.

mod cluster;
mod nodes;
mod records;
mod requests;
mod tenant;

use serde_json::json;

use self::cluster::{Cluster, Effect, Outcome};
use self::requests::{Request, Route, lines, parse_line};

/// Routes of tenants on which the victim's own request has no effect, with the status that the handler answers.
/// Intruders must get 403 for that request.
const WITHOUT_EFFECT: &[(&str, u16)] = &[
    // Their answers have no names.
    ("GET /v1/evaluations/count", 200),
    ("GET /v1/orch/job/{job_id}/autoscaling", 200),
    ("GET /v1/orch/job/{job_id}/changes", 200),
    ("PUT /v1/validate/job", 200),
    ("PUT /v1/orch/job-text-errors", 200),
    // The variable of the victim has no certificate.
    ("GET /v1/orch/certificate/{path}", 400),
    // They need a second region.
    ("GET /v1/orch/job/{job_id}/regions", 404),
    ("PUT /v1/deployment/unblock/{deployment_id}", 400),
    // It never deletes anything.
    ("DELETE /v1/service/{service_name}", 404),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intruder {
    Tenant,
    Task,
    Anonymous,
}

/// Tasks read the services of all namespaces: see "What access control does not cover" in `docs/acl.md`.
fn is_documented(intruder: Intruder, route: &Route, effect: &Effect) -> bool {
    let is_catalogue = ["GET /v1/services", "GET /v1/service/{service_name}"].contains(&route.name.as_str());
    intruder == Intruder::Task && is_catalogue && matches!(effect, Effect::Shown(_))
}

/// A template of a request, and its outcome when the victim sends it.
struct Baseline<'a> {
    route: &'a Route,
    template: Request,
    outcome: Outcome,
}

impl Baseline<'_> {
    fn has_effect(&self) -> bool {
        self.outcome.status.is_success() && !self.outcome.effects.is_empty()
    }
}

/// The templates of all routes, each with the kind of name in its path that gets the victim furthest.
async fn baselines<'a>(cluster: &mut Cluster, routes: &'a [Route]) -> Vec<Baseline<'a>> {
    let victim = cluster.victim.clone();
    let examples = lines("examples.txt");
    let mut baselines = Vec::new();
    for route in routes {
        for template in route.templates(&examples) {
            let mut candidates = Vec::new();
            for kind in victim.names.keys().take(if route.name.contains('{') { usize::MAX } else { 1 }) {
                let template = template.with(&["path"], json!(format!("<{kind}>")));
                let outcome = cluster.try_out(&template.of(&victim), &victim.token).await;
                candidates.push(Baseline { route, template, outcome });
            }
            baselines.extend(candidates.into_iter().max_by_key(|Baseline { outcome, .. }| {
                (outcome.status.is_success(), outcome.effects.len(), outcome.status != 404)
            }));
        }
    }
    baselines
}

async fn assert_isolated_from(intruder: Intruder) {
    let mut cluster = Cluster::new().await;
    let token = match intruder {
        Intruder::Tenant => cluster.neighbour.token.clone(),
        Intruder::Task => cluster.task_token().await,
        Intruder::Anonymous => String::new(),
    };
    let routes = cluster.routes().await;
    let baselines = baselines(&mut cluster, &routes).await;
    let mut problems = Vec::new();
    for Baseline { route, template, outcome } in &baselines {
        // A source keeps the policies of a token, and a task has none.
        let suits_task = is_namespaced(route) && route.name != "PUT /v1/gitops/source/{name}";
        if intruder == Intruder::Tenant || intruder == Intruder::Task && suits_task {
            let own = cluster.try_out(&template.of(&cluster.neighbour), &token).await;
            assert_eq!(own.status, outcome.status, "the intruder cannot use {} itself: {}", route.name, own.body);
        }
        if WITHOUT_EFFECT.iter().any(|(name, _)| *name == route.name) {
            assert_eq!(cluster.try_out(&template.of(&cluster.victim), &token).await.status, 403, "{}", route.name);
        }
        let mut writes = Vec::new();
        let mut breaches = Vec::new();
        for request in route.variations(template, &cluster.victim, &cluster.neighbour) {
            let Outcome { status, body, mut effects, has_written } = cluster.try_out(&request, &token).await;
            effects.retain(|effect| !is_documented(intruder, route, effect));
            breaches.extend((!effects.is_empty()).then(|| format!("{request}\n  {effects:?}\n  {status} {body:.300}")));
            writes.extend(has_written.then_some(request));
        }
        problems.extend(breaches.into_iter().take(3));
        let changed = changed_answers(&mut cluster, &baselines, &writes, &token).await;
        problems.extend(changed.iter().map(|answer| format!("{} changes the victim's {answer}", route.name)));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Applies all `writes`, and returns the victim's reads that then have another answer.
async fn changed_answers(
    cluster: &mut Cluster,
    baselines: &[Baseline<'_>],
    writes: &[Request],
    token: &str,
) -> Vec<String> {
    let mut changed = Vec::new();
    if writes.is_empty() {
        return changed;
    }
    for write in writes {
        cluster.send(write, token).await;
    }
    // Answers that need `node:read` are about nodes, which tenants share.
    let is_private =
        |route: &Route| route.is_blocking_read && is_namespaced(route) && !route.requires.contains("node:");
    for Baseline { template, outcome, .. } in
        baselines.iter().filter(|baseline| baseline.has_effect() && is_private(baseline.route))
    {
        let read = template.of(&cluster.victim);
        let (_, _, body) = cluster.send(&read, &cluster.victim.token).await;
        changed.extend((body != outcome.body).then(|| format!("{read}\n  from {}\n  to {body}", outcome.body)));
    }
    cluster.reset();
    changed
}

fn is_namespaced(route: &Route) -> bool {
    // Plugins belong to the cluster, although a capability in a namespace also opens their list.
    ["namespace", "variables"].iter().any(|word| route.requires.contains(word)) && route.name != "GET /v1/plugins"
}

#[tokio::test(start_paused = true)]
async fn the_generated_requests_have_an_effect_with_the_victims_own_token() {
    let mut cluster = Cluster::new().await;
    let routes = cluster.routes().await;
    for line in lines("examples.txt") {
        let name = parse_line(&line)[..2].join(" ");
        assert!(routes.iter().any(|route| route.name == name), "examples.txt has the unknown route {name}");
    }
    let mut problems = Vec::new();
    for baseline in baselines(&mut cluster, &routes).await {
        let Baseline { route, template, outcome: Outcome { status, body, .. } } = &baseline;
        let is_reached = match WITHOUT_EFFECT.iter().find(|(name, _)| *name == route.name) {
            Some((_, expected)) => status == expected && !baseline.has_effect(),
            None if is_namespaced(route) || route.requires == "any token" => baseline.has_effect(),
            // Routes about the cluster answer tenants, refuse them, or are for clients. Logins need other credentials.
            None => status.is_success() || matches!(status.as_u16(), 403 | 501) || route.requires == "none",
        };
        problems.extend((!is_reached).then(|| format!("{}\n  {status} {body:.300}", template.of(&cluster.victim))));
    }
    assert!(problems.is_empty(), "these need a line in examples.txt or records.txt:\n{}", problems.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn another_tenant_neither_sees_nor_changes_the_victims_data() {
    assert_isolated_from(Intruder::Tenant).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_of_another_tenant_neither_sees_nor_changes_the_victims_data() {
    assert_isolated_from(Intruder::Task).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_a_token_neither_sees_nor_changes_the_victims_data() {
    assert_isolated_from(Intruder::Anonymous).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_that_does_not_know_its_state_answers_only_about_its_health() {
    let cluster = Cluster::new().await;
    let routes = cluster.routes().await;
    let examples = lines("examples.txt");
    *cluster.servers.is_behind.lock() = true;
    for route in &routes {
        for template in route.templates(&examples) {
            let request = template.with(&["path"], json!("<job>")).of(&cluster.victim);
            for token in ["", &cluster.victim.token] {
                let (status, _, _) = cluster.send(&request, token).await;
                assert_eq!(status == 503, route.name != "GET /v1/agent/health", "{request}: {status}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_private_cluster_shows_and_changes_nothing_for_another_user_of_the_machine() {
    let mut cluster = Cluster::new().await;
    let routes = cluster.routes().await;
    let baselines = baselines(&mut cluster, &routes).await;
    cluster.make_private();
    // A token from the time when the cluster was secured counts no more than a guess.
    let tokens = ["", "not a token", &cluster.victim.token].map(str::to_owned);
    for Baseline { route, template, .. } in &baselines {
        for token in &tokens {
            let Outcome { status, body, effects, has_written } =
                cluster.try_out(&template.of(&cluster.victim), token).await;
            assert!(effects.is_empty() && !has_written, "{}: {effects:?} {body:.300}", route.name);
            let is_refused = status == 403 && body.contains("orch operator owner-token");
            assert!(is_refused || route.requires == "none", "{}: {status} {body:.300}", route.name);
        }
    }
}
