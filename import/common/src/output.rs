//! The jobs and variables that a translation gives.

use std::collections::BTreeMap;
use std::io;

use orch_model::job::TaskGroup;

/// Of the groups of a job, as JSON. Reading the HCL of a job takes many times its size.
pub const MAX_JOB_BYTES: usize = 4 << 20;

/// The size that counts against [`MAX_JOB_BYTES`].
pub fn group_bytes(group: &TaskGroup) -> usize {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    serde_json::to_writer(&mut counter, group).map_or(usize::MAX, |()| counter.0)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobFile {
    pub name: String,
    /// HCL
    pub text: String,
}

/// The variable from which tasks get their secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    pub path: String,
    pub items: BTreeMap<String, String>,
    /// The keys that the user has to write.
    pub external: Vec<String>,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").field("path", &self.path).finish_non_exhaustive()
    }
}
