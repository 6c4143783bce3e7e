//! Calls from the network of an allocation.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_tests::api::{Alloc, text};
use orch_tests::http::Connection;
use orch_tests::lan::Machine;
use orch_tests::{processes, wait_for};
use serde::Deserialize;
use socket2::{Domain, Protocol, Socket, Type};

use crate::SOON;
use crate::needs_root::site::{CURL, Site, in_task};

/// An answer of `callee.py`.
#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    /// The addresses of both ends, as the callee sees them.
    pub(super) caller: String,
    pub(super) instance: String,
    pub(super) port: u16,
    pub(super) version: String,
}

impl FromStr for Answer {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        serde_json::from_str(text).with_context(|| text.to_owned())
    }
}

impl Answer {
    pub(super) fn on(connection: &mut Connection) -> Result<Self> {
        Ok(serde_json::from_value(connection.send("GET", "/", b"")?.json()?)?)
    }

    pub(super) fn on_flow(socket: &UdpSocket) -> Result<Self> {
        let mut buffer = [0; 1024];
        socket.send(b"a-secret-datagram")?;
        let length = socket.recv(&mut buffer)?;
        Ok(serde_json::from_slice(&buffer[..length])?)
    }
}

pub(super) struct Member {
    pub(super) alloc: Alloc,
    pub(super) ip: String,
}

impl Member {
    pub(super) fn of(site: &Site, alloc: Alloc) -> Result<Self> {
        let ip = text(&site.cluster.api().get(&format!("/v1/allocation/{}", alloc.id))?["NetworkStatus"]["Address"]);
        Ok(Self { alloc, ip })
    }

    pub(super) fn shell(&self, command: &str) -> Result<String> {
        in_task(&self.alloc, command)
    }

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let pid = processes::of_alloc(&self.alloc.id)[0].pid;
        Machine::of_process(pid, self.ip.parse().unwrap()).unwrap().within(work)
    }

    /// Sends one request to a URL without its scheme.
    pub(super) fn call(&self, url: &str) -> Result<Answer> {
        self.shell(&format!("{CURL} --max-time 40 http://{url}"))?.parse()
    }

    /// Whether a call ends with a reset. curl reports that in one of three ways, by the moment at which it arrives.
    pub(super) fn is_reset(&self, url: &str) -> bool {
        let codes = ["curl: (7)", "curl: (55)", "curl: (56)"];
        self.call(url).is_err_and(|error| codes.iter().any(|code| error.to_string().contains(code)))
    }

    /// Waits until a change of the rules has reached the nodes.
    #[track_caller]
    pub(super) fn wait_denied(&self, url: &str) {
        wait_for(&format!("{url} is denied"), SOON, || self.is_reset(url).then_some(()).context("no reset"));
    }

    #[track_caller]
    pub(super) fn wait_allowed(&self, url: &str) -> Answer {
        wait_for(&format!("{url} is allowed"), SOON, || self.call(url))
    }

    #[track_caller]
    pub(super) fn wait_event(&self, site: &Site, part: &str) {
        wait_for(&format!("an event says {part:?}"), SOON, || {
            let states =
                site.cluster.api().get(&format!("/v1/allocation/{}", self.alloc.id))?["TaskStates"].to_string();
            ensure!(states.contains(part), "{states}");
            Ok(())
        });
    }

    /// Asks for exactly this name, without the search list.
    #[track_caller]
    pub(super) fn resolve(&self, name: &str) -> BTreeSet<String> {
        self.shell(&format!("dig +short {name}")).unwrap().lines().map(str::to_owned).collect()
    }

    #[track_caller]
    pub(super) fn address(&self, name: &str, port: u16) -> SocketAddr {
        SocketAddr::new(self.resolve(name).first().expect(name).parse().unwrap(), port)
    }

    /// Opens a connection, and waits until the callee has answered on it.
    #[track_caller]
    pub(super) fn connect(&self, name: &str, port: u16) -> Connection {
        let address = self.address(name, port);
        let mut connection = self.within(|| Connection::open_held(address, SOON)).unwrap();
        Answer::on(&mut connection).unwrap();
        connection
    }

    /// A socket that accepts datagrams only from port 80 of `name`.
    #[track_caller]
    pub(super) fn flow(&self, name: &str) -> UdpSocket {
        let socket = self.within(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.connect(self.address(name, 80)).unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        socket
    }

    /// Its address on the bridge of its node.
    pub(super) fn bridge_ip(&self) -> String {
        self.shell("ip route show table local | grep -o '^local 172[0-9.]*' | cut -c7-").unwrap()
    }

    /// Whether a ping gets its answer.
    pub(super) fn pings(&self, ip: IpAddr, timeout: Duration) -> bool {
        const ECHO_REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
        const IP_HEADER: usize = 20;
        let mut socket = self.within(|| Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))).unwrap();
        socket.connect(&SocketAddr::new(ip, 0).into()).unwrap();
        socket.set_read_timeout(Some(timeout)).unwrap();
        socket.send(&ECHO_REQUEST).unwrap();
        let mut packet = [0xff; 64];
        socket.read(&mut packet).is_ok() && packet[IP_HEADER] == 0
    }
}

pub(super) fn ips(members: &[Member]) -> BTreeSet<String> {
    members.iter().map(|member| member.ip.clone()).collect()
}
