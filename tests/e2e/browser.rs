//! A real browser, with pages that try to use an agent on its machine.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use orch_tests::api::{HTTP_PORT, text};
use orch_tests::{Cluster, address, jobs};
use serde_json::Value;

use super::SOON;

const PAGE: &str = include_str!("browser/page.html");
/// Debian's name for it.
const BROWSER: &str = "chromium";
/// A site that the user visits.
const STRANGER: &str = "stranger.example";
/// A site whose name resolves to its own server first, and to the agent's address later.
const REBOUND: &str = "rebound.example";

#[test]
fn only_pages_of_the_agent_itself_can_list_run_and_stop_jobs() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let api = agent.api();
    let front = address::claim();
    let own = front.to_string();
    for page in [STRANGER, REBOUND, &own] {
        api.register(&jobs::sleeper(&format!("of-{page}"))).unwrap();
    }
    let alloc = api.wait_running(&format!("of-{own}"), 1, SOON).remove(0);

    let page = PAGE
        .replace("AGENT_ADDRESS", &api.address().to_string())
        .replace("ALLOC_ID", &alloc.id)
        .replace("FRAME_ORIGINS", &format!("[\"http://{REBOUND}:{HTTP_PORT}\", \"http://{own}:{HTTP_PORT}\"]"));
    let (sender, outcomes) = channel();
    serve(front, api.address(), page, sender);
    let browser = Browser::open(&format!("http://{STRANGER}:{HTTP_PORT}/page"), front, agent.ip, cluster.dir());
    let outcomes = outcomes.recv_timeout(SOON).unwrap_or_else(|_| panic!("the page did not finish\n{}", browser.log()));
    drop(browser);

    let outcomes: Vec<Value> = serde_json::from_slice(&outcomes).unwrap();
    let of = |page: &str| -> BTreeMap<String, String> {
        let own = outcomes.iter().filter(|outcome| outcome["page"] == page);
        own.map(|attempt| (text(&attempt["attempt"]), attempt["outcome"].to_string().replace('"', ""))).collect()
    };
    let expected = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(attempt, outcome)| ((*attempt).to_owned(), (*outcome).to_owned())).collect()
    };
    assert_eq!(
        of(STRANGER),
        expected(&[
            ("list", "blocked"),
            ("run", "blocked"),
            ("stop", "blocked"),
            ("exec", "blocked"),
            ("run unseen", "opaque"),
            ("run by form", "sent"),
        ])
    );
    assert_eq!(of(REBOUND), expected(&[("list", "403"), ("run", "403"), ("stop", "403"), ("exec", "blocked")]));
    // The same script, so the others failed because of their origin.
    let own_outcomes = of(&own);
    assert!(own_outcomes["list"].starts_with("read ") && own_outcomes["list"].contains(STRANGER), "{own_outcomes:?}");
    assert_eq!((&*own_outcomes["run"], &*own_outcomes["stop"], &*own_outcomes["exec"]), ("200", "200", "open"));

    // What the pages could not see has not happened either.
    let found = api.get("/v1/jobs").unwrap();
    let status = |job: &Value| (text(&job["ID"]), job["Stop"] == true);
    let mut found: Vec<(String, bool)> = found.as_array().unwrap().iter().map(status).collect();
    found.sort();
    let mut left = vec![
        (format!("of-{STRANGER}"), false),
        (format!("of-{REBOUND}"), false),
        (format!("of-{own}"), true),
        (format!("run-by-{own}"), false),
    ];
    left.sort();
    assert_eq!(found, left);
}

/// A headless browser with one page.
struct Browser {
    process: Child,
    log: std::path::PathBuf,
}

impl Browser {
    /// Opens `url`. All names resolve to `front`, and only `front` and `agent` can be reached.
    fn open(url: &str, front: Ipv4Addr, agent: Ipv4Addr, dir: &Path) -> Self {
        let log = dir.join("browser.log");
        let rules =
            format!("MAP {STRANGER} {front}, MAP {REBOUND} {front}, MAP * ~NOTFOUND, EXCLUDE {front}, EXCLUDE {agent}");
        let process = Command::new(BROWSER)
            .args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"])
            .args(["--disable-component-update", "--disable-sync", "--disable-dev-shm-usage"])
            // As root it refuses to start with one. It loads only the page above.
            .arg("--no-sandbox")
            // Protections of the browser itself, which others lack.
            .arg("--disable-features=LocalNetworkAccessChecks,HttpsUpgrades")
            .arg(format!("--host-resolver-rules={rules}"))
            .arg(format!("--user-data-dir={}", dir.join("browser").display()))
            .arg(url)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .unwrap_or_else(|error| panic!("starting {BROWSER}, which `.ci/setup system` installs: {error}"));
        Self { process, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Fails if it has exited already.
        let _exited = self.process.kill();
        let _reaped = self.process.wait();
    }
}

/// Serves `page` at `ip`, and passes requests for the API on to the agent, as if the page's name now had its address.
fn serve(ip: Ipv4Addr, agent: SocketAddr, page: String, outcomes: Sender<Vec<u8>>) {
    let listener = TcpListener::bind((ip, HTTP_PORT)).unwrap();
    let page = Arc::new(page);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let page = page.clone();
            let outcomes = outcomes.clone();
            // The browser closes connections when it likes.
            std::thread::spawn(move || drop(answer(stream, agent, &page, &outcomes)));
        }
    });
}

fn answer(stream: TcpStream, agent: SocketAddr, page: &str, outcomes: &Sender<Vec<u8>>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let body = match head.split(' ').nth(1) {
        Some("/page") => page,
        Some("/outcomes") => {
            let length =
                head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body)?;
            // Fails if the test has ended.
            drop(outcomes.send(body));
            ""
        }
        Some(path) if path.starts_with("/v1/") => return forward(stream, reader, agent, &head),
        _ => "",
    };
    let length = body.len();
    write!(
        &stream,
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}

/// Connects the browser to the agent. `head` is what has been read already.
fn forward(
    mut browser: TcpStream,
    mut requests: BufReader<TcpStream>,
    agent: SocketAddr,
    head: &str,
) -> io::Result<()> {
    let mut agent = TcpStream::connect(agent)?;
    agent.write_all(head.as_bytes())?;
    let mut answers = agent.try_clone()?;
    let back = std::thread::spawn(move || {
        drop(io::copy(&mut answers, &mut browser));
        drop(browser.shutdown(std::net::Shutdown::Write));
    });
    io::copy(&mut requests, &mut agent)?;
    agent.shutdown(std::net::Shutdown::Write)?;
    drop(back.join());
    Ok(())
}
