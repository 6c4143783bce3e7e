//! A cluster whose clients are machines of their own.

use std::fs;

use anyhow::{Result, ensure};
use orch_tests::api::Alloc;
use orch_tests::lan::{Lan, Machine, shell};
use orch_tests::{Agent, Cluster, Role, jobs, processes, wait_for};

use crate::SOON;

pub(super) const CURL: &str = "curl -fsS --noproxy '*' --max-time 5";

/// Answers with the address of its client, or with status 500 while the file `local/sick` exists.
const SERVER: &str = r#"
import http.server, os, socket, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1  # One packet: no proxy can repeat a response that is cut after its head.
    def do_GET(self):
        body = self.client_address[0].removeprefix("::ffff:").encode()
        self.send_response(500 if self.path == "/health" and os.path.exists("local/sick") else 200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
socket.getfqdn = str
Server((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"#;

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// Those of `cluster.clients`.
    pub(super) machines: Vec<Machine>,
    lan: Lan,
}

impl Site {
    /// Starts the server, on the machine of the test.
    pub(super) fn start() -> Self {
        Self::with_server("")
    }

    /// The same with further configuration.
    pub(super) fn with_server(hcl: &str) -> Self {
        let lan = Lan::enter().unwrap();
        let mut cluster = Cluster::empty();
        fs::write(cluster.dir().join("server.py"), SERVER).unwrap();
        let mut server = cluster.agent("s1", Lan::ADDRESS, Role::Server { expect: 1, join: Vec::new() }, "");
        server.configure(hcl);
        server.start();
        cluster.servers.push(server);
        Self { cluster, machines: Vec::new(), lan }
    }

    /// Starts the client `cN` at `10.77.0.N`, from 2 on, with further configuration.
    pub(super) fn add_client(&mut self, hcl: &str) {
        self.add_client_on(Lan::machine, |agent| agent.configure(hcl));
    }

    /// The same for a machine that `connect` creates. `prepare` gets the agent before its start.
    pub(super) fn add_client_on(&mut self, connect: fn(&Lan, u8) -> Result<Machine>, prepare: impl FnOnce(&mut Agent)) {
        let number = u8::try_from(self.machines.len()).unwrap() + 2;
        let machine = connect(&self.lan, number).unwrap();
        let mut agent =
            self.cluster.agent(&format!("c{number}"), machine.ip, Role::Client { servers: vec![Lan::ADDRESS] }, "");
        prepare(&mut agent);
        machine.within(|| agent.start());
        self.cluster.clients.push(agent);
        self.machines.push(machine);
        self.cluster.api().wait_nodes(self.machines.len(), SOON);
    }

    pub(super) fn start_client(&mut self, position: usize) {
        self.machines[position].within(|| self.cluster.clients[position].start());
    }

    /// Submits a web server for `node`. `listen` is its address and port, `group` further HCL.
    pub(super) fn submit(&self, job: &str, node: &str, listen: &str, group: &str) {
        let script = format!("exec python3 {}/server.py {listen}", self.cluster.dir().display());
        let pinned = format!("constraint {{\n attribute = \"${{node.unique.name}}\"\n value = \"{node}\"\n}}\n{group}");
        self.cluster.run_job(&jobs::shell(job, 1, &script, &pinned));
    }

    /// Also waits until it runs.
    pub(super) fn run(&self, job: &str, node: &str, listen: &str, group: &str) -> Alloc {
        self.submit(job, node, listen, group);
        self.cluster.api().wait_running(job, 1, SOON).remove(0)
    }
}

/// Runs a command with the network, the host name and the resolver of an allocation's task. Needs no agent.
pub(super) fn in_task(alloc: &Alloc, command: &str) -> Result<String> {
    shell(&format!("nsenter --net --mount --uts --target {} {command}", processes::of_alloc(&alloc.id)[0].pid))
}

#[track_caller]
pub(super) fn wait_for_output(expected: &str, mut run: impl FnMut() -> Result<String>) {
    wait_for(&format!("the output is {expected:?}"), SOON, || {
        let output = run()?;
        ensure!(output == expected, "it is {output:?}");
        Ok(())
    });
}
