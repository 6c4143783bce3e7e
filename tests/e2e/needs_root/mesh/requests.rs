//! Services with `orch_protocol`, and the ingress.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use orch_tests::http::Connection;
use orch_tests::wait_for;

use super::jobs::{HTTP, Job, PYTHON};
use super::member::Answer;
use super::{INGRESS, assert_fails, orch, run_cases, two_nodes, visit};
use crate::SOON;
use crate::needs_root::site::Site;

/// Prints how many instances have answered on one channel, and the status in the trailers of a failed call.
const GRPC_CLIENT: &str = r#"
import grpc
call = grpc.insecure_channel("rpc:90", [("grpc.enable_http_proxy", 0)]).unary_unary("/Test/Call")
print(len({call(b"", 30) for _ in range(40)}), call.future(b"fail", 30).code().name)
"#;

#[test]
fn http_and_grpc_are_carried_by_request() {
    run_cases(
        &two_nodes(INGRESS),
        &[
            only_the_port_of_the_service_is_balanced_by_request,
            one_grpc_channel_reaches_all_instances,
            only_idempotent_requests_are_retried,
            a_failing_instance_is_left_out_but_not_the_last,
            a_canary_gets_its_share_of_one_connection,
            the_ingress_and_its_forwardauth_need_no_published_port,
        ],
    );
}

fn instances(connection: &mut Connection) -> usize {
    (0..40).map(|_| Answer::on(connection).unwrap().instance).collect::<BTreeSet<_>>().len()
}

fn failures(connection: &mut Connection, method: &str, path: &str, requests: usize) -> usize {
    (0..requests).filter(|_| connection.send(method, path, b"").unwrap().status != 200).count()
}

fn only_the_port_of_the_service_is_balanced_by_request(site: &Site) {
    let caller = Job::pair("api").meta(&[HTTP, "orch_timeout = \"5s\""]).run(site);
    assert_eq!([80, 81].map(|port| instances(&mut caller.connect("api", port))), [2, 1]);
    let second = Job::caller("second", "c2").run(site);
    for caller in [&caller, &second, &caller, &second] {
        assert_eq!(caller.call("api").unwrap().caller, caller.ip, "callers share no connection");
    }
    assert_fails(caller.call("api/hang"), "error: 504");
}

fn one_grpc_channel_reaches_all_instances(site: &Site) {
    let caller = Job { port: "90", ..Job::pair("rpc") }.version("grpc").meta(&["orch_protocol = \"grpc\""]).run(site);
    assert_eq!(caller.shell(&format!("{} -c '{GRPC_CLIENT}'", *PYTHON)).unwrap(), "2 NOT_FOUND");
}

fn only_idempotent_requests_are_retried(site: &Site) {
    let mut kept = Job::pair("flaky").meta(&[HTTP, "orch_retry = \"503\""]).run(site).connect("flaky", 80);
    for _ in 0..5 {
        assert_eq!(failures(&mut kept, "GET", "/fail/1", 2), 0);
        // Successes fill the budget of retries, and keep the instance from being left out.
        assert_eq!(instances(&mut kept), 2);
    }
    assert_ne!(failures(&mut kept, "POST", "/fail/1", 40), 0);
}

fn a_failing_instance_is_left_out_but_not_the_last(site: &Site) {
    let mut kept = Job::pair("ailing").meta(&[HTTP]).run(site).connect("ailing", 80);
    assert_eq!(failures(&mut kept, "GET", "/fail/1", 60), 5);
    assert_eq!(failures(&mut kept, "GET", "/fail", 10), 10);
    assert_eq!(instances(&mut kept), 1);
}

fn a_canary_gets_its_share_of_one_connection(site: &Site) {
    let job = Job::callee("split", "c2").meta(&[HTTP]).service("canary_meta { orch_split = \"10%\" }");
    let job = job.group("update {\n canary = 1\n min_healthy_time = \"1s\"\n}");
    let mut kept = job.run(site).connect("split", 80);
    job.wait_deployment(site, 0, "successful");
    job.version("next").submit(site);
    let mut is_canary = || Answer::on(&mut kept).unwrap().version == "next";
    wait_for("the canary answers", SOON, || is_canary().then_some(()).context("the first version answers"));
    let share = (0..300).filter(|_| is_canary()).count();
    assert!((5..=75).contains(&share), "{share} of 300");
}

fn the_ingress_and_its_forwardauth_need_no_published_port(site: &Site) {
    Job::callee("login", "c2").run(site);
    Job::callee("admin", "c2").routed(Some("http://login.service.consul:81/private")).run(site);
    Job::callee("account", "c3").routed(Some("http://login.service.consul:81/")).run(site);
    Job::callee("home", "c2").routed(None).run(site);
    for host in ["home", "account"] {
        assert_eq!(wait_for("the route is served", SOON, || visit(3, host)).caller, "10.112.0.1");
    }
    assert_fails(visit(3, "admin"), "error: 401");
    orch(site, "intention create -deny @ingress home");
    wait_for("the ingress is denied", SOON, || {
        let answer = format!("{:?}", visit(3, "home"));
        ensure!(answer.contains("error: 403"), "{answer}");
        Ok(())
    });
}
