//! The driver `java`: a task of `exec` whose command is the host's JVM.

use std::collections::{BTreeMap, BTreeSet};

use orch_driver::{Capabilities, ConfigReader, Error, Fingerprint, Health, TaskSpec};
use orch_model::driver::Permission;
use orch_supervisor::{DriverTasks, HostPrograms, PlannedTask, Privileges, SupervisedDriver, TaskPlanner};
use serde_json::Value;

use crate::config::Config;

/// The keys of a task's `config`.
pub const JAVA_OPTIONS: &[&str] = orch_model::driver::JAVA.options;
/// The keys of `plugin "java"`. They mean the same as in `plugin "exec"`.
const PLUGIN_OPTIONS: [&str; 3] = ["default_pid_mode", "default_ipc_mode", "allow_caps"];
const PROGRAM: &str = "java";
const NOT_INSTALLED: &str = "there is no java in the agent's PATH";

type Options = BTreeMap<String, Value>;

/// The driver `java`.
pub type Java = SupervisedDriver<JavaConfig>;

/// The node's configuration of the driver.
#[derive(Debug, Default)]
pub struct JavaConfig {
    sandbox: Config,
    programs: HostPrograms,
}

impl JavaConfig {
    /// Reads the `config` of `plugin "java"`. Unset keys take their values from `plugin "exec"`, so that the
    /// restrictions of that sandbox hold for both drivers.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] with all errors.
    pub fn read(
        java: &Options,
        exec: &Options,
        chroot_env: &BTreeMap<String, String>,
        programs: HostPrograms,
    ) -> Result<Self, Error> {
        ConfigReader::new(java, &PLUGIN_OPTIONS).finish(())?;
        let mut merged = exec.clone();
        merged.extend(java.clone().into_iter().filter(|(_, value)| !value.is_null()));
        Ok(Self { sandbox: Config::read(&merged, chroot_env)?, programs })
    }
}

impl TaskPlanner for JavaConfig {
    const NAME: &'static str = orch_model::driver::JAVA.name;

    fn capabilities(&self) -> Capabilities {
        self.sandbox.capabilities()
    }

    fn permissions(&self) -> BTreeSet<Permission> {
        self.sandbox.permissions()
    }

    fn fingerprint(&self) -> Fingerprint {
        let sandbox = self.sandbox.fingerprint();
        if sandbox.health != Health::Healthy {
            return sandbox;
        }
        let Some(java) = self.programs.find(PROGRAM) else { return Fingerprint::undetected(NOT_INSTALLED) };
        match self.programs.version(&java, "-version") {
            Ok(output) => {
                let mut fingerprint = Fingerprint::healthy(Self::NAME, sandbox.description);
                fingerprint.attributes.extend(attributes(&output));
                fingerprint
            }
            Err(fingerprint) => fingerprint,
        }
    }

    fn validate(&self, config: &Options) -> Result<(), Error> {
        self.sandbox.validate(&exec_config(config, PROGRAM)?)
    }

    fn plan(&self, mut spec: TaskSpec) -> Result<PlannedTask, Error> {
        let java = self.programs.find(PROGRAM).ok_or_else(|| Error::permanent(NOT_INSTALLED))?;
        spec.config = exec_config(&spec.config, &java.to_string_lossy())?;
        let key = DriverTasks::key(Self::NAME, &spec.id);
        let mut planned = self.sandbox.plan(spec)?;
        planned.spawn.key = key;
        Ok(planned)
    }

    fn exec_filter(&self, privileges: Privileges) -> Vec<u64> {
        self.sandbox.exec_filter(privileges)
    }
}

/// The `config` with which `exec` runs the task.
fn exec_config(config: &Options, java: &str) -> Result<Options, Error> {
    let mut reader = ConfigReader::new(config, JAVA_OPTIONS);
    let [class_path, jar, class] =
        ["class_path", "jar_path", "class"].map(|key| reader.text(key).filter(|text| !text.is_empty()));
    if jar.is_none() && class.is_none() {
        reader.refuse("jar_path", "or class must be specified");
    }
    let mut args = reader.texts("jvm_options");
    args.extend(class_path.into_iter().flat_map(|path| ["-cp".to_owned(), path]));
    args.extend(jar.into_iter().flat_map(|path| ["-jar".to_owned(), path]));
    args.extend(class.into_iter().chain(reader.texts("args")));
    let mut exec = config.clone();
    exec.retain(|key, _| crate::config::OPTIONS.contains(&key.as_str()));
    exec.extend([("command".to_owned(), java.into()), ("args".to_owned(), args.into())]);
    reader.finish(exec)
}

/// The attributes in the output of `java -version`: the version in quotes, then a line each for runtime and VM.
fn attributes(output: &str) -> impl Iterator<Item = (String, String)> {
    // Warnings may come first.
    let mut lines = output.lines().map(str::trim).skip_while(|line| !line.contains(" version \""));
    let version = lines.next().and_then(|line| line.split('"').nth(1));
    let values = [("version", version), ("runtime", lines.next()), ("vm", lines.next())];
    values.into_iter().filter_map(|(name, value)| Some((format!("driver.java.{name}"), value?.to_owned())))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{CapabilitySet, NamespaceMode};

    #[test]
    fn the_version_runtime_and_vm_become_attributes() {
        let output = "VM warning: no large pages\njava version \"1.8.0_402\"\nRuntime (build 1)\nServer VM (build 2)\n";
        let found: Vec<_> = attributes(output).map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "driver.java.version=1.8.0_402",
            "driver.java.runtime=Runtime (build 1)",
            "driver.java.vm=Server VM (build 2)",
        ];
        assert_eq!(found, expected);
        assert_eq!(attributes("something else\n").count(), 0);
    }

    #[test]
    fn the_plugin_of_java_keeps_the_restrictions_of_exec_that_it_does_not_replace() {
        let exec = json!({"allow_caps": ["kill"], "denied_host_uids": "0", "default_ipc_mode": "host"});
        let read = |java: Value| {
            let java = from_value(java).unwrap();
            let exec = from_value(exec.clone()).unwrap();
            JavaConfig::read(&java, &exec, &BTreeMap::new(), HostPrograms::default()).map(|config| config.sandbox)
        };
        let inherited = read(json!({})).unwrap();
        assert_eq!(inherited.allow_caps, CapabilitySet::of("kill").unwrap());
        assert!(inherited.denied_host_uids.contains(0));
        let own = read(json!({"allow_caps": ["chown"], "default_ipc_mode": "private"})).unwrap();
        assert_eq!(own.allow_caps, CapabilitySet::of("chown").unwrap());
        assert_eq!(own.default_ipc_mode, NamespaceMode::Private);
        assert!(read(json!({"denied_host_uids": ""})).unwrap_err().to_string().contains("is not a known key"));
    }
}
