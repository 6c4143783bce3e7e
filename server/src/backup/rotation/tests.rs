use std::fs::{self, File};
use std::io::Seek as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use async_trait::async_trait;
use orch_state::commands::FormCluster;
use orch_state::{Command, Entry, RULES, apply};
use parking_lot::Mutex;
use uuid::Uuid;

use super::*;
use crate::backup::directory::Directory;

const HOUR: i64 = 3600;
/// 2025-12-17T00:00:00Z.
const START: i64 = 1_765_929_600;

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    Full,
    Truncates,
    Unreadable,
}

/// A directory that can be made to fail.
struct FaultyStore {
    dir: tempfile::TempDir,
    inner: Directory,
    fault: Mutex<Fault>,
}

#[async_trait]
impl BackupStore for FaultyStore {
    fn scratch_dir(&self) -> &Path {
        self.inner.scratch_dir()
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, String> {
        self.inner.list(prefix).await
    }

    async fn put(&self, name: &str, mut content: File) -> Result<(), String> {
        let fault = *self.fault.lock();
        if fault == Fault::Full {
            return Err("no space".into());
        }
        if fault == Fault::Truncates {
            content.set_len(content.metadata().unwrap().len() / 2).unwrap();
            content.rewind().unwrap();
        }
        self.inner.put(name, content).await
    }

    async fn get(&self, name: &str) -> Result<File, String> {
        if *self.fault.lock() == Fault::Unreadable {
            return Err("access denied".into());
        }
        self.inner.get(name).await
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        self.inner.delete(name).await
    }
}

impl FaultyStore {
    fn new() -> Arc<Self> {
        let dir = tempfile::tempdir().unwrap();
        Arc::new(Self { inner: Directory::new(dir.path()), dir, fault: Mutex::new(Fault::None) })
    }

    /// The rotation of a new leader: hourly, with two backups.
    fn leader(self: &Arc<Self>) -> Rotation {
        Rotation::new(Arc::clone(self) as _, Duration::from_secs(3600), 2, "1.0.0".into())
    }

    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.dir.path()).unwrap();
        let names: BTreeSet<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.into_iter().collect()
    }
}

fn cluster(number: u128) -> ClusterId {
    ClusterId::from_uuid(Uuid::from_u128(number))
}

/// The backup of cluster 1 at this time of the first day.
fn name(time: &str) -> String {
    format!("orch-{}-20251217T{time}00Z-1.snap", cluster(1))
}

/// Advances the backups of a cluster at `second` after the start. Returns the second at which the next is due.
async fn advance(rotation: &mut Rotation, number: u128, second: i64) -> Result<i64, String> {
    let mut state = State::default();
    let command = Command::FormCluster(FormCluster { cluster_id: cluster(number), version: RULES });
    apply(&mut state, 1, &Entry::new(RULES, Timestamp(1), command));
    let due = rotation.advance(Arc::new(state), cluster(number), Timestamp((START + second) * 1_000_000_000)).await?;
    Ok(due.0 / 1_000_000_000 - START)
}

#[tokio::test]
async fn each_new_leader_continues_the_schedule_and_the_retention() {
    let store = FaultyStore::new();
    for (second, due) in [(0, 1), (HOUR - 1, 1), (HOUR, 2), (HOUR + 1, 2), (2 * HOUR, 3)] {
        assert_eq!(advance(&mut store.leader(), 1, second).await, Ok(due * HOUR), "at {second}");
    }
    assert_eq!(store.files(), [name("0100"), name("0200")]);
    let mode = fs::metadata(store.dir.path().join(name("0200"))).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn no_backup_is_deleted_until_a_newer_one_was_read_back() {
    for (fault, error, unverified) in [
        (Fault::Full, "no space", None),
        (Fault::Truncates, "cannot be restored as it was stored", None),
        (Fault::Unreadable, "access denied", Some(name("0200"))),
    ] {
        let store = FaultyStore::new();
        let mut leader = store.leader();
        advance(&mut leader, 1, 0).await.unwrap();
        advance(&mut leader, 1, HOUR).await.unwrap();
        *store.fault.lock() = fault;
        for second in [2 * HOUR, 2 * HOUR + 60] {
            let failure = advance(&mut leader, 1, second).await.unwrap_err();
            assert!(failure.contains(error), "{failure}");
        }
        let newest = unverified.clone().unwrap_or_else(|| name("0202"));
        assert_eq!(store.files(), [name("0000"), name("0100")].into_iter().chain(unverified).collect::<Vec<_>>());
        *store.fault.lock() = Fault::None;
        advance(&mut leader, 1, 2 * HOUR + 120).await.unwrap();
        assert_eq!(store.files(), [name("0100"), newest]);
    }
}

#[tokio::test]
async fn a_damaged_backup_of_the_previous_leader_is_replaced_and_displaces_no_good_one() {
    let store = FaultyStore::new();
    advance(&mut store.leader(), 1, 0).await.unwrap();
    fs::write(store.dir.path().join(name("0100")), "half").unwrap();
    assert_eq!(advance(&mut store.leader(), 1, HOUR + 60).await, Ok(2 * HOUR + 60));
    assert_eq!(store.files(), [name("0000"), name("0100"), name("0101")]);
}

#[tokio::test]
async fn a_backup_from_a_wrong_clock_does_not_hold_up_the_schedule() {
    let store = FaultyStore::new();
    advance(&mut store.leader(), 1, 20 * HOUR).await.unwrap();
    assert_eq!(advance(&mut store.leader(), 1, 0).await, Ok(HOUR));
    assert_eq!(store.files(), [name("0000"), name("2000")]);
}

#[tokio::test]
async fn files_of_others_and_of_another_cluster_are_never_deleted() {
    let store = FaultyStore::new();
    advance(&mut store.leader(), 2, 0).await.unwrap();
    let dir = store.dir.path();
    let old = name("0000");
    let other_partial = format!(".{}.partial", store.files()[0]);
    for foreign in [format!("{old}.keep"), old.replace("-1.snap", "-01.snap"), "state.snap".into(), other_partial] {
        fs::write(dir.join(foreign), "theirs").unwrap();
    }
    fs::create_dir(dir.join(name("0001"))).unwrap();
    std::os::unix::fs::symlink("state.snap", dir.join(name("0002"))).unwrap();
    let mut expected = store.files();
    fs::write(dir.join(format!(".{old}.partial")), "left by a crash").unwrap();
    let mut leader = store.leader();
    for hour in 1..=4 {
        advance(&mut leader, 1, hour * HOUR).await.unwrap();
    }
    expected.extend([name("0300"), name("0400")]);
    expected.sort();
    assert_eq!(store.files(), expected);
}
