//! The storage system of the strict CSI plugin in `tests/csi`: its jobs, its log of calls, and its faults.

#![allow(clippy::unwrap_used, reason = "a test without its storage fails")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

use crate::api::{Api, text};
use crate::engine::{Engine, IMAGE};
use crate::tools::python;
use crate::{Cluster, lan, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A storage system whose plugin has the ID `strict`.
#[derive(Debug)]
pub struct Storage {
    pub dir: PathBuf,
}

/// A call that the plugin has answered.
#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    pub method: String,
    /// The name of the node whose plugin got it.
    pub node: String,
    /// In the text format of protobuf, on one line.
    pub request: String,
    /// Empty if it has succeeded.
    pub error: String,
    /// When it was answered, in seconds since 1970.
    pub time: f64,
}

pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The `plugin` block that [`Storage::container_job`] needs, with `options` in it.
pub fn engine_hcl(engine: &Engine, options: &str) -> String {
    engine.agent_hcl().replace("config {", &format!("config {{\n{options}\nvolumes {{ enabled = true }}"))
}

/// A volume file for one writer, with `extra` in it. The plugin calls the volume `vol-ID`.
pub fn volume(id: &str, extra: &str) -> String {
    format!(
        r#"
type      = "csi"
id        = "{id}"
name      = "{id}"
plugin_id = "strict"
capability {{
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}}
{extra}
"#
    )
}

/// A job whose task runs `script` with a volume at `/data`. `extra` is HCL for its group.
pub fn user(id: &str, source: &str, script: &str, extra: &str) -> String {
    format!(
        r#"
job "{id}" {{
  group "main" {{
    volume "data" {{
      type            = "csi"
      source          = "{source}"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }}
    update {{ min_healthy_time = "0s" }}
    migrate {{ min_healthy_time = "0s" }}
    restart {{ attempts = 0 }}
    {extra}
    task "main" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      volume_mount {{
        volume      = "data"
        destination = "/data"
      }}
    }}
  }}
}}
"#
    )
}

impl Storage {
    /// Creates it in the directory `name` of the cluster.
    pub fn new(cluster: &Cluster, name: &str) -> Self {
        let dir = cluster.dir().join(name);
        fs::create_dir_all(dir.join("faults")).unwrap();
        Self { dir }
    }

    /// The arguments of [`python`] for the plugin.
    pub fn arguments(&self, flags: &[&str]) -> Vec<String> {
        let script = repository().join("tests/csi/plugin.py").display().to_string();
        let own = [script, format!("--store={}", self.dir.display()), "--node=${node.unique.name}".into()];
        own.into_iter().chain(flags.iter().map(|flag| (*flag).to_owned())).collect()
    }

    /// The system job `plugin`, with `extra` in its `csi_plugin` block.
    pub fn plugin_job(&self, flags: &[&str], extra: &str) -> String {
        let python = python();
        let arguments = self.arguments(flags);
        format!(
            r#"
job "plugin" {{
  type = "system"
  group "main" {{
    restart {{
      attempts = 100
      delay    = "0.1s"
    }}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "{python}"
        args    = {arguments:?}
      }}
      csi_plugin {{
        id   = "strict"
        type = "monolith"
        {extra}
      }}
    }}
  }}
}}
"#
        )
    }

    /// The job `plugin`: a controller and a node plugin, whose mounts are in `/mounts`. They run the Python of this
    /// machine, whose directories they mount. They are not `privileged`, which a machine cannot grant if it
    /// lacks a capability itself.
    pub fn container_job(&self, driver: &str, flags: &[&str]) -> String {
        let python = python();
        let prefixes = lan::shell(&format!("'{python}' -c 'import sys; print(sys.base_prefix, sys.prefix)'")).unwrap();
        let own = [repository(), &self.dir].map(|path| path.to_str().unwrap());
        let paths =
            prefixes.split(' ').chain(own).chain(["/usr", "/lib", "/lib64"]).filter(|path| Path::new(path).exists());
        let volumes: std::collections::BTreeSet<_> = paths.map(|path| format!("{path}:{path}")).collect();
        let arguments = self.arguments(flags);
        let volumes = Vec::from_iter(volumes);
        let group = |role: &str| {
            format!(
                r#"
group "{role}" {{
task "{role}" {{
  driver = "{driver}"
  restart {{ delay = "0.1s" }}
  config {{
    image      = "{IMAGE}"
    cap_add    = ["sys_admin"]
    security_opt = ["apparmor=unconfined"]
    command    = "{python}"
    args       = {arguments:?}
    volumes    = {volumes:?}
  }}
  csi_plugin {{
    id                     = "strict"
    type                   = "{role}"
    mount_dir              = "/socket"
    stage_publish_base_dir = "/mounts"
  }}
}}
}}"#
            )
        };
        // Nomad gives the tasks of a group one socket.
        format!("job \"plugin\" {{{}{}\n}}\n", group("controller"), group("node"))
    }

    /// Waits until the plugin is healthy on `nodes` nodes.
    #[track_caller]
    pub fn wait_healthy(api: &Api, nodes: usize) {
        wait_for("the plugin is healthy", TIMEOUT, || {
            let plugin = api.get("/v1/plugin/csi/strict")?;
            ensure!(plugin["NodesHealthy"] == nodes && plugin["ControllersHealthy"] == nodes, "{plugin}");
            Ok(())
        });
    }

    /// The files of the volume with this name.
    pub fn files(&self, name: &str) -> PathBuf {
        self.dir.join(format!("volumes/vol-{name}"))
    }

    /// Lets a method fail before its work with `CODE text`, or after it with `lost`. An empty text ends the fault.
    pub fn fail(&self, method: &str, how: &str) {
        fs::write(self.dir.join("fault"), how).unwrap();
        fs::rename(self.dir.join("fault"), self.dir.join("faults").join(method)).unwrap();
    }

    /// Tells the storage that a node is off, so that its mounts no longer count as users.
    pub fn forget_node(&self, name: &str) {
        fs::write(self.dir.join("off"), name).unwrap();
    }

    /// The calls about volumes and snapshots, oldest first.
    pub fn calls(&self) -> Vec<Call> {
        let log = fs::read_to_string(self.dir.join("calls")).unwrap_or_default();
        let calls = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).map(|line| {
            let [method, node, request, error] = ["method", "node", "request", "error"].map(|key| text(&line[key]));
            Call { method, node, request, error, time: line["time"].as_f64().unwrap() }
        });
        calls.filter(|call| call.method.contains("Volume") || call.method.contains("Snapshot")).collect()
    }

    /// The methods of [`Self::calls`] without `Volume`, separated by spaces.
    pub fn methods(&self) -> String {
        self.calls().iter().map(|call| call.method.replace("Volume", "")).collect::<Vec<_>>().join(" ")
    }

    /// Waits until a method has been called `count` times, and returns the last of those calls.
    #[track_caller]
    pub fn wait_call(&self, method: &str, count: usize) -> Call {
        wait_for(&format!("{method} has been called {count} times"), TIMEOUT, || {
            let call = self.calls().into_iter().filter(|call| call.method == method).nth(count - 1);
            call.ok_or_else(|| anyhow::anyhow!("{}", self.methods()))
        })
    }

    /// Waits until no node has any volume, and asserts that no call was out of order.
    #[track_caller]
    pub fn assert_all_released(&self) {
        wait_for("no volume is attached, staged or published", TIMEOUT, || {
            let state: Value = serde_json::from_slice(&fs::read(self.dir.join("state.json"))?)?;
            for volume in state["volumes"].as_object().unwrap().values() {
                let uses = ["attached", "staged", "published"].map(|key| volume[key].to_string()).concat();
                ensure!(uses == "[]{}{}", "{volume}");
            }
            Ok(())
        });
        let wrong: Vec<_> = self.calls().into_iter().filter(|call| call.error.starts_with("out of order")).collect();
        assert_eq!(wrong, []);
    }
}
