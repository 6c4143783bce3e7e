//! Variables: encrypted keys and values under a path, which jobs and people read.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::ids::{Namespace, StateIndex};
use crate::keyring::{Sealed, SealedRecord};
use crate::time::{Nanos, Timestamp};

/// Maximum length of a path.
pub const MAX_PATH: usize = 128;

/// Maximum size of all keys and values of a variable, in bytes.
pub const MAX_ITEMS_BYTES: usize = 65_536;

/// Maximum number of jobs that a variable names as its readers.
pub const MAX_READERS: usize = 100;

/// Maximum length of a reader's ID, in bytes.
const MAX_READER_BYTES: usize = 256;

/// Limits of a lock's time to live.
const LOCK_TTL: std::ops::RangeInclusive<Nanos> = Nanos::from_secs(10)..=Nanos::from_secs(24 * 3600);

/// Default of a lock's time to live, and of its delay.
pub const DEFAULT_LOCK_TIME: Nanos = Nanos::from_secs(15);

/// The keys and values of a variable.
pub type Items = BTreeMap<String, String>;

/// A variable, as the replicated state stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variable {
    pub namespace: Namespace,
    pub path: String,
    /// Its items, encrypted.
    pub items: Sealed,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<VariableLock>,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
    /// Index of the last change of its items. Locks and new root keys do not change them.
    #[serde(default)]
    pub items_index: StateIndex,
    /// IDs of the jobs in its namespace that may read it without a policy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub readers: BTreeSet<String>,
}

/// Items of a variable that versions of jobs name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedItems {
    pub namespace: Namespace,
    pub path: String,
    /// The index at which the variable had got them.
    pub index: StateIndex,
    /// Number of job versions that name them.
    pub users: u32,
    /// `None` while the items equal the variable's own.
    pub items: Option<Sealed>,
}

/// A lock on a variable. Only its holder can change the variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariableLock {
    pub id: Uuid,
    /// How long it is valid after it was acquired or renewed.
    pub ttl: Nanos,
    /// How long the lock cannot be acquired after it has expired, so that work of its former holder can end.
    pub delay: Nanos,
    /// When it was acquired or last renewed.
    pub renewed: Timestamp,
}

impl VariableLock {
    /// Whether its holder has not renewed it in time.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        now.since(self.renewed) > self.ttl
    }

    /// Whether others can acquire it.
    pub fn is_free(&self, now: Timestamp) -> bool {
        now.since(self.renewed) > Nanos(self.ttl.0.saturating_add(self.delay.0))
    }

    /// Validates the times.
    pub fn check(&self) -> Result<(), String> {
        if !LOCK_TTL.contains(&self.ttl) {
            return Err(format!("lock TTL is {}, but must be between 10s and 24h", self.ttl));
        }
        if self.delay.0 < 0 || self.delay > *LOCK_TTL.end() {
            return Err(format!("lock delay is {}, but must be between 0s and 24h", self.delay));
        }
        Ok(())
    }
}

impl Variable {
    /// The associated data of the items' encryption, so that they cannot be decrypted in another record.
    pub fn seal_context(namespace: &Namespace, path: &str) -> Vec<u8> {
        SealedRecord::Variable { namespace: namespace.clone(), path: path.to_owned() }.seal_context()
    }
}

/// Validates a path.
pub fn check_path(path: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_~/".contains(&byte);
    if path.is_empty() {
        return Err("variable path must not be empty".into());
    }
    if path.len() > MAX_PATH || !path.bytes().all(is_allowed) {
        return Err(format!(
            "invalid path {path:?} of a variable: use up to {MAX_PATH} letters, digits and the characters - _ ~ /"
        ));
    }
    let Some(below) = path.strip_prefix("nomad").filter(|rest| rest.is_empty() || rest.starts_with('/')) else {
        return Ok(());
    };
    let mut parts = below.split('/').skip(1);
    let is_known = match (parts.next(), parts.next(), parts.next()) {
        (Some("jobs" | "sentinel"), ..) => true,
        (Some("job-templates"), Some(name), None) => !name.is_empty(),
        _ => false,
    };
    if is_known {
        return Ok(());
    }
    Err(format!(
        "variable path {path:?} is reserved: below \"nomad/\" only \"nomad/jobs\" and what is below it, and \
         \"nomad/job-templates/NAME\" are for variables"
    ))
}

/// Validates number and size of the items.
pub fn check_items(items: &Items) -> Result<(), String> {
    if items.is_empty() {
        return Err("empty variables are invalid".into());
    }
    let size: usize = items.iter().map(|(key, value)| key.len() + value.len()).sum();
    if size > MAX_ITEMS_BYTES {
        return Err(format!("variables are limited to 64KiB in total size, but these items have {size} bytes"));
    }
    Ok(())
}

/// The command that lets a job read a variable of its namespace.
pub fn reader_command(namespace: &str, path: &str, job: &str) -> String {
    crate::command::command("var put -merge", &namespace.into(), &[&format!("-reader={job}"), path])
}

/// Validates the IDs of a variable's readers. The jobs need not exist yet.
pub fn check_readers(readers: &BTreeSet<String>) -> Result<(), String> {
    if readers.len() > MAX_READERS {
        return Err(format!(
            "a variable has at most {MAX_READERS} readers: for more jobs, attach a policy to the namespace"
        ));
    }
    let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || letter == '*';
    if readers.iter().any(|id| id.len() > MAX_READER_BYTES) {
        return Err(format!("the ID of a reader has at most {MAX_READER_BYTES} bytes"));
    }
    match readers.iter().find(|id| id.is_empty() || id.contains(is_odd)) {
        Some(id) => Err(format!("the reader {id:?} is not the ID of a job: patterns and spaces are not supported")),
        None => Ok(()),
    }
}

/// The paths that a task may read without a policy: the paths of its job, its group and itself. A child of a periodic
/// or parameterized job reads its parent's paths.
pub fn paths_of_task(job: &str, group: &str, task: &str) -> [String; 4] {
    [
        "nomad/jobs".to_owned(),
        format!("nomad/jobs/{job}"),
        format!("nomad/jobs/{job}/{group}"),
        format!("nomad/jobs/{job}/{group}/{task}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_malformed_paths_are_rejected() {
        let long = "a".repeat(128);
        for path in
            ["a", "app/db", "nomad/jobs", "nomad/jobs/x/y/z", "nomad/job-templates/x", "nomads", "~a_B-1", &long]
        {
            assert_eq!(check_path(path), Ok(()), "{path}");
        }
        let too_long = "a".repeat(129);
        let wrong =
            ["", "nomad", "nomad/", "nomad/foo", "nomad/job-templates", "nomad/job-templates/", "a b", "a.b", "ä"];
        for path in wrong.into_iter().chain(["nomad/job-templates/x/y", "nomad/jobsx", &too_long]) {
            assert!(check_path(path).is_err(), "{path}");
        }
    }

    #[test]
    fn items_have_at_most_64_kib_and_are_not_empty() {
        let items = |size: usize| Items::from([("key".into(), "x".repeat(size - 3))]);
        assert_eq!(check_items(&Items::new()), Err("empty variables are invalid".into()));
        assert_eq!(check_items(&items(65_536)), Ok(()));
        assert!(check_items(&items(65_537)).is_err());
    }

    #[test]
    fn the_times_of_a_lock_are_bounded() {
        let lock = |ttl, delay| {
            let ttl = Nanos::from_secs(ttl);
            let delay = Nanos::from_secs(delay);
            VariableLock { id: Uuid::nil(), ttl, delay, renewed: Timestamp(0) }.check()
        };
        assert_eq!((lock(10, 0), lock(24 * 3600, 15)), (Ok(()), Ok(())));
        assert!(lock(5, 15).is_err() && lock(25 * 3600, 15).is_err() && lock(15, -1).is_err());
    }
}
