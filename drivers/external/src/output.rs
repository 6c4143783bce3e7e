//! The output of a task. Its plugin writes to two named pipes, which a child of the supervisor reads, also without an agent.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use orch_driver::{Error, TaskId, TaskSpec};
use orch_failure::ErrorChain;
use orch_supervisor::{DriverTasks, Handle, LogSpec, TaskKey};
use rustix::fs::{CWD, FileType, Mode};

use crate::process::plain_process;

/// The pipes are opened for writing, too, so that they do not reach end of file when a plugin exits.
const COPY: &str = r#"exec 3<>"$1" 4<>"$2"; cat <&3 & exec cat <&4 >&2"#;

/// Time for the last output to reach the log.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// The pipes of a run. They are open here, so that output waits in them until the copying has begun.
#[derive(Debug, Default)]
pub(crate) struct Output(Vec<(PathBuf, File)>);

impl Output {
    /// Also returns the paths for stdout and stderr.
    pub(crate) async fn open(supervisor: &Handle, spec: &TaskSpec) -> Result<(Self, [String; 2]), Error> {
        if spec.logs.disabled {
            return Ok((Self::default(), ["/dev/null"; 2].map(str::to_owned)));
        }
        // The pipes are not in the log directory, where tasks could put links in their place.
        let dir = spec.dirs.task.parent().unwrap_or(&spec.dirs.task);
        let TaskId { task, run, .. } = &spec.id;
        let paths = ["stdout", "stderr"].map(|stream| dir.join(format!(".{task}.{run}.{stream}")));
        let mut output = Self::default();
        for path in &paths {
            let create = || {
                let _there_was_none = std::fs::remove_file(path);
                rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
                OpenOptions::new().read(true).write(true).open(path)
            };
            let pipe = create()
                .map_err(|error: io::Error| Error::failed(format!("cannot create {}", path.display()), error))?;
            output.0.push((path.clone(), pipe));
        }
        let paths = paths.map(|path| path.to_string_lossy().into_owned());
        let args = ["-c", COPY, "output"].map(str::to_owned).into_iter().chain(paths.clone()).collect();
        let process =
            plain_process(key(&spec.id), "sh".into(), args, LogSpec::of_task(task.clone(), spec.logs.clone()));
        let started = supervisor.start(process).await;
        started.map_err(|error| Error::StartFailed {
            message: format!("cannot collect its output: {}", ErrorChain(&error)),
            recoverable: true,
        })?;
        Ok((output, paths))
    }

    /// Ends the copying once the pipes are empty. Pipes of an earlier agent are removed with the allocation's
    /// directory.
    pub(crate) async fn close(&self, supervisor: &Handle, task: &TaskId) {
        if !self.0.is_empty() {
            let has_rest =
                || self.0.iter().any(|(_, pipe)| rustix::io::ioctl_fionread(pipe).is_ok_and(|bytes| bytes > 0));
            let began = tokio::time::Instant::now();
            while has_rest() && began.elapsed() < DRAIN_TIMEOUT {
                tokio::time::sleep(POLL).await;
            }
            // Leaves time for the write that follows the last read.
            tokio::time::sleep(POLL).await;
        }
        let _ends_with_supervisor = supervisor.forget(&key(task)).await;
        self.0.iter().for_each(|(path, _)| drop(std::fs::remove_file(path)));
    }
}

fn key(task: &TaskId) -> TaskKey {
    DriverTasks::key("output", task)
}
