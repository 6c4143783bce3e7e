//! The names of allocations, names with dots, and groups without a way out.

use std::collections::BTreeSet;

use orch_tests::wait_for;

use super::jobs::Job;
use super::{INGRESS, assert_fails, run_cases, two_nodes, visit};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

#[test]
fn a_name_means_the_same_to_its_owner_to_peers_and_to_the_ingress() {
    run_cases(
        &two_nodes(INGRESS),
        &[
            an_allocation_has_one_full_name,
            a_subdomain_gives_members_lasting_names,
            an_alias_and_a_full_name_last_while_a_canary_has_others,
            an_internal_group_reaches_only_the_mesh,
            forwardauth_finds_the_scoped_service_of_its_route,
            a_bridge_group_is_told_to_join_the_mesh,
        ],
    );
}

fn one(text: &str) -> BTreeSet<String> {
    [text.to_owned()].into()
}

fn an_allocation_has_one_full_name(site: &Site) {
    let broker = Job { network: "hostname = \"broker-7\"", ..Job::callee("queue", "c2") }.run(site);
    let peer = Job::caller("consumer", "c3").run(site);
    let full_name = format!("{}.default.pod.cluster.local", broker.ip.replace('.', "-"));
    assert_eq!(broker.shell("hostname").unwrap(), "broker-7");
    assert_eq!(broker.shell("hostname -f").unwrap(), full_name);
    assert_eq!(broker.shell("hostname -I").unwrap(), broker.ip);
    for asker in [&broker, &peer] {
        for name in ["broker-7", &full_name] {
            assert_eq!(asker.call(name).unwrap().instance, broker.ip, "{name}");
        }
        assert_eq!(asker.resolve(&format!("-x {}", broker.ip)), one(&format!("{full_name}.")));
    }
    let service = peer.address("queue", 80).ip();
    assert_eq!(peer.resolve(&format!("-x {service}")), one("queue.default.svc.cluster.local."));
    assert!(peer.pings(service, SOON));

    // Without a `hostname`, the short name stays the node's.
    let own = peer.shell("hostname -f").unwrap();
    assert_eq!(broker.resolve(&own), one(&peer.ip));
    assert_eq!(peer.shell("hostname -i").unwrap(), peer.ip);
}

fn a_subdomain_gives_members_lasting_names(site: &Site) {
    let network = "hostname = \"zk-${NOMAD_ALLOC_INDEX}\"\nsubdomain = \"ensemble\"";
    let job = Job { network, ..Job::pair("ensemble") }.meta(&["orch_headless = \"true\""]);
    job.submit(site);
    let members = job.wait_ready(site);
    let name = |index: usize| format!("zk-{index}.ensemble.default.svc.cluster.local");
    for (index, member) in members.iter().enumerate() {
        assert_eq!(member.shell("hostname -f").unwrap(), name(index));
        assert_eq!(members[1 - index].call(&format!("zk-{index}.ensemble")).unwrap().instance, member.ip);
        assert_eq!(members[1 - index].resolve(&format!("-x {}", member.ip)), one(&format!("{}.", name(index))));
    }
    let targets = format!("{:?}", BTreeSet::from([0, 1].map(|index| format!("1 1 80 {}.", name(index)))));
    wait_for_output(&targets, || Ok(format!("{:?}", members[0].resolve("SRV ensemble.default.svc.cluster.local"))));
}

fn an_alias_and_a_full_name_last_while_a_canary_has_others(site: &Site) {
    let version = |network, alias: &str| {
        let job = Job { network, ..Job::callee("storage", "c2") }.meta(&[&format!("orch_aliases = {alias:?}")]);
        job.group("update {\n canary = 1\n min_healthy_time = \"100ms\"\n}")
    };
    let first = version("hostname = \"store\"\nsubdomain = \"old\"", "old.s3.test");
    let storage = first.run(site);
    first.wait_deployment(site, 0, "successful");
    let uploader = Job::caller("uploader", "c3").run(site);
    version("hostname = \"store\"\nsubdomain = \"new\"", "new.s3.test").submit(site);
    uploader.wait_allowed("store.new");
    for name in ["old.s3.test", "store.old.default.svc.cluster.local"] {
        assert_eq!(uploader.call(name).unwrap().instance, storage.ip, "{name}");
    }
}

fn an_internal_group_reaches_only_the_mesh(site: &Site) {
    Job { network: "port \"http\" { static = 80 }", ..Job::callee("open", "c2") }.run(site);
    let locked = Job { network: "internal = true", ..Job::callee("locked", "c3") }.run(site);
    let free = Job::caller("free", "c3").run(site);
    assert_eq!(locked.call("open").unwrap().caller, locked.ip);
    assert_eq!(free.call("locked").unwrap().caller, free.ip);
    free.call("10.77.0.2").unwrap();
    assert_fails(locked.call("10.77.0.2"), "curl: (7)");
}

fn forwardauth_finds_the_scoped_service_of_its_route(site: &Site) {
    let scoped = |job: Job, scope: &str| job.meta(&[&format!("orch_scope = {scope:?}")]);
    scoped(Job { name: "auth", ..Job::callee("admitting", "c2") }, "blog").run(site);
    scoped(Job { name: "auth", ..Job::callee("failing", "c2").version("bad") }, "wiki").run(site);
    for project in ["blog", "wiki"] {
        scoped(Job::callee(project, "c3").routed(Some("http://auth:81/")), project).run(site);
    }
    wait_for("the route is served", SOON, || visit(3, "blog"));
    wait_for_output("true", || Ok(format!("{:?}", visit(3, "wiki")).contains("error: 500").to_string()));
}

fn a_bridge_group_is_told_to_join_the_mesh(site: &Site) {
    Job::callee("inside", "c2").run(site);
    let outsider = Job { mode: "bridge", ..Job::caller("outsider", "c3") }.run(site);
    assert_fails(outsider.call("inside"), "curl: (6)");
    outsider.wait_event(site, "Only the mesh reaches the service");
}
