//! Plugins that are programs, in Nomad's protocol: the input is in variables `DHV_*`, and the output is JSON.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::command::{self, excerpt};
use super::{Created, LOOP, MKDIR, Plugins, VolumeOrder};
use crate::Error;

const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Fingerprint {
    version: String,
}

#[derive(Deserialize)]
struct Failure {
    error: String,
}

impl Plugins {
    /// The names of the executable files among the programs, with the times of their last change.
    pub fn programs(&self) -> Vec<(String, SystemTime)> {
        let entries = std::fs::read_dir(&self.programs_dir).into_iter().flatten().flatten();
        let programs = entries.filter_map(|entry| {
            let facts = std::fs::metadata(entry.path()).ok()?;
            let name = entry.file_name().into_string().ok().filter(|name| !matches!(name.as_str(), MKDIR | LOOP))?;
            (facts.is_file() && facts.permissions().mode() & 0o111 != 0).then_some((name, facts.modified().ok()?))
        });
        programs.collect()
    }

    /// Asks a program for its version.
    pub fn version(&self, plugin: &str) -> Result<String, Error> {
        let output = run(plugin, "fingerprint", &mut self.command(plugin)?, FINGERPRINT_TIMEOUT)?;
        parse::<Fingerprint>(plugin, &output, r#"{"version": "1.0.0"}"#).map(|found| excerpt(&found.version))
    }

    pub(super) fn create_by_program(&self, order: &VolumeOrder) -> Result<Created, Error> {
        let plugin = &order.plugin;
        let mut command = self.command_for(order)?;
        command.env("DHV_CAPACITY_MIN_BYTES", order.min_bytes.to_string());
        command.env("DHV_CAPACITY_MAX_BYTES", order.max_bytes.to_string());
        let output = run(plugin, "create", &mut command, TIMEOUT)?;
        let created: Created = parse(plugin, &output, r#"{"path": "/srv/volume", "bytes": 0}"#)?;
        if !created.path.is_absolute() || !created.path.exists() {
            let path = created.path.display();
            return Err(Error::Failed(format!(
                "the host volume plugin {plugin:?} names {path}, which is no absolute path that exists"
            )));
        }
        Ok(created)
    }

    pub(super) fn delete_by_program(&self, order: &VolumeOrder, path: &Path) -> Result<(), Error> {
        run(&order.plugin, "delete", self.command_for(order)?.env("DHV_CREATED_PATH", path), TIMEOUT).map(drop)
    }

    fn command(&self, plugin: &str) -> Result<Command, Error> {
        // By the listing, so that a name cannot lead out of the directory.
        if !self.programs().iter().any(|(name, _)| name == plugin) {
            let dir = self.programs_dir.display();
            return Err(Error::Invalid(format!(
                "this node has no host volume plugin {plugin:?}: use \"mkdir\" or \"loop\", or put the program into {dir}"
            )));
        }
        let mut command = Command::new(self.programs_dir.join(plugin));
        command.env_clear();
        Ok(command)
    }

    fn command_for(&self, order: &VolumeOrder) -> Result<Command, Error> {
        let parameters = serde_json::json!(Some(&order.parameters).filter(|given| !given.is_empty()));
        let mut command = self.command(&order.plugin)?;
        command.envs([
            ("DHV_VOLUME_ID", &order.id),
            ("DHV_VOLUME_NAME", &order.name),
            ("DHV_NAMESPACE", &order.namespace),
            ("DHV_NODE_ID", &self.node_id),
            ("DHV_NODE_POOL", &self.node_pool),
            ("DHV_PARAMETERS", &parameters.to_string()),
        ]);
        command.env("DHV_VOLUMES_DIR", &self.volumes_dir).env("DHV_PLUGIN_DIR", &self.programs_dir);
        std::fs::create_dir_all(&self.volumes_dir).map_err(crate::error::cannot("create", &self.volumes_dir))?;
        Ok(command)
    }
}

/// Returns the standard output.
fn run(plugin: &str, operation: &str, command: &mut Command, limit: Duration) -> Result<String, Error> {
    let failed =
        |why: String| Error::Failed(format!("`{operation}` of the host volume plugin {plugin:?} has failed: {why}"));
    let output = command::run(command.arg(operation).env("DHV_OPERATION", operation), limit);
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = serde_json::from_str::<Failure>(&output.stdout).map_or(output.stderr, |failure| failure.error);
    Err(failed(format!("{}: {}", output.status, excerpt(&said))))
}

fn parse<T: DeserializeOwned>(plugin: &str, output: &str, example: &str) -> Result<T, Error> {
    serde_json::from_str(output).map_err(|_| {
        Error::Failed(format!(
            "the host volume plugin {plugin:?} has printed {:?} instead of JSON like {example}",
            excerpt(output)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::super::Use;
    use super::*;

    fn with_program(script: &str) -> (tempfile::TempDir, Plugins, VolumeOrder) {
        let dir = tempfile::tempdir().unwrap();
        let volumes_dir = dir.path().join("volumes");
        let programs_dir = dir.path().to_owned();
        std::fs::write(dir.path().join("probe"), format!("#!/bin/sh\n{script}")).unwrap();
        std::fs::set_permissions(dir.path().join("probe"), std::fs::Permissions::from_mode(0o755)).unwrap();
        let plugins = Plugins { volumes_dir, programs_dir, node_id: "node".into(), node_pool: "pool".into() };
        (dir, plugins, VolumeOrder { plugin: "probe".into(), ..VolumeOrder::default() })
    }

    /// Nomad 1.11.3 sets the same.
    #[test]
    fn a_program_gets_only_nomads_variables() {
        let (dir, plugins, order) = with_program(
            r#"env | grep -v '^\(PWD\|SHLVL\|_\)=' | sort > $DHV_PLUGIN_DIR/$1; echo '{"path": "/tmp", "bytes": 7}'"#,
        );
        let order = VolumeOrder { id: "i".into(), name: "n".into(), namespace: "s".into(), max_bytes: 9, ..order };
        assert_eq!(plugins.create(&order, Use::Idle).unwrap(), Created { path: "/tmp".into(), bytes: 7 });
        let seen = |operation| {
            let text = std::fs::read_to_string(dir.path().join(operation)).unwrap();
            text.replace(dir.path().to_str().unwrap(), "").replace("DHV_", "").replace('\n', " ")
        };
        let expected = "CAPACITY_MAX_BYTES=9 CAPACITY_MIN_BYTES=0 NAMESPACE=s NODE_ID=node NODE_POOL=pool OPERATION=create \
                        PARAMETERS=null PLUGIN_DIR= VOLUMES_DIR=/volumes VOLUME_ID=i VOLUME_NAME=n ";
        assert_eq!(seen("create"), expected);
        plugins
            .delete(&VolumeOrder { parameters: [("a".into(), "b".into())].into(), ..order }, "/tmp".as_ref())
            .unwrap();
        assert!(seen("delete").starts_with("CREATED_PATH=/tmp ") && seen("delete").contains(r#"PARAMETERS={"a":"b"}"#));
    }

    #[test]
    fn each_failure_of_a_program_is_named() {
        for (script, expected) in [
            (r#"echo '{"error": "no space in pool"}'; echo other >&2; exit 1"#, "exit status: 1: no space in pool"),
            ("echo lvm is missing >&2; exit 2", "exit status: 2: lvm is missing"),
            ("echo done", r#"has printed "done" instead of JSON"#),
            (r#"echo '{"path": "relative"}'"#, "no absolute path that exists"),
            ("exec yes", "prints more than 1 MiB"),
        ] {
            let (_dir, plugins, order) = with_program(script);
            let error = plugins.create(&order, Use::Idle).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let (_dir, plugins, _) = with_program("");
        assert!(plugins.version("../../bin/true").unwrap_err().to_string().contains("has no host volume plugin"));
    }
}
