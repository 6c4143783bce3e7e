//! Runs a program to its end, with a limit on its time and output.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

const MAX_OUTPUT_BYTES: u64 = 64 << 10;
/// Maximum length of a program's output in an error.
const MAX_MESSAGE_CHARS: usize = 500;
const POLL: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct Output {
    pub(super) status: ExitStatus,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

pub(super) fn run(command: &mut Command, limit: Duration) -> io::Result<Output> {
    // Files instead of pipes: a daemon that the program starts, as for a FUSE mount, would keep them open.
    let buffer = || memfd_create("output", MemfdFlags::CLOEXEC).map(File::from);
    let stdout = buffer()?;
    let stderr = buffer()?;
    command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).process_group(0);
    let mut child = command.spawn()?;
    let began = Instant::now();
    let is_long = |file: &File| file.metadata().is_ok_and(|facts| facts.len() > 16 * MAX_OUTPUT_BYTES);
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Output { status, stdout: text(stdout)?, stderr: text(stderr)? });
        }
        let is_late = began.elapsed() > limit;
        if is_late || is_long(&stdout) || is_long(&stderr) {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            let why = if is_late { format!("has not ended within {limit:?}") } else { "prints more than 1 MiB".into() };
            return Err(io::Error::other(format!("it {why}")));
        }
        std::thread::sleep(POLL);
    }
}

fn text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The beginning of a program's message, in one line.
pub(super) fn excerpt(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    words.chars().filter(|letter| !letter.is_control()).take(MAX_MESSAGE_CHARS).collect()
}
