//! Killing all processes of a task.
//!
//! With a control group this takes one write, and the group tells when it is empty. Without one, the processes of a
//! task are those in its session or process group, those with its mark in their environment, and all descendants of
//! these. The mark finds daemons that left session and group. Because this search reads all of `/proc`, one search
//! serves all tasks that are being killed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use orch_host::ProcessId;
use orch_host::cgroup::TaskCgroup;
use orch_host::process::{self, Stat};

use super::spawn::mark_of;
use super::supervisor::{KILL_TICK, Supervisor};
use super::tasks::{Phase, Task};
use crate::protocol::Reply;
use crate::spec::TaskKey;

/// How long the supervisor waits for leftovers without a task to end. It does nothing else meanwhile.
const SWEEP_TIMEOUT: Duration = Duration::from_millis(100);
const SWEEP_STEP: Duration = Duration::from_millis(2);
/// How long an empty control group may fail to be removed.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);

impl Supervisor {
    /// Sends SIGKILL to everything in the task's control group, or to its process group if it has none.
    pub(super) fn kill_round(&mut self, key: &TaskKey) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        task.killed_at.get_or_insert_with(Instant::now);
        // Failures are ignored: the next round repeats this, and the agent has a timeout.
        task.kill_first();
        let _repeated =
            if task.entry.cgroup.is_none() { task.signal(libc::SIGKILL).map(drop) } else { task.entry.cgroup.kill() };
    }

    /// Checks all tasks that are being killed, at most once per [`KILL_TICK`].
    pub(super) fn check_killing(&mut self) {
        if self.killing.is_empty() || self.killing_checked.elapsed() < KILL_TICK {
            return;
        }
        self.killing_checked = Instant::now();
        let tasks = self.killing.iter().filter_map(|key| self.tasks.get(key));
        let searched: Vec<&ProcessId> =
            tasks.filter(|task| task.entry.cgroup.is_none()).map(|task| &task.entry.process).collect();
        let processes = (!searched.is_empty()).then(|| ProcessSnapshot::now(&searched));
        for key in self.killing.clone() {
            let Some(task) = self.tasks.get(&key) else { continue };
            let left = processes
                .as_ref()
                .filter(|_| task.entry.cgroup.is_none())
                .map(|all| all.task_processes(&task.entry.process, &key));
            let vacant = left.as_ref().map_or_else(|| task.entry.cgroup.is_vacant(), Vec::is_empty);
            if vacant && task.is_reported() {
                self.killed(&key);
            } else if let Some(left) = left {
                kill_all(&left);
            } else if !vacant {
                self.kill_round(&key);
            }
        }
    }

    /// Checks one task that is being killed, if it has a control group: without one, that is too expensive here.
    pub(super) fn check_killed(&mut self, key: &TaskKey) {
        if !self.killing.contains(key) {
            return;
        }
        let Some(task) = self.tasks.get(key) else { return };
        if task.is_reported() && !task.entry.cgroup.is_none() && task.entry.cgroup.is_vacant() {
            self.killed(key);
        }
    }

    /// Replies to everyone who waits for the end of a task's processes, and drops the task if that was requested.
    fn killed(&mut self, key: &TaskKey) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        let (forget, kill): (Vec<_>, Vec<_>) =
            std::mem::take(&mut task.waiting).into_iter().partition(|waiter| waiter.forget);
        let drop = !forget.is_empty()
            || matches!(task.phase, Phase::Leftover)
            || self.shutdown.as_ref().is_some_and(|shutdown| shutdown.kill);
        let removed = if drop { task.entry.cgroup.remove() } else { Ok(()) };
        let may_retry = task.killed_at.is_some_and(|at| at.elapsed() < REMOVE_TIMEOUT);
        let mut replies: Vec<_> = kill.into_iter().map(|waiter| (waiter, Reply::Done)).collect();
        match removed {
            Ok(()) => {
                replies.extend(forget.into_iter().map(|waiter| (waiter, Reply::Done)));
                self.killing.remove(key);
                task.killed_at = None;
                if drop {
                    self.drop_task(key);
                }
            }
            // The kernel releases the last process a moment after its end. The next tick tries again.
            Err(_) if may_retry => task.waiting = forget,
            Err(error) => {
                let errno = error.raw_os_error().unwrap_or(libc::EBUSY);
                replies.extend(forget.into_iter().map(|waiter| (waiter, Reply::Failed { errno })));
                self.killing.remove(key);
                task.killed_at = None;
                if matches!(task.phase, Phase::Leftover) {
                    self.drop_task(key);
                }
            }
        }
        for (waiter, reply) in replies {
            self.reply(waiter.connection, waiter.request, reply);
        }
    }

    /// Begins to kill and remove every control group of this node that belongs to no task. Returns their names.
    pub(super) fn sweep_groups(&mut self) -> Vec<String> {
        let is_known = |name: &String| self.tasks.contains_key(&TaskKey::new(name));
        let left: Vec<String> = self.layout.list().into_iter().filter(|name| !is_known(name)).collect();
        for name in &left {
            let key = TaskKey::new(name);
            self.tasks.insert(key.clone(), Box::new(Task::leftover(key.clone(), self.layout.open(name))));
            self.begin_killing(&key);
        }
        left
    }

    /// Kills all processes of a task, unless they are being killed already.
    pub(super) fn begin_killing(&mut self, key: &TaskKey) {
        if self.killing.insert(key.clone()) {
            self.kill_round(key);
            self.check_killed(key);
        }
    }

    /// Kills and removes what an unknown task left. Returns false if something remains.
    pub(super) fn sweep(&mut self, key: &TaskKey) -> bool {
        let group = self.layout.open(key.as_str());
        let deadline = Instant::now() + SWEEP_TIMEOUT;
        loop {
            let _repeated = group.kill();
            let marked = ProcessSnapshot::now(&[]).marked(key);
            kill_all(&marked);
            self.reap();
            if marked.is_empty() && group.is_vacant() && group.remove().is_ok() {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(SWEEP_STEP);
        }
    }

    /// Removes the group of a task that was not started. If that fails, the next sweep finds the group.
    pub(super) fn discard_group(&self, group: &TaskCgroup) {
        for _ in 0..5 {
            if group.remove().is_ok() {
                return;
            }
            std::thread::sleep(SWEEP_STEP);
        }
    }
}

/// A snapshot of all processes, with the marks of the processes that may belong to a task.
struct ProcessSnapshot {
    all: Vec<Stat>,
    /// The marks by pid, without processes that are older than every task in question.
    marks: BTreeMap<i32, String>,
}

impl ProcessSnapshot {
    /// Reads all processes. With `tasks`, marks are read only for processes that are not older than the oldest one.
    fn now(tasks: &[&ProcessId]) -> Self {
        let oldest = tasks.iter().map(|process| process.start_time).min().unwrap_or(0);
        // Without /proc no process can be found; killing the task's first process has to suffice.
        let all = process::all().unwrap_or_default();
        let young = all.iter().filter(|stat| stat.start_time >= oldest && !stat.is_dead());
        let marks = young.filter_map(|stat| Some((stat.pid, mark(stat.pid)?))).collect();
        Self { all, marks }
    }

    /// The running processes of the task `key`, whose first process is `first`.
    fn task_processes(&self, first: &ProcessId, key: &TaskKey) -> Vec<Stat> {
        // The kernel does not reuse a pid while it is the id of a session or group. So if another process has it, both
        // are empty.
        let reused = self.all.iter().any(|stat| stat.pid == first.pid && stat.start_time != first.start_time);
        let mark = mark_of(key.as_str());
        let belongs = |stat: &&Stat| {
            let related = !reused && (stat.pid == first.pid || stat.session == first.pid || stat.group == first.pid);
            // A process that is older than the task cannot descend from it, whatever its IDs or its mark.
            stat.start_time >= first.start_time && (related || self.marks.get(&stat.pid) == Some(&mark))
        };
        let mut found: BTreeMap<i32, Stat> = BTreeMap::new();
        for seed in self.all.iter().filter(belongs) {
            found.insert(seed.pid, *seed);
            found.extend(process::descendants_in(&self.all, seed.pid).into_iter().map(|stat| (stat.pid, stat)));
        }
        found.into_values().filter(|stat| !stat.is_dead()).collect()
    }

    fn marked(&self, key: &TaskKey) -> Vec<Stat> {
        let mark = mark_of(key.as_str());
        self.all.iter().filter(|stat| self.marks.get(&stat.pid) == Some(&mark)).copied().collect()
    }
}

/// The mark in the environment of a process.
fn mark(pid: i32) -> Option<String> {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
    let prefix = mark_of("");
    let entry = environment.split(|byte| *byte == 0).find(|entry| entry.starts_with(prefix.as_bytes()))?;
    Some(String::from_utf8_lossy(entry).into_owned())
}

fn kill_all(processes: &[Stat]) {
    for stat in processes {
        let Ok(boot_id) = process::boot_id() else { return };
        let id = ProcessId { boot_id: boot_id.to_owned(), pid: stat.pid, start_time: stat.start_time };
        // A pidfd does not hit another process that got the pid since the snapshot.
        if let Ok(Some(pidfd)) = id.open() {
            let _gone_by_itself = pidfd.signal(libc::SIGKILL);
        }
    }
}
