//! The agent that is tested, and the ways to put input to it.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_tests::api::text;
use orch_tests::lan::Lan;
use orch_tests::wait::try_wait_for;
use orch_tests::{Agent, Api, Cluster, Role, processes};
use serde_json::{Value, json};

const MEMORY: u64 = 1 << 30;
/// Generous, for a debug build on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The agent that a case needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    /// A server on loopback.
    Server,
    /// A server on an address that other machines reach.
    Public,
    /// A server that checks tokens, and lets anonymous callers read jobs.
    Secured,
    /// One of two servers.
    Pair,
    /// A server with a client.
    Node,
    /// The same on an address that other machines reach, with a proxy on port 80.
    Proxy,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Accepted,
    Refused(String),
}

/// An agent with limited memory, in a network of its own.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) agent: Agent,
    /// The other server of a [`Setup::Pair`].
    pub(crate) peer: Option<Agent>,
    pub(crate) lan: Lan,
    _cluster: Cluster,
}

impl Target {
    /// Moves this thread into the agent's network.
    pub(crate) fn start(setup: Setup) -> Result<Self> {
        let lan = Lan::enter()?;
        let cluster = Cluster::empty();
        let own = if matches!(setup, Setup::Public | Setup::Proxy) { Lan::ADDRESS } else { Ipv4Addr::LOCALHOST };
        let other = [127, 0, 0, 2].into();
        let role = match setup {
            Setup::Server | Setup::Public | Setup::Secured => Role::Server { expect: 1, join: vec![own] },
            Setup::Pair => Role::Server { expect: 2, join: vec![own, other] },
            Setup::Node | Setup::Proxy => Role::Both,
        };
        let mut peer = (setup == Setup::Pair).then(|| cluster.agent("peer", other, role.clone(), ""));
        peer.iter_mut().for_each(Agent::start);
        let mut agent = cluster.agent("target", own, role, "");
        if setup == Setup::Secured {
            agent.configure("acl {\n  enabled = true\n}\n");
        }
        if setup == Setup::Proxy {
            agent.configure("ingress {}\n");
        }
        agent.limit_memory(MEMORY);
        agent.start();
        let api = agent.api();
        if setup == Setup::Secured {
            let token = text(&try_wait_for(TIMEOUT, || api.put("/v1/acl/bootstrap", &Value::Null))?["SecretID"]);
            let policy = json!({ "Rules": r#"namespace "default" { policy = "read" }"# }).to_string();
            let written =
                api.connect()?.with_token(&token).send("PUT", "/v1/acl/policy/anonymous", policy.as_bytes())?;
            ensure!(written.status == 200, "{}", written.text());
        } else {
            // Works once there is a leader with a keyring.
            try_wait_for(TIMEOUT, || api.put("/v1/var/ready", &json!({ "Items": { "a": "b" } })))?;
            api.wait_nodes(usize::from(matches!(setup, Setup::Node | Setup::Proxy)), TIMEOUT);
        }
        Ok(Self { agent, peer, lan, _cluster: cluster })
    }

    pub(crate) fn api(&self) -> Api {
        self.agent.api().with_timeout(TIMEOUT)
    }

    pub(crate) fn check_alive(&self) -> Result<()> {
        let answered = self.api().get("/v1/jobs?stale");
        ensure!(processes::is_alive(self.agent.pid()), "the agent has ended");
        answered.map(drop).context("the agent does not answer")
    }

    pub(crate) fn connect(&self) -> Result<TcpStream> {
        let stream = TcpStream::connect(self.api().address())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// The head of a request with three headers, and those in `more`. HTTP/1.0 keeps the response in one piece.
    pub(crate) fn head(&self, method: &str, path: &str, length: usize, more: &str) -> String {
        let host = self.api().address();
        format!("{method} {path} HTTP/1.0\r\nHost: {host}\r\nAccept: */*\r\nContent-Length: {length}\r\n{more}\r\n")
    }

    /// Sends the pieces of a request until the agent answers, which may be before their end.
    pub(crate) fn exchange<'a>(&self, mut pieces: impl Iterator<Item = &'a [u8]> + Send) -> Result<(u16, String)> {
        let stream = self.connect()?;
        thread::scope(|scope| {
            let mut writer = &stream;
            scope.spawn(move || pieces.try_for_each(|piece| writer.write_all(piece)));
            let response = read_response(&stream);
            // Fails if the agent has reset the connection.
            drop(stream.shutdown(Shutdown::Both));
            response
        })
    }

    pub(crate) fn get(&self, path: &str, headers: &str) -> Result<Outcome> {
        self.exchange([self.head("GET", path, 0, headers).as_bytes()].into_iter()).map(outcome)
    }

    pub(crate) fn put_text(&self, path: &str, body: &str) -> Result<(u16, String)> {
        self.exchange([self.head("PUT", path, body.len(), "").as_bytes(), body.as_bytes()].into_iter())
    }

    /// Runs a command whose last argument is a file with `content`.
    pub(crate) fn run_with_file(&self, command: [&str; 2], content: &str) -> Result<Outcome> {
        let file = self.agent.data_dir().join("input.hcl");
        std::fs::write(&file, content)?;
        let output = self.agent.cli().command(command).arg(file).output()?;
        Ok(if output.status.success() {
            Outcome::Accepted
        } else {
            Outcome::Refused(String::from_utf8(output.stderr)?)
        })
    }

    pub(crate) fn put(&self, path: &str, body: &Value) -> Result<Outcome> {
        self.put_text(path, &body.to_string()).map(outcome)
    }

    /// Sends a body of `bytes` in all, without holding it in memory: `FILL` in it is replaced by as many letters as needed.
    pub(crate) fn put_filled(&self, path: &str, body: &Value, bytes: usize) -> Result<Outcome> {
        let body = body.to_string();
        let (before, after) = body.split_once("FILL").context("the body has no FILL")?;
        let count = bytes - before.len() - after.len();
        let letters = [b'a'; 1 << 16];
        let fill = (0..count).step_by(letters.len()).map(|sent| &letters[..letters.len().min(count - sent)]);
        let head = self.head("PUT", path, bytes, "");
        self.exchange([head.as_bytes(), before.as_bytes()].into_iter().chain(fill).chain([after.as_bytes()]))
            .map(outcome)
    }

    pub(crate) fn parse(&self, hcl: &str) -> Result<Outcome> {
        self.put("/v1/jobs/parse", &json!({ "JobHCL": hcl }))
    }

    /// Registers a job, and waits until the scheduler has seen it.
    pub(crate) fn register(&self, job: &Value) -> Result<Outcome> {
        let (status, body) = self.put_text("/v1/jobs", &json!({ "Job": job }).to_string())?;
        if status == 200 {
            self.api().wait_eval(&text(&serde_json::from_str::<Value>(&body)?["EvalID"]), TIMEOUT);
        }
        Ok(outcome((status, body)))
    }

    /// Runs a batch job to its end. If it fails, the events of its tasks are the reason.
    pub(crate) fn run(&self, job: &Value) -> Result<Outcome> {
        if let refused @ Outcome::Refused(_) = self.register(job)? {
            return Ok(refused);
        }
        try_wait_for(TIMEOUT, || {
            if !processes::is_alive(self.agent.pid()) {
                return Ok(Outcome::Refused("the agent has ended".to_owned()));
            }
            let alloc = &self.api().get("/v1/allocations")?[0];
            let tasks = alloc["TaskStates"].as_object().into_iter().flat_map(|tasks| tasks.values());
            let events = tasks.filter_map(|task| task["Events"].as_array()).flatten();
            let messages: Vec<_> = events.rev().map(|event| text(&event["DisplayMessage"])).collect();
            match alloc["ClientStatus"].as_str() {
                Some("complete") => Ok(Outcome::Accepted),
                Some("failed") => Ok(Outcome::Refused(messages.join("; "))),
                status => bail!("the allocation is {status:?}: {messages:?}"),
            }
        })
    }
}

/// Reads status and body of the last response on a connection.
pub(crate) fn read_response(mut stream: &TcpStream) -> Result<(u16, String)> {
    let mut bytes = Vec::new();
    // An agent that leaves a request unread resets the connection after its response.
    let ended = stream.read_to_end(&mut bytes);
    let response = String::from_utf8_lossy(&bytes);
    let (head, body) = response.split_once("\r\n\r\n").with_context(|| format!("no response: {ended:?}"))?;
    Ok((head.split(' ').nth(1).unwrap_or_default().parse()?, body.to_owned()))
}

pub(crate) fn outcome((status, body): (u16, String)) -> Outcome {
    if status == 200 { Outcome::Accepted } else { Outcome::Refused(format!("{status} {body}")) }
}
