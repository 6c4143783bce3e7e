//! A client far from its server: all that it sends and downloads goes over a [`Link`].

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::Result;

use crate::agent::RPC_PORT;
use crate::file_server::FileServer;
use crate::link::Link;
use crate::{Agent, Cluster, Role, address, processes};

/// A server, and a client behind a link.
#[derive(Debug)]
pub struct Outpost {
    pub client: Agent,
    pub cluster: Cluster,
    pub link: Link,
}

impl Outpost {
    /// `extra` is HCL for the `client` block.
    pub fn start(extra: &str) -> Result<Self> {
        Self::with_server("", extra)
    }

    /// `of_server` is HCL for the `server` block.
    pub fn with_server(of_server: &str, extra: &str) -> Result<Self> {
        let mut cluster = Cluster::empty();
        let link = Link::default();
        let ip = address::claim();
        let gateway = address::claim();
        link.carry((gateway, RPC_PORT).into(), (ip, RPC_PORT).into())?;
        let mut server = cluster.agent("s1", ip, Role::Server { expect: 1, join: vec![ip] }, of_server);
        // Clients connect to the addresses that servers announce.
        server.configure(&format!("advertise {{\n  rpc = \"{gateway}\"\n}}\n"));
        server.start();
        cluster.servers.push(server);
        let mut client = cluster.agent("outpost", address::claim(), Role::Client { servers: vec![gateway] }, extra);
        client.start();
        cluster.api().wait_nodes(1, Duration::from_secs(60));
        Ok(Self { client, cluster, link })
    }

    /// Serves a file behind the link. Returns its URL.
    pub fn serve(&self, content: &[u8]) -> Result<(String, FileServer)> {
        let files = FileServer::start(content)?;
        let gateway = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        self.link.carry(gateway, files.address)?;
        Ok((format!("http://{gateway}/file"), files))
    }

    /// Ends all processes of the client at once, and removes what a machine does not keep without power.
    pub fn cut_power(&mut self) -> Result<()> {
        self.client.kill();
        processes::wipe(&self.client.dir, self.cluster.cgroup_parent())
    }

    /// Starts the agent with another boot ID. Needs root.
    pub fn boot(&mut self) -> Result<()> {
        self.client.boot()
    }
}
