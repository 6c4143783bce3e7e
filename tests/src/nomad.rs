//! Agents of the real Nomad, which connect to nothing but the addresses of the test.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::api::{Api, HTTP_PORT};
use crate::{Cluster, address};

const SOON: Duration = Duration::from_secs(60);

/// The program of a peer, if the peers are to be asked.
pub fn peer(program: &str) -> Option<PathBuf> {
    std::env::var_os("ORCH_PEERS").map(|directory| Path::new(&directory).join(program))
}

#[derive(Debug)]
pub struct Nomad {
    process: Child,
    ip: Ipv4Addr,
}

impl Nomad {
    /// Starts a development agent named `c1` with `extra` in its configuration, if the peers are to be asked.
    pub fn dev(cluster: &Cluster, extra: &str) -> Option<Self> {
        let nomad = Self::start(cluster, "c1", &["-dev"], extra)?;
        nomad.api().wait_nodes(1, SOON);
        Some(nomad)
    }

    /// Starts a client of this agent, named `c2`.
    pub fn second_client(&self, cluster: &Cluster) -> Self {
        let flags = ["-client", &format!("-servers={}", self.ip)];
        let client = Self::start(cluster, "c2", &flags, "plugin \"raw_exec\" { config { enabled = true } }");
        self.api().wait_nodes(2, SOON);
        client.expect("the first agent has started")
    }

    pub fn api(&self) -> Api {
        Api::new(self.ip).with_timeout(SOON)
    }

    pub fn pid(&self) -> i32 {
        self.process.id().cast_signed()
    }

    /// Starts an agent without waiting for it, if the peers are to be asked.
    pub fn start(cluster: &Cluster, name: &str, flags: &[&str], extra: &str) -> Option<Self> {
        let program = peer("nomad")?;
        let ip = address::claim();
        let directory = cluster.dir().join(format!("nomad-{name}"));
        let config = format!(
            r#"
name                 = "{name}"
bind_addr            = "{ip}"
data_dir             = {directory:?}
disable_update_check = true
ports {{ http = {HTTP_PORT} }}
advertise {{
  http = "{ip}"
  rpc  = "{ip}"
  serf = "{ip}"
}}
consul {{
  address          = "{ip}:8500"
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}}
client {{
  network_interface       = "lo"
  cpu_total_compute       = 8000
  gc_max_allocs           = 1000
  gc_disk_usage_threshold = 100
  options = {{
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }}
}}
{extra}
"#
        );
        let path = directory.with_extension("hcl");
        fs::write(&path, config).expect("the cluster has a directory");
        let mut command = Command::new(program);
        command.args(["agent", "-log-level=error"]).args(flags).arg("-config").arg(path);
        command.env_clear().env("PATH", search_path(cluster)).stdin(Stdio::null());
        Some(Self { process: command.spawn().expect("ORCH_PEERS has Nomad"), ip })
    }
}

/// A `PATH` in which the programs in the directory `bin` of the cluster come first.
pub fn search_path(cluster: &Cluster) -> String {
    format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", cluster.dir().display())
}

impl Drop for Nomad {
    fn drop(&mut self) {
        // Unlike a kill, this lets a development agent stop its tasks and unmount their directories.
        drop(Command::new("kill").args(["-INT", &self.process.id().to_string()]).status());
        drop(self.process.wait());
    }
}
