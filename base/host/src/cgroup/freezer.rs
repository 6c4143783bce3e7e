//! Pausing all processes of a group.

use std::io;
use std::time::{Duration, Instant};

use super::files;
use super::task::{Role, TaskCgroup};

/// Time for all processes to leave the kernel. A process that waits for a disk or a network share may take longer.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(2);

impl TaskCgroup {
    /// Returns once no process of the group runs. Call [`Self::thaw`] after a failure, too. Blocks.
    pub fn freeze(&self) -> io::Result<()> {
        self.set_freezer("1", "FROZEN")?;
        let began = Instant::now();
        while !self.is_frozen() {
            if began.elapsed() > TIMEOUT {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "a process waits for a device"));
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Resumes the processes. Idempotent, also after the group was removed.
    pub fn thaw(&self) -> io::Result<()> {
        self.set_freezer("0", "THAWED").or_else(|error| if self.exists() { Err(error) } else { Ok(()) })
    }

    pub fn is_frozen(&self) -> bool {
        let state = |directory: &std::path::Path| std::fs::read_to_string(directory.join("freezer.state")).ok();
        match self.v2() {
            Some(directory) => files::keyed(&directory.join("cgroup.events"), "frozen") == Some(1),
            None => self.directory(Role::Freezer).and_then(state).is_some_and(|state| state.trim() == "FROZEN"),
        }
    }

    fn set_freezer(&self, v2_value: &str, v1_value: &str) -> io::Result<()> {
        let (path, value) = match (self.v2(), self.directory(Role::Freezer)) {
            (Some(directory), _) => (directory.join("cgroup.freeze"), v2_value),
            (None, Some(directory)) => (directory.join("freezer.state"), v1_value),
            (None, None) => return Err(io::Error::new(io::ErrorKind::Unsupported, "it has no control group")),
        };
        files::write("pausing", &path, value).map_or(Ok(()), |warning| Err(io::Error::from_raw_os_error(warning.errno)))
    }
}
