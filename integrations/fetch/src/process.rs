//! Starts a child, and exchanges one request and one report with it.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// UID and GID of the child if the agent runs as root: `nobody` and `nogroup` on all common distributions.
pub(crate) const NOBODY: (u32, u32) = (65534, 65534);
/// `PATH` of a child that runs `git` and `ssh`.
pub(crate) const CHILD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A child without an environment, in a process group of its own.
pub(crate) fn command(exe: &Path, mode: &str, directory: &Path) -> Command {
    let mut command = Command::new(exe);
    command.arg(mode).env_clear().current_dir(directory);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);
    command
}

/// Keeps the programs of a child within its scratch directory, and their messages in English.
pub(crate) fn scratch_variables(scratch: &Path) -> [(&'static str, OsString); 3] {
    [("LC_ALL", "C".into()), ("HOME", scratch.join("home").into()), ("TMPDIR", scratch.join("tmp").into())]
}

/// Sends the request and reads the output until the child exits. Of each stream, the first `max_bytes` are returned.
///
/// Stdin stays open until then: the child takes its end as the death of the agent, and exits.
pub(crate) async fn exchange(
    child: &mut Child,
    spec: &[u8],
    max_bytes: usize,
) -> io::Result<(Vec<u8>, Vec<u8>, ExitStatus)> {
    let missing = || io::Error::other("the child has no pipes");
    let mut stdin = child.stdin.take().ok_or_else(missing)?;
    let mut stdout = child.stdout.take().ok_or_else(missing)?;
    let mut stderr = child.stderr.take().ok_or_else(missing)?;
    let send = async {
        // A child that crashed at once explains it on stderr, which tells more than the broken pipe.
        match stdin.write_all(spec).await {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            Ok(()) | Err(_) => stdin.flush().await.or(Ok(())),
        }
    };
    let ((), stdout_bytes, stderr_bytes) =
        tokio::try_join!(send, read_capped(&mut stdout, max_bytes), read_capped(&mut stderr, max_bytes))?;
    let status = child.wait().await?;
    drop(stdin);
    Ok((stdout_bytes, stderr_bytes, status))
}

/// Reads a stream to its end and returns the first `max_bytes`.
async fn read_capped(from: &mut (impl AsyncRead + Unpin), max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut kept = Vec::new();
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(kept);
        }
        let room = max_bytes.saturating_sub(kept.len());
        kept.extend_from_slice(&buffer[..count.min(room)]);
    }
}
