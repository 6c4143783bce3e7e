//! One probe makes the same observations over a plain bridge, over the mesh on one node, and over the mesh on two.
//!
//! A peer that loses power is in `sockets.rs`, because two groups on one bridge lose it together.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use orch_tests::http::Connection;
use orch_tests::wait_for;

use super::jobs::Job;
use super::member::{Answer, Member};
use super::{orch, two_nodes};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

/// How long the probe waits for something that must not happen.
const SILENCE: Duration = Duration::from_secs(1);

const ECHO: u16 = 7;
const CLOSED: u16 = 9;
const RESETS: u16 = 70;
const DEAF: u16 = 71;
const GREETS: u16 = 72;

type Observations = BTreeMap<&'static str, String>;

/// The observations in which the mesh differs. `docs/mesh.md` has the reasons.
const DIFFERENCES: [(&str, &str); 1] = [("stopped: connect", "Err(ConnectionRefused)")];

#[test]
fn a_program_observes_in_the_mesh_what_it_observes_on_a_bridge() {
    let site = two_nodes("");
    let on_bridge = |job| Job { mode: "bridge", ..job }.service("address_mode = \"alloc\"");
    let pairs = [
        (on_bridge(Job::caller("plain-caller", "c2")), on_bridge(Job::callee("plain", "c2"))),
        (Job::caller("near-caller", "c2"), Job::callee("near", "c2")),
        (Job::caller("far-caller", "c2"), Job::callee("far", "c3")),
    ];
    let [mut expected, near, far] = std::thread::scope(|scope| {
        let probes = pairs.each_ref().map(|(caller, peer)| scope.spawn(|| Probe::observe(&site, caller, peer)));
        probes.map(|probe| probe.join().unwrap())
    });
    assert_eq!(expected["reset: read"], "Err(ConnectionReset)", "{expected:#?}");
    for (name, in_mesh) in DIFFERENCES {
        assert_ne!(expected.insert(name, in_mesh.to_owned()).unwrap(), in_mesh, "{name} is no difference");
    }
    assert_eq!(near, expected);
    assert_eq!(far, expected);
}

struct Probe {
    caller: Member,
    peer: IpAddr,
    seen: Observations,
}

impl Probe {
    fn observe(site: &Site, caller: &Job, job: &Job) -> Observations {
        let caller = caller.run(site);
        let peer = job.run(site);
        wait_for("the peer listens", SOON, || caller.call(&peer.ip));
        let mut probe = Self { caller, peer: peer.ip.parse().unwrap(), seen: Observations::new() };
        probe.names(job.name);
        probe.listening_peer();
        probe.refusing_peer();
        probe.slow_peer();

        let open = probe.accepted();
        orch(site, &format!("alloc restart {}", peer.alloc.id));
        probe.note("restarted: read", read_all(&open));
        let answer = wait_for("the peer listens again", SOON, || probe.caller.call(&peer.ip));
        probe.note("restarted: same address", Ok(answer.instance == peer.ip));

        let open = probe.accepted();
        orch(site, &format!("job stop -detach {}", job.id));
        probe.note("stopped: read", read_all(&open));
        wait_for_output("false", || Ok(probe.caller.pings(probe.peer, SILENCE).to_string()));
        let address = SocketAddr::new(probe.peer, ECHO);
        let connected = probe.caller.within(|| TcpStream::connect_timeout(&address, 5 * SILENCE));
        probe.note("stopped: connect", connected.map(drop));
        probe.seen
    }

    fn note<T: std::fmt::Debug>(&mut self, name: &'static str, result: io::Result<T>) {
        self.seen.insert(name, format!("{:?}", result.map_err(|error| error.kind())));
    }

    fn connect(&self, port: u16) -> io::Result<TcpStream> {
        let stream = self.caller.within(|| TcpStream::connect_timeout(&SocketAddr::new(self.peer, port), SOON))?;
        stream.set_read_timeout(Some(SOON))?;
        Ok(stream)
    }

    /// An idle connection that the peer's program has taken from its backlog.
    fn accepted(&self) -> TcpStream {
        let mut stream = self.connect(80).unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let mut byte = [0];
        while byte != *b"}" {
            stream.read_exact(&mut byte).unwrap();
        }
        stream
    }

    fn datagram(&self, port: u16) -> io::Result<Answer> {
        let socket = self.caller.within(|| UdpSocket::bind("0.0.0.0:0"))?;
        socket.connect((self.peer, port))?;
        socket.set_read_timeout(Some(SOON))?;
        Answer::on_flow(&socket).map_err(|error| error.downcast().unwrap())
    }

    fn names(&mut self, service: &str) {
        let found =
            |name: &str| self.caller.shell(&format!("getent ahostsv4 {name} | grep -c STREAM || true")).unwrap();
        let counts = [service, "nobody.service.nomad"].map(found);
        self.note("resolver: addresses of a known and an unknown name", Ok(counts));
        let own = self.caller.shell("ip -o -4 address show eth0 | grep -o 'inet [0-9.]*' | cut -c6-").unwrap();
        self.note("interface: has exactly the own address", Ok(own == self.caller.ip));
    }

    fn listening_peer(&mut self) {
        self.note("ping", Ok(self.caller.pings(self.peer, SOON)));
        let stream = self.connect(ECHO).unwrap();
        self.note("getpeername", stream.peer_addr().map(|address| address == SocketAddr::new(self.peer, ECHO)));
        self.note("getsockname", stream.local_addr().map(|address| address.ip().to_string() == self.caller.ip));
        (&stream).write_all(b"word").and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        self.note("half-close: read", read_all(&stream));
        self.note("peer speaks first and closes", self.connect(GREETS).and_then(|stream| read_all(&stream)));

        let mut http = self.caller.within(|| Connection::open_held(SocketAddr::new(self.peer, 80), SOON)).unwrap();
        self.note("peer sees the caller", Ok(Answer::on(&mut http).unwrap().caller == self.caller.ip));
        self.note("datagram", self.datagram(80).map(|answer| answer.caller == self.caller.ip));
    }

    fn refusing_peer(&mut self) {
        self.note("closed port: connect", self.connect(CLOSED).map(drop));
        self.note("closed port: datagram", self.datagram(CLOSED).map(drop));
        let mut stream = self.connect(RESETS).unwrap();
        stream.write_all(b"!").unwrap();
        self.note("reset: read", read_all(&stream));
        self.note("reset: write", stream.write(b"!"));
    }

    fn slow_peer(&mut self) {
        let mut stream = self.connect(DEAF).unwrap();
        stream.set_read_timeout(Some(SILENCE)).and_then(|()| stream.set_write_timeout(Some(SILENCE))).unwrap();
        self.note("slow: read", stream.read(&mut [0]));
        let flood = (0..256).try_for_each(|_| stream.write_all(&vec![0; 1 << 20]));
        self.note("slow: write", flood);
        self.note("slow: error of the socket", stream.take_error().map(|error| error.is_some()));
    }
}

fn read_all(mut stream: &TcpStream) -> io::Result<String> {
    let mut text = String::new();
    match stream.read_to_string(&mut text) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("the connection does not end"),
        result => result.map(|_| text),
    }
}
