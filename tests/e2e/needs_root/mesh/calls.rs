//! Names, connections and datagrams.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

use orch_tests::http;
use orch_tests::lan::Capture;
use orch_tests::wait::try_wait_for;

use super::jobs::{Job, shell_task};
use super::member::{Answer, ips};
use super::{orch, run_cases};
use crate::SOON;
use crate::needs_root::site::{CURL, Site, wait_for_output};

#[test]
fn groups_in_the_mesh_call_each_other_by_name_and_port() {
    let mut site = Site::with_server("server { mesh_cidr = \"10.200.0.0/16\" }");
    site.add_client("");
    site.add_client("");
    // Alone, because other traffic could overflow the capture.
    only_a_published_port_is_plain_text(&site);
    run_cases(
        &site,
        &[
            the_example_answers_through_three_services,
            a_service_and_its_instances_have_names,
            the_callee_sees_its_real_caller_on_any_port,
            a_large_stream_and_its_half_close_arrive,
            meta_maps_ports_and_selects_instances,
            prestart_and_poststop_tasks_are_in_the_mesh,
            checks_and_port_forward_connect_inside,
        ],
    );
}

fn only_a_published_port_is_plain_text(site: &Site) {
    Job { network: "port \"http\" { static = 80 }", port: "http", ..Job::callee("vault", "c2") }.run(site);
    let teller = Job::caller("teller", "c3").run(site);
    let capture = Capture::start().unwrap();
    assert_eq!(teller.call("10.77.0.2/a-secret").unwrap().caller, "10.77.0.3");
    assert!(capture.has_seen("a-secret"));
    teller.call("vault/a-secret").unwrap();
    Answer::on_flow(&teller.flow("vault")).unwrap();
    assert!(!capture.has_seen("a-secret"));
}

fn the_example_answers_through_three_services(site: &Site) {
    site.cluster.run_job(include_str!("../../../../examples/mesh.hcl"));
    let web = site.cluster.api().wait_running("mesh", 4, SOON).pop().unwrap();
    let address = site.cluster.api().port(&web.id, "http").unwrap();
    for node in ["c2", "c3"] {
        let part = format!("\napi on {node}\nstock on c");
        wait_for_output("true", || Ok(http::get(address, "/", SOON)?.contains(&part).to_string()));
    }
}

fn a_service_and_its_instances_have_names(site: &Site) {
    let job = Job { name: "my-db", ..Job::pair("store") };
    job.submit(site);
    let instances = job.wait_ready(site);
    let asker = &instances[0];
    let address = asker.resolve("my-db");
    assert!(address.len() == 1 && address.is_disjoint(&ips(&instances)), "{address:?}");
    assert!(address.union(&ips(&instances)).all(|ip| ip.starts_with("10.200.")));
    for name in ["my-db.default.svc.cluster.local", "my-db.virtual.consul", "My_DB"] {
        assert_eq!(asker.resolve(name), address, "{name}");
    }
    asker.call("my-db.default").unwrap();
    assert_eq!(asker.resolve("tasks.my-db"), ips(&instances));
    assert_eq!(asker.resolve("store-1.my-db"), ips(&instances[1..]));
    assert_eq!(asker.resolve("nothing.default.svc.cluster.local"), BTreeSet::new());

    assert_eq!(asker.call("main").unwrap().instance, asker.ip, "the name of its task");
    let namesake = Job::callee("main", "c2").run(site);
    wait_for_output(&namesake.ip, || Ok(asker.call("main")?.instance));

    let network = "port \"http\" { static = 81 }";
    Job { mode: "bridge", network, port: "http", ..Job::callee("outside", "c3") }.run(site);
    assert_eq!(asker.address("outside", 81).to_string(), "10.77.0.3:81");
}

fn the_callee_sees_its_real_caller_on_any_port(site: &Site) {
    let callee = Job::callee("mirror", "c2").run(site);
    // They listen at the ports that they call.
    for caller in [Job::callee("near", "c2").run(site), Job::callee("far", "c3").run(site)] {
        let by_tcp = ["mirror", "mirror:81", &callee.ip].map(|url| caller.call(url).unwrap());
        let by_udp = ["mirror", "tasks.mirror"].map(|name| Answer::on_flow(&caller.flow(name)).unwrap());
        for (answer, port) in by_tcp.iter().chain(&by_udp).zip([80, 81, 80, 80, 80]) {
            assert_eq!((&answer.caller, &answer.instance, answer.port), (&caller.ip, &callee.ip, port));
        }
        assert!(caller.is_reset(&format!("{}:82", callee.ip)), "a port on loopback");
        assert!(caller.is_reset("10.200.200.200"), "an unknown address");
    }
    assert_eq!(callee.call("mirror").unwrap().caller, callee.ip);
    assert_eq!(Answer::on_flow(&callee.flow("mirror")).unwrap().caller, "10.200.0.2");
}

fn a_large_stream_and_its_half_close_arrive(site: &Site) {
    let job = Job::pair("echo");
    let caller = job.run(site);
    let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let address = caller.address("echo-1.echo", 7);
    // The second connection finds a kept link.
    for _ in 0..2 {
        let mut stream = caller.within(|| TcpStream::connect(address)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.write_all(&sent).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).unwrap();
        assert!(received == sent, "{} bytes", received.len());
    }
    let flow = caller.flow("echo");
    let reached: BTreeSet<_> = (0..20).map(|_| Answer::on_flow(&flow).unwrap().instance).collect();
    assert_eq!(reached.len(), 1, "a flow keeps its instance");
}

fn meta_maps_ports_and_selects_instances(site: &Site) {
    let headless = "service {\n name = \"headless\"\n meta { orch_headless = \"true\" }\n}";
    let job = Job::pair("cache").meta(&["orch_ports = \"8081:81\"", "orch_local = \"true\""]).group(headless);
    job.submit(site);
    let instances = job.wait_ready(site);
    for caller in instances.iter().cycle().take(12) {
        let answer = caller.call("cache:8081").unwrap();
        assert_eq!((&answer.instance, answer.port), (&caller.ip, 81));
    }
    assert_eq!(instances[0].resolve("headless"), ips(&instances));
}

fn prestart_and_poststop_tasks_are_in_the_mesh(site: &Site) {
    Job::callee("ledger", "c2").run(site);
    let hooks = ["prestart", "poststop"];
    let call = shell_task(&format!("{CURL} --max-time 40 http://ledger/"));
    let tasks = hooks.map(|hook| format!("task \"{hook}\" {{\nlifecycle {{ hook = \"{hook}\" }}\n{call}\n}}\n"));
    let caller = Job::caller("hooked", "c3").group(&tasks.concat()).run(site);
    assert_eq!(caller.alloc.restarts, 0);
    orch(site, "job stop -detach hooked");
    for hook in hooks {
        wait_for_output(&caller.ip, || {
            Ok(site.cluster.api().stdout(&caller.alloc.id, hook)?.parse::<Answer>()?.caller)
        });
    }
}

fn checks_and_port_forward_connect_inside(site: &Site) {
    let check = "check {\n type = \"http\"\n path = \"/fail/1\"\n interval = \"1s\"\n timeout = \"5s\"\n}";
    let job = Job::pair("checked").service(check);
    job.submit(site);
    let failing = site.cluster.api().wait_running("checked", 2, SOON).remove(1);
    site.cluster.cli().wait_shown(&["alloc", "checks", &failing.id], &["StatusCode = 503"]);
    let ready = Job { count: 1, ..job }.wait_ready(site).remove(0);
    assert_eq!(["tasks.checked", "SRV _peer._tcp.tasks.checked"].map(|name| ready.resolve(name).len()), [2, 2]);
    (0..6).for_each(|_| assert_eq!(ready.call("checked").unwrap().instance, ready.ip));

    let mut forward =
        site.cluster.cli().command(["alloc", "port-forward", &ready.alloc.id, "8081:81"]).spawn().unwrap();
    let body = try_wait_for(SOON, || http::get(([127, 0, 0, 1], 8081).into(), "/", SOON));
    forward.kill().and_then(|()| forward.wait()).unwrap();
    assert_eq!(body.unwrap().parse::<Answer>().unwrap().instance, ready.ip);
}
