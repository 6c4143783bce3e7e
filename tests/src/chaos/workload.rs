//! Users who share a variable, a lock and a job through all agents, and record each operation.

use std::collections::BTreeSet;
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_model::seed::Seed;
use parking_lot::Mutex;
use porcupine_rs::CheckResult;

use super::history::{History, Operation};
use super::models::{Job, Lock, Model, Request, Variable};
use super::{RECOVERY_TIMEOUT, REQUEST_TIMEOUT};
use crate::api::Api;
use crate::cluster::Cluster;
use crate::report;
use crate::stop::{StopFlag, StopOnDrop};
use crate::wait::wait_for;

/// Longest pause between two operations of a user, in milliseconds.
const MAX_PAUSE: u64 = 1000;

/// Operations after which users change to a new object, so that a person can read a wrong history.
const MAX_OPERATIONS: usize = 150;

/// Unknown outcomes after which users change to a new object; requests in flight may add to them. Each one overlaps
/// all later operations, and may double the checker's work.
const MAX_UNKNOWN_OUTCOMES: usize = 3;

/// Share of writes of each user at a server, in percent. One only reads, because a deposed leader blocks its writers
/// just when it could serve stale reads.
const SERVER_USERS: [u64; 3] = [80, 80, 0];
const CLIENT_USERS: [u64; 1] = [50];

struct User {
    api: Api,
    write_percent: u64,
}

pub(super) struct Workload {
    users: Vec<User>,
    /// Empty once they are checked.
    kinds: Vec<Box<dyn ObjectKind>>,
    begun: Instant,
    stop: StopFlag,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let mut users = Vec::new();
        for (agents, shares) in [(&cluster.servers, &SERVER_USERS[..]), (&cluster.clients, &CLIENT_USERS)] {
            for api in agents.iter().map(|agent| agent.api().with_timeout(REQUEST_TIMEOUT)) {
                users.extend(shares.iter().map(|&write_percent| User { api, write_percent }));
            }
        }
        let begun = Instant::now();
        let kinds =
            vec![Objects::<Variable>::boxed(begun), Objects::<Lock>::boxed(begun), Objects::<Job>::boxed(begun)];
        Self { users, kinds, begun, stop: StopFlag::default() }
    }

    /// The present time, as histories count it.
    pub(super) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Runs each user in a thread until the result is dropped.
    pub(super) fn start<'s>(&'s self, scope: &'s Scope<'s, '_>) -> StopOnDrop<'s> {
        for user in &self.users {
            scope.spawn(|| {
                let mut random = Seed::of(uuid::Uuid::new_v4(), 0);
                for kind in self.kinds.iter().cycle().take_while(|_| !self.stop.is_set()) {
                    kind.operate(user, &mut random);
                    sleep(Duration::from_millis(random.below(MAX_PAUSE)));
                }
            });
        }
        self.stop.set_on_drop()
    }

    /// Reads all objects at each server, and checks their histories. The users must have ended.
    pub(super) fn assert_linearizable(mut self, cluster: &Cluster) {
        let mut problems = Vec::new();
        for kind in self.kinds.drain(..) {
            cluster.servers.iter().for_each(|server| kind.read_all(&server.api()));
            problems.extend(kind.check(&self.users));
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}

impl Drop for Workload {
    /// Judges the history so far if the run has failed for another reason.
    fn drop(&mut self) {
        self.kinds.iter().flat_map(|kind| kind.check(&self.users)).for_each(report::line);
    }
}

/// [`Objects`] of any model.
trait ObjectKind: Sync {
    /// Sends a random operation on the newest object.
    fn operate(&self, user: &User, random: &mut Seed);

    /// Reads each object, which shows writes that were lost or repeated after the users had left it.
    fn read_all(&self, api: &Api);

    /// Prints the figures of the histories, and returns their problems.
    fn check(&self, users: &[User]) -> Vec<String>;
}

/// The objects of one model, numbered from 0. A run is linearizable if the history of each object is, so the time for
/// the check grows only with the number of objects.
struct Objects<M: Model> {
    histories: Mutex<Vec<History<M>>>,
    /// Responses that the model cannot read.
    unexpected: Mutex<Vec<String>>,
    begun: Instant,
}

impl<M: Model> Objects<M> {
    fn boxed(begun: Instant) -> Box<dyn ObjectKind> {
        Box::new(Self { histories: Mutex::default(), unexpected: Mutex::default(), begun })
    }

    /// The number of the object for the next operation, and the operation.
    fn choose(&self, user: &User, random: &mut Seed) -> (usize, M::Input) {
        let mut histories = self.histories.lock();
        let is_full = |last: &History<M>| {
            last.operations.len() >= MAX_OPERATIONS || last.unknown_outcomes() >= MAX_UNKNOWN_OUTCOMES
        };
        if histories.last().is_none_or(is_full) {
            histories.push(History::default());
        }
        let object = histories.len() - 1;
        let earlier = histories[object].operations.iter().rev().map(|operation| (operation.input, operation.output));
        (object, if random.below(100) < user.write_percent { M::choose_write(random, earlier) } else { M::READ })
    }

    /// Sends an operation once, and records it. Fails unless its outcome is known.
    fn send(&self, api: &Api, object: usize, input: M::Input) -> Result<()> {
        let Request { method, path, body } = M::request(&format!("{}-{object}", M::KIND), input);
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let agent = api.address().ip();
        // Without a connection nothing is sent, so there is nothing to record.
        let mut connection = api.connect()?;
        let sent = self.begun.elapsed();
        let response = connection.send(method, &path, body.as_bytes());
        let time = sent..self.begun.elapsed();
        let output = response.and_then(|response| {
            ensure!(response.status < 500, "{} {}", response.status, response.text());
            M::output(input, &response).inspect_err(|error| {
                self.unexpected.lock().push(format!("{time:.4?} at {agent}: {method} {path}: {error:#}"));
            })
        });
        // A failed read neither changes nor shows anything.
        if output.is_ok() || input != M::READ {
            let output = output.as_ref().ok().copied();
            self.histories.lock()[object].operations.push(Operation { agent, time, input, output });
        }
        output.map(drop)
    }
}

impl<M: Model> ObjectKind for Objects<M> {
    fn operate(&self, user: &User, random: &mut Seed) {
        let (object, input) = self.choose(user, random);
        // Requests fail during faults.
        let _recorded = self.send(&user.api, object, input);
    }

    fn read_all(&self, api: &Api) {
        let count = self.histories.lock().len();
        for object in 0..count {
            wait_for("a server answers a read", RECOVERY_TIMEOUT, || self.send(api, object, M::READ));
        }
    }

    fn check(&self, users: &[User]) -> Vec<String> {
        let kind = M::KIND;
        let histories = self.histories.lock();
        let mut problems = self.unexpected.lock().clone();
        let begun = Instant::now();
        for (object, history) in histories.iter().enumerate() {
            match history.check() {
                CheckResult::Ok => {}
                CheckResult::Illegal => problems.push(format!("{kind}-{object} is not linearizable:\n{history}")),
                CheckResult::Unknown => problems.push(format!("the check of {kind}-{object} timed out:\n{history}")),
            }
        }
        let operations = || histories.iter().flat_map(|history| &history.operations);
        report::line(format!(
            "{} operations on {} {kind}s, {} with an unknown outcome, checked in {:.1?}",
            operations().count(),
            histories.len(),
            histories.iter().map(History::unknown_outcomes).sum::<usize>(),
            begun.elapsed()
        ));
        // A history in which all writes fail is linearizable, too.
        let answered = operations().filter(|operation| operation.input != M::READ && operation.output.is_some());
        let agents: BTreeSet<_> = users.iter().map(|user| user.api.address().ip()).collect();
        let silent = &agents - &answered.map(|operation| operation.agent).collect();
        problems
            .extend(silent.iter().map(|agent| format!("{agent} has answered no write of a {kind}: run more faults")));
        problems
    }
}
