//! Facts about this process and its machine for the HTTP API, without secrets.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::agent::{DiskUsage, HostData};
use orch_http::{Diagnostics, PastLog, PastLogReader};
use tokio::process::Command;

const REDACTED: &str = "<redacted>";
/// Variables whose values are shown. Any other variable may hold a password, whatever its name.
const SHOWN_VARIABLES: [&str; 9] = ["HOME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "TMPDIR", "TZ", "USER"];
/// Parts of the names of flags whose values are secret.
const SECRET_FLAGS: [&str; 3] = ["-auth", "-encrypt", "-token"];
/// File systems that report their size without asking another machine.
const LOCAL_FILESYSTEMS: [&str; 9] = ["btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "vfat", "xfs", "zfs"];

pub(super) struct AgentDiagnostics {
    pub(super) log_file: Option<PathBuf>,
}

#[async_trait]
impl Diagnostics for AgentDiagnostics {
    async fn host(&self) -> io::Result<HostData> {
        Ok(tokio::task::spawn_blocking(host).await?)
    }

    fn command_line(&self) -> Vec<String> {
        without_secrets(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()))
    }

    async fn cpu_profile(&self, duration: Duration) -> io::Result<Vec<u8>> {
        crate::cpu_profile::record(duration).await
    }

    async fn past_log(&self, log: PastLog) -> io::Result<PastLogReader> {
        match log {
            PastLog::File => {
                let unset = || io::Error::new(io::ErrorKind::NotFound, "this agent has no `log_file`");
                let file = tokio::fs::File::open(self.log_file.as_ref().ok_or_else(unset)?).await?;
                Ok(PastLogReader { lines: Box::pin(file), program: None })
            }
            PastLog::Journal { unit, since, follow } => {
                let mut command = Command::new("journalctl");
                command.args([
                    "--no-pager".to_owned(),
                    format!("--unit={unit}"),
                    format!("--since=-{}s", since.as_secs()),
                ]);
                command.args(follow.then_some("--follow"));
                command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
                let named = |error: io::Error| io::Error::new(error.kind(), format!("cannot run journalctl: {error}"));
                let mut program = command.spawn().map_err(named)?;
                let lines = program.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
                Ok(PastLogReader { lines: Box::pin(lines), program: Some(program) })
            }
        }
    }
}

fn host() -> HostData {
    let read = |path| std::fs::read_to_string(path).unwrap_or_else(|error| error.to_string());
    let kernel = |name| read(format!("/proc/sys/kernel/{name}")).trim().to_owned();
    let variables = std::env::vars_os().map(|(name, value)| {
        let is_shown = SHOWN_VARIABLES.iter().any(|shown| name == *shown);
        (
            name.to_string_lossy().into_owned(),
            if is_shown { value.to_string_lossy() } else { REDACTED.into() }.into_owned(),
        )
    });
    HostData {
        os: format!(
            "{} {}",
            std::env::consts::ARCH,
            ["hostname", "osrelease", "ostype", "version"].map(kernel).join(" ")
        ),
        network: addresses(),
        resolv_conf: read("/etc/resolv.conf".to_owned()),
        hosts: read("/etc/hosts".to_owned()),
        environment: variables.collect(),
        disk: disks(),
    }
}

fn addresses() -> Vec<BTreeMap<String, String>> {
    let mut all = Vec::new();
    for interface in orch_client::interfaces() {
        for (ip, prefix) in interface.addresses {
            let fields = [
                ("name", interface.name.clone()),
                ("type", if ip.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned()),
                ("address", ip.to_string()),
                ("mask_bits", prefix.to_string()),
                ("string", format!("{ip}/{prefix}")),
            ];
            all.push(fields.map(|(name, value)| (name.to_owned(), value)).into());
        }
    }
    all
}

fn disks() -> BTreeMap<String, DiskUsage> {
    let mounts = orch_host::mounts::list().unwrap_or_default().into_iter();
    let local = mounts.filter(|mount| LOCAL_FILESYSTEMS.contains(&mount.filesystem.as_str()));
    let usage = |mount: orch_host::mounts::Mount| {
        let found = rustix::fs::statvfs(&mount.target).ok()?;
        let mib = |blocks: u64| blocks.saturating_mul(found.f_frsize) >> 20;
        let usage =
            DiskUsage { disk_mb: mib(found.f_blocks), used_mb: mib(found.f_blocks.saturating_sub(found.f_bavail)) };
        Some((mount.target.display().to_string(), usage))
    };
    local.filter_map(usage).collect()
}

/// Hides the values of secret flags, both as `-flag=value` and as `-flag value`.
fn without_secrets(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let is_secret = |flag: &str| flag.starts_with('-') && SECRET_FLAGS.iter().any(|end| flag.ends_with(end));
    let mut follows_secret_flag = false;
    let shown = |argument: String| {
        if std::mem::replace(&mut follows_secret_flag, is_secret(&argument)) {
            return REDACTED.to_owned();
        }
        match argument.split_once('=') {
            Some((flag, _)) if is_secret(flag) => format!("{flag}={REDACTED}"),
            Some(_) | None => argument,
        }
    };
    arguments.map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_has_no_secrets() {
        let given = "orch agent -encrypt=a= --vault-token b -consul-auth me:c -node=token";
        let shown = without_secrets(given.split(' ').map(str::to_owned)).join(" ");
        assert_eq!(
            shown,
            "orch agent -encrypt=<redacted> --vault-token <redacted> -consul-auth <redacted> -node=token"
        );
    }

    #[test]
    fn only_harmless_variables_are_shown() {
        let variables = host().environment;
        assert_eq!(Some(variables["PATH"].clone().into()), std::env::var_os("PATH"));
        assert_eq!(variables["CARGO_MANIFEST_DIR"], REDACTED);
    }
}
