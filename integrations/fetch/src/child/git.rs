//! Clones repositories with the `git` program, isolated from the configuration of the node.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Stdio;

use reqwest::Url;
use tokio::process::Command;

use crate::failure::{Failure, FailureKind};
use crate::protocol::{FetchSpec, OUT};
use crate::source::GitLocation;

/// Parts of git's messages for errors that a retry may fix.
const TRANSIENT: [&str; 13] = [
    "Operation too slow",
    "Could not resolve host",
    "Couldn't connect",
    "Failed to connect",
    "Connection refused",
    "Connection reset",
    "Connection timed out",
    "Operation timed out",
    "early EOF",
    "unexpected disconnect",
    "The requested URL returned error: 5",
    "The requested URL returned error: 429",
    "Temporary failure",
];

/// Clones a repository to [`OUT`] and checks out the reference.
pub(super) async fn fetch(spec: &FetchSpec, git: &GitLocation) -> Result<(), Failure> {
    // A failed attempt may have left files.
    fs::remove_dir_all(OUT)
        .and_then(|()| fs::create_dir(OUT))
        .map_err(Failure::local("cannot empty the output directory"))?;
    write_config(spec, git)?;
    let depth = git.depth.map(|depth| format!("--depth={depth}"));
    let exact = git.reference.as_deref().filter(|text| matches!(text.len(), 40 | 64) && is_hex(text));
    match (&depth, exact) {
        (Some(depth), Some(commit)) => {
            run(spec, &["init", "--quiet", "--template=", OUT]).await?;
            run(spec, &["-C", OUT, "remote", "add", "origin", &git.url]).await?;
            run(spec, &["-C", OUT, "fetch", "--quiet", depth, "origin", commit]).await?;
            run(spec, &["-C", OUT, "checkout", "--quiet", "--detach", "FETCH_HEAD"]).await?;
        }
        (Some(depth), None) => {
            let branch = git.reference.as_ref().map(|reference| format!("--branch={reference}"));
            let mut clone = vec!["clone", "--quiet", "--template=", "--no-hardlinks", depth];
            clone.extend(branch.as_deref());
            clone.extend(["--", &git.url, OUT]);
            run(spec, &clone).await?;
        }
        (None, _) => {
            run(spec, &["clone", "--quiet", "--template=", "--no-hardlinks", "--", &git.url, OUT]).await?;
            if let Some(reference) = &git.reference {
                run(spec, &["-C", OUT, "checkout", "--quiet", reference, "--"]).await?;
            }
        }
    }
    if Path::new(OUT).join(".gitmodules").is_file() {
        let mut update = vec!["-C", OUT, "submodule", "--quiet", "update", "--init", "--recursive"];
        update.extend(depth.as_deref());
        run(spec, &update).await?;
    }
    Ok(())
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Writes git's configuration, the login and the SSH key to files: other users can read command lines.
fn write_config(spec: &FetchSpec, git: &GitLocation) -> Result<(), Failure> {
    let mut config = isolated_config();
    if spec.allow_file {
        config.push_str("[safe]\n\tdirectory = *\n[protocol \"file\"]\n\tallow = always\n");
    }
    if spec.insecure {
        config.push_str("[http]\n\tsslVerify = false\n");
    }
    let url = Url::parse(&git.url).map_err(|error| Failure::new(FailureKind::Malformed, error.to_string()))?;
    if !spec.headers.is_empty() {
        // Submodules on other hosts must not get the headers.
        write_line(&mut config, &format!("[http {}]", quoted(&url.origin().ascii_serialization())));
        for (name, value) in &spec.headers {
            if format!("{name}{value}").contains(char::is_control) {
                return Err(Failure::new(
                    FailureKind::Malformed,
                    format!("the header {name:?} has control characters"),
                ));
            }
            write_line(&mut config, &format!("\textraHeader = {}", quoted(&format!("{name}: {value}"))));
        }
    }
    if let Some(silence) = spec.limits.silence {
        config.push_str(&format!("[http]\n\tlowSpeedLimit = 1\n\tlowSpeedTime = {}\n", silence.as_secs()));
    }
    write_private("home/.gitconfig", &config)?;
    if let (Some(login), Some(host)) = (&spec.source.login, url.host_str()) {
        if [&login.user, &login.password].iter().any(|text| text.contains(char::is_whitespace)) {
            return Err(Failure::new(FailureKind::Malformed, "user and password must not contain spaces"));
        }
        write_private("home/.netrc", &format!("machine {host} login {} password {}\n", login.user, login.password))?;
    }
    git.sshkey.as_ref().map_or(Ok(()), |key| write_private("home/key", key))
}

/// A configuration under which git runs no program of a repository's choice, and speaks only to other machines.
pub(crate) fn isolated_config() -> String {
    let mut config = String::from(
        "[core]\n\thooksPath = /dev/null\n\tfsmonitor = false\n\tpager = cat\n[gc]\n\tauto = 0\n\
         [maintenance]\n\tauto = false\n[advice]\n\tdetachedHead = false\n[credential]\n\thelper =\n[protocol]\n\tallow = never\n",
    );
    for protocol in ["https", "http", "ssh", "git"] {
        config.push_str(&format!("[protocol \"{protocol}\"]\n\tallow = always\n"));
    }
    config
}

/// git with only the configuration in `home`, and without prompts.
pub(crate) fn isolated_command(home: &Path, ssh_command: &str) -> std::process::Command {
    let mut command = std::process::Command::new("git");
    command
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_CONFIG_GLOBAL", home.join(".gitconfig"))
        .env("GIT_ATTR_NOSYSTEM", "1")
        .env("GIT_TERMINAL_PROMPT", "0")
        .env("GIT_ASKPASS", "")
        .env("SSH_ASKPASS_REQUIRE", "never")
        .env("GIT_LFS_SKIP_SMUDGE", "1")
        .env("GIT_SSH_COMMAND", ssh_command)
        .env("GIT_SSH_VARIANT", "ssh")
        .stdin(Stdio::null());
    command
}

fn write_line(text: &mut String, line: &str) {
    text.push_str(line);
    text.push('\n');
}

/// Quotes a value for git's configuration file.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Writes a file with mode 0600.
pub(crate) fn write_private(path: &str, text: &str) -> Result<(), Failure> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(Failure::local("cannot write the git configuration"))
}

async fn run(spec: &FetchSpec, arguments: &[&str]) -> Result<(), Failure> {
    let home = spec.scratch.join("home");
    let output = Command::from(isolated_command(&home, &ssh_command(&home, spec)))
        .args(arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .output()
        .await;
    let output = match output {
        Ok(output) => output,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(Failure::new(FailureKind::Local, "git is not installed on this node"));
        }
        Err(error) => return Err(Failure::local("cannot start git")(error)),
    };
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let kind =
        if TRANSIENT.iter().any(|text| stderr.contains(text)) { FailureKind::Transient } else { FailureKind::Fetch };
    Err(Failure::new(kind, format!("git: {}", last_lines(&stderr, &output.status.to_string()))))
}

/// The last three lines of git's output in one line, or the exit status if there is no output.
pub(crate) fn last_lines(stderr: &str, status: &str) -> String {
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last = &lines[lines.len().saturating_sub(3)..];
    let text: String = last.join("; ").chars().filter(|c| !c.is_control()).take(500).collect();
    if text.is_empty() { status.to_owned() } else { text }
}

/// The command for `GIT_SSH_COMMAND`.
///
/// Keys of unknown hosts are accepted; a key that differs from `/etc/ssh/ssh_known_hosts` is an error.
fn ssh_command(home: &Path, spec: &FetchSpec) -> String {
    let home = home.display();
    let check = if spec.insecure { "no" } else { "accept-new" };
    let mut command = format!(
        "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking={check} -o 'UserKnownHostsFile=\"{home}/known_hosts\"'"
    );
    if has_key(spec) {
        command.push_str(&format!(" -o IdentitiesOnly=yes -i '{home}/key'"));
    }
    command
}

fn has_key(spec: &FetchSpec) -> bool {
    spec.scratch.join("home/key").is_file()
}
