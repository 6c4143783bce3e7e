//! What a socket observes in the mesh, beside what it observes at a published port of the same task.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::TcpRepair;
use orch_tests::http::Connection;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

use super::jobs::{Job, PYTHON, shell_task};
use super::member::{Answer, Member};
use super::{orch, run_cases, two_nodes};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

/// Far less than a held call waits.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(15);

fn connect(caller: &Member, address: SocketAddr, timeout: Duration) -> Result<TcpStream, ErrorKind> {
    caller.within(|| TcpStream::connect_timeout(&address, timeout)).map_err(|error| error.kind())
}

fn at(ip: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip.parse().unwrap(), port)
}

#[test]
fn connect_succeeds_only_when_an_instance_has_accepted() {
    run_cases(
        &two_nodes(""),
        &[
            a_closed_port_a_denial_and_a_stopped_service_refuse,
            a_caller_waits_inside_connect_for_an_instance_that_starts,
            a_burst_of_connections_is_accepted,
            a_task_can_bind_only_its_own_address,
            a_connection_that_the_relay_does_not_know_is_reset,
        ],
    );
}

fn a_closed_port_a_denial_and_a_stopped_service_refuse(site: &Site) {
    orch(site, "intention create -deny -port 81 * shop");
    let callee = Job { network: "port \"closed\" { static = 9 }", ..Job::callee("shop", "c2") }.run(site);
    let callers = [Job::caller("near", "c2").run(site), Job::caller("far", "c3").run(site)];
    let service = callers[0].address("shop", 80).ip().to_string();
    let outcome = |caller, address| format!("{:?}", connect(caller, address, REFUSAL_TIMEOUT).map(drop));
    for caller in &callers {
        caller.wait_allowed("shop");
        for address in [at("10.77.0.2", 9), at(&service, 9), at(&callee.ip, 9), at(&service, 81), at(&callee.ip, 81)] {
            assert_eq!(outcome(caller, address), "Err(ConnectionRefused)", "{address}");
        }
    }
    orch(site, "job stop -detach shop");
    for caller in &callers {
        wait_for_output("Err(ConnectionRefused)", || Ok(outcome(caller, at(&service, 80))));
    }
}

fn a_caller_waits_inside_connect_for_an_instance_that_starts(site: &Site) {
    let caller = Job::caller("patient", "c3").run(site);
    let recovered = site.cluster.dir().join("recovered");
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/needs_root/mesh/callee.py");
    let script = format!("until [ -e {} ]; do sleep 0.1; done; exec {} {program} late", recovered.display(), *PYTHON);
    Job { task: shell_task(&script), ..Job::callee("slow", "c2") }.submit(site);
    wait_for_output("1", || Ok(caller.resolve("tasks.slow").len().to_string()));
    let address = caller.address("slow", 80);
    assert_eq!(connect(&caller, address, Duration::from_millis(500)).unwrap_err(), ErrorKind::TimedOut);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| caller.within(|| Connection::open_held(address, SOON)));
        wait_for_output("false", || Ok(caller.shell("ss -Hnt state syn-sent")?.is_empty().to_string()));
        std::fs::write(&recovered, "").unwrap();
        assert_eq!(Answer::on(&mut waiting.join().unwrap().unwrap()).unwrap().version, "late");
    });
}

fn a_burst_of_connections_is_accepted(site: &Site) {
    let greeter = "import socket\nlistener = socket.create_server(('', 80), backlog=1024)\n\
                   while True: listener.accept()[0].send(b'!')";
    let script = site.cluster.dir().join("greeter.py");
    std::fs::write(&script, greeter).unwrap();
    let task = shell_task(&format!("exec {} {}", *PYTHON, script.display()));
    let address = at(&Job { task, ..Job::callee("greeter", "c2") }.run(site).ip, 80);
    let begin = |_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None).unwrap();
        drop(socket.connect(&address.into()));
        socket
    };
    // More than the handshakes that a node takes from one source at a time.
    let sockets: Vec<_> = Job::caller("pool", "c3").run(site).within(|| (0..400).map(begin).collect());
    for mut socket in sockets {
        socket.set_nonblocking(false).and_then(|()| socket.set_read_timeout(Some(SOON))).unwrap();
        socket.read_exact(&mut [0]).unwrap();
    }
}

fn a_task_can_bind_only_its_own_address(site: &Site) {
    let member = Job::callee("binder", "c2").run(site);
    let bind = |address| {
        let both = member.within(|| [TcpListener::bind(address).map(drop), UdpSocket::bind(address).map(drop)]);
        both.map(|bound| bound.map_err(|error| error.kind()))
    };
    assert_eq!(bind(at(&member.ip, 8000)), [Ok(()); 2]);
    assert_eq!(bind(member.address("binder", 8000)), [Err(ErrorKind::AddrNotAvailable); 2]);
}

/// As if the relay had closed its end long ago.
fn a_connection_that_the_relay_does_not_know_is_reset(site: &Site) {
    let member = Job::callee("forgotten", "c2").run(site);
    let address = member.address("forgotten", 7);
    let socket = member.within(|| Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap();
    // In repair mode, `connect` sends nothing.
    setsockopt(&socket, TcpRepair, &1).unwrap();
    socket.connect(&address.into()).unwrap();
    setsockopt(&socket, TcpRepair, &0).unwrap();
    let mut stream = TcpStream::from(socket);
    let ended = stream.write_all(b"late").map_or_else(|error| error.kind(), |()| end_of(&stream));
    assert_eq!(ended, ErrorKind::ConnectionReset);
}

/// Lets a connection end after three seconds of silence.
pub(super) fn keep_alive(stream: &TcpStream) {
    let second = Duration::from_secs(1);
    let keepalive = TcpKeepalive::new().with_time(second).with_interval(second).with_retries(2);
    SockRef::from(stream).set_tcp_keepalive(&keepalive).unwrap();
}

/// Waits for the end of a connection to the echo port, which answers nothing before it.
pub(super) fn end_of(mut stream: &TcpStream) -> ErrorKind {
    stream.set_read_timeout(Some(2 * SOON)).unwrap();
    stream.read(&mut [0]).map_or_else(|error: io::Error| error.kind(), |_| ErrorKind::UnexpectedEof)
}

#[test]
fn a_connection_ends_with_its_peer_but_not_with_the_servers_of_its_peer() {
    let mut site = two_nodes("");
    site.add_client("");
    let keep = "disconnect {\n lost_after = \"24h\"\n replace = false\n}";
    Job { network: "port \"echo\" { static = 7 }", ..Job::callee("doomed", "c2") }.run(&site);
    Job::callee("remote", "c4").group(keep).run(&site);
    let web = Job::caller("web", "c3").run(&site);
    let open = |address| connect(&web, address, SOON).unwrap();
    let [plain, probing, idle, mut sending] =
        [at("10.77.0.2", 7), web.address("doomed", 7), web.address("doomed", 80), web.address("doomed", 81)].map(open);
    let mut lasting = web.connect("remote", 80);
    [&plain, &probing].into_iter().for_each(keep_alive);

    // The agent of `c2` still reaches its server.
    site.machines[0].shell("ip route add blackhole 10.77.0.3").unwrap();
    site.cluster.clients[2].kill();
    assert_eq!([&plain, &probing].map(end_of), [ErrorKind::TimedOut; 2]);

    site.machines[0].unplug().unwrap();
    sending.write_all(b"GET").unwrap();
    assert_eq!([&idle, &sending].map(end_of), [ErrorKind::ConnectionReset; 2]);
    // Its node has been lost for longer.
    Answer::on(&mut lasting).unwrap();
}
