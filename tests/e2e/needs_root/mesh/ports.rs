//! The protocols and addresses of published ports.

use std::io::ErrorKind;
use std::net::UdpSocket;

use orch_tests::lan::{Lan, shell};
use orch_tests::wait_for;

use super::jobs::Job;
use super::member::Answer;
use super::{assert_fails, run_cases};
use crate::SOON;
use crate::needs_root::site::{CURL, Site};

#[test]
fn a_port_is_open_for_the_protocol_and_at_the_addresses_that_its_job_asks_for() {
    let mut site = Site::start();
    let with_second_address = |lan: &Lan, number| {
        let machine = lan.machine(number)?;
        machine.shell("ip address add 10.77.0.102/24 dev lan")?;
        Ok(machine)
    };
    site.add_client_on(with_second_address, |agent| {
        agent.configure("client { bridge_network_subnet_ipv6 = \"fd00:b::/64\" }");
    });
    run_cases(&site, &[a_protocol_closes_the_other, ipv6_and_further_addresses_are_asked_for]);
}

fn get(address: &str) -> anyhow::Result<String> {
    shell(&format!("{CURL} http://{address}/"))
}

fn a_protocol_closes_the_other(site: &Site) {
    let network = "port \"stream\" {\n static = 7001\n to = 80\n protocol = \"tcp\"\n}\n\
                   port \"datagrams\" {\n static = 7002\n to = 80\n protocol = \"udp\"\n}";
    Job { network, ..Job::callee("game", "c2") }.run(site);
    let machine = &site.machines[0];
    let datagram = |port: u16| {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.connect((machine.ip, port)).and_then(|()| socket.set_read_timeout(Some(SOON))).unwrap();
        Answer::on_flow(&socket).map(|answer| answer.caller)
    };
    assert_eq!(get("10.77.0.2:7001").unwrap().parse::<Answer>().unwrap().caller, "10.77.0.1");
    assert_eq!(datagram(7002).unwrap(), "10.77.0.1");
    assert_fails(get("10.77.0.2:7002"), "curl: (7)");
    assert_eq!(datagram(7001).unwrap_err().downcast::<std::io::Error>().unwrap().kind(), ErrorKind::ConnectionRefused);
}

fn ipv6_and_further_addresses_are_asked_for(site: &Site) {
    let port = |number: u16, more: &str| format!("port \"p{number}\" {{\n static = {number}\n to = 80\n {more}\n}}\n");
    let ports = [port(8001, ""), port(8002, "host_network = \"::\""), port(8003, "host_network = \"10.77.0.102\"")];
    site.run("site", "c2", ":: 80", &format!("network {{\n mode = \"mesh\"\n{}}}", ports.concat()));
    wait_for("the server listens", SOON, || get("10.77.0.2:8001"));
    for (port, expected) in [(8001, [true, false, false]), (8002, [true, true, true]), (8003, [false, true, false])] {
        let open = ["10.77.0.2", "10.77.0.102", "[fd77::2]"].map(|host| get(&format!("{host}:{port}")).is_ok());
        assert_eq!(open, expected, "{port}");
    }
}
