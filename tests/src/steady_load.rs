//! Requests at a constant rate, however long the answers take.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;

use crate::http::Connection;
use crate::report::ms;
use crate::stop::StopFlag;

/// A request that takes longer counts as failed.
const TIMEOUT: Duration = Duration::from_secs(35);

/// Clients that share a rate, each with a connection that it keeps.
#[derive(Debug)]
pub struct SteadyLoad {
    results: Arc<Mutex<Results>>,
    stop: Arc<StopFlag>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Results {
    answered: usize,
    failures: Vec<String>,
    slowest: Duration,
    /// When each body was first seen.
    bodies: Vec<(String, Instant)>,
}

/// What came back in a period.
#[derive(Debug, Default)]
pub struct Period {
    pub answered: usize,
    pub failures: Vec<String>,
    pub slowest: Duration,
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { answered, failures, slowest } = self;
        write!(f, "{} of {} failed, slowest {}", failures.len(), answered + failures.len(), ms(*slowest))?;
        failures.iter().take(3).try_for_each(|failure| write!(f, "\n    {failure}"))
    }
}

impl SteadyLoad {
    /// Sends `rate` requests a second for `path`, by `clients` connections.
    pub fn start(address: SocketAddr, path: &'static str, rate: u32, clients: u32) -> Self {
        let results = Arc::<Mutex<Results>>::default();
        let stop = Arc::<StopFlag>::default();
        let pause = Duration::from_secs(1) * clients / rate;
        let threads = (0..clients).map(|number| {
            let results = Arc::clone(&results);
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                let mut due = Instant::now() + pause * number / clients;
                let mut connection = None;
                while !stop.is_set() {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    let answer = ask(&mut connection, address, path);
                    results.lock().add(due.elapsed(), answer);
                    due += pause;
                }
            })
        });
        let threads = threads.collect();
        Self { results, stop, threads }
    }

    /// What came back since the last call.
    pub fn period(&self) -> Period {
        let mut results = self.results.lock();
        let Results { answered, failures, slowest, .. } = &mut *results;
        Period {
            answered: std::mem::take(answered),
            failures: std::mem::take(failures),
            slowest: std::mem::take(slowest),
        }
    }

    /// When this answer came for the first time.
    pub fn first(&self, body: &str) -> Result<Instant> {
        let results = self.results.lock();
        let found = results.bodies.iter().find(|(known, _)| known == body).map(|(_, at)| *at);
        found.with_context(|| format!("{body:?} was never answered"))
    }

    pub fn finish(self) {
        drop(self.stop.set_on_drop());
        for thread in self.threads {
            // A panic of the thread has printed its message.
            drop(thread.join());
        }
    }
}

fn ask(connection: &mut Option<Connection>, address: SocketAddr, path: &str) -> Result<String> {
    let mut open = match connection.take() {
        Some(open) => open,
        None => Connection::open(address, TIMEOUT)?,
    };
    let response = open.send("GET", path, b"")?;
    ensure!(response.status == 200, "{} {}", response.status, response.text().trim());
    let text = response.text();
    *connection = Some(open);
    Ok(text)
}

impl Results {
    fn add(&mut self, took: Duration, answer: Result<String>) {
        self.slowest = self.slowest.max(took);
        match answer {
            Ok(body) => {
                self.answered += 1;
                if !self.bodies.iter().any(|(known, _)| *known == body) {
                    self.bodies.push((body, Instant::now()));
                }
            }
            Err(error) => self.failures.push(format!("{error:#}")),
        }
    }
}
