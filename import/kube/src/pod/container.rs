//! A container → a task.

use std::collections::BTreeMap;

use orch_import::{DEFAULT_MHZ, DEFAULT_MIB, Engine, MHZ_OF_CORE, fingerprint, literal, mebibytes};
use orch_model::Nanos;
use orch_model::job::{RequestedDevice, Resources, Task};
use serde_json::json;

use super::value::Value;
use super::{DriverOptions as _, Pod};
use crate::field::{Field, seconds};
use crate::object::is_label;

const GPU: &str = "nvidia.com/gpu";

/// The requests and limits of a container, in thousandths, by keys such as `limits.cpu`.
#[derive(Debug, Default)]
pub(super) struct Quantities(BTreeMap<String, i128>);

impl Quantities {
    fn read(resources: &Field<'_>) -> Self {
        let mut quantities = BTreeMap::new();
        for side in ["limits", "requests"] {
            for (name, amount) in resources.get(side).entries() {
                let millis = match name {
                    "cpu" | GPU => amount.millis(),
                    "memory" => amount.bytes().map(|bytes| i128::from(bytes) * 1000),
                    "ephemeral-storage" => {
                        amount.warn_if_set("`ephemeral-storage` is neither reserved nor limited");
                        None
                    }
                    _ => {
                        amount.refuse_if_set(format!("the scheduler knows cpu, memory and {GPU}"));
                        None
                    }
                };
                let Some(millis) = millis.filter(|millis| *millis > 0) else { continue };
                if side == "requests" && quantities.get(&format!("limits.{name}")).is_some_and(|limit| *limit < millis)
                {
                    amount.fail("it is above the limit");
                }
                // A limit is also the request, unless there is one.
                quantities.insert(format!("requests.{name}"), millis);
                quantities.insert(format!("{side}.{name}"), millis);
            }
        }
        Self(quantities)
    }

    /// In units of `millis` thousandths, rounded up.
    fn get(&self, key: &str, millis: i128) -> Option<i64> {
        self.0.get(key).map(|amount| i64::try_from((amount + millis - 1) / millis).unwrap_or(i64::MAX))
    }

    /// A `resourceFieldRef`. Without a limit, it has all of the node.
    pub(super) fn reference(&self, reference: &Field<'_>) -> Option<Value> {
        let other = reference.get("containerName");
        other.skip();
        let divisor = reference.get("divisor").millis().filter(|divisor| *divisor > 0).unwrap_or(1000);
        let key = reference.get("resource").text();
        match (self.get(key, divisor), key, divisor) {
            (Some(amount), ..) => Some(Value::text(&amount.to_string())),
            (None, "requests.cpu" | "requests.memory", _) => Some(Value::text("0")),
            (None, "limits.cpu", 1000) => Some(Value::variable("attr.cpu.numcores")),
            (None, "limits.memory", 1000) => Some(Value::variable("attr.memory.totalbytes")),
            _ => {
                reference.refuse("the container needs this limit");
                None
            }
        }
    }

    fn apply(&self, task: &mut Task) {
        let memory = |key: &str| self.get(key, 1000).and_then(mebibytes);
        task.set("memory_hard_limit", memory("limits.memory").unwrap_or(-1));
        if let Some(millis) = self.get("limits.cpu", 1) {
            // The least that the engines take.
            task.set("cpus", json!(f64::from(u32::try_from(millis.max(10)).unwrap_or(u32::MAX)) / 1000.0));
        }
        let gpus = self.get(&format!("requests.{GPU}"), 1000);
        task.resources = Some(Resources {
            cpu: self
                .get("requests.cpu", 1)
                .map_or(DEFAULT_MHZ, |millis| millis.saturating_mul(MHZ_OF_CORE.into()) / 1000),
            memory_mb: memory("requests.memory").unwrap_or(DEFAULT_MIB),
            devices: Vec::from_iter(gpus.map(|count| RequestedDevice {
                name: "nvidia/gpu".to_owned(),
                count,
                ..Default::default()
            })),
            ..Resources::default()
        });
    }
}

impl<'a> Pod<'a, '_> {
    /// `is_step` is true for an init container that ends before the others start.
    pub(super) fn container(&mut self, container: &Field<'a>, is_step: bool) -> Task {
        let mut task = self.common.clone();
        task.name = container.get("name").checked(is_label, "a name of lower-case letters, digits and `-`").to_owned();
        self.image(container, &mut task);
        // A check alone is updated in place, on all instances at once. Kubernetes replaces the pods in turn.
        let probes = ["readinessProbe", "livenessProbe", "startupProbe"].map(|name| container.peek(name)).join(" ");
        task.meta.extend((!probes.trim().is_empty()).then(|| ("probes".to_owned(), fingerprint(&probes))));

        let quantities = Quantities::read(&container.get("resources"));
        quantities.apply(&mut task);
        for name in ["cpu", "memory"].into_iter().filter(|_| !is_step) {
            let sum = self.workload.requests.entry(name).or_insert(Some(0));
            *sum = sum.zip(quantities.0.get(&format!("requests.{name}"))).map(|(sum, own)| sum + own);
        }

        let environment = self.environment(container, &quantities, &mut task);
        for (name, option) in [("command", "entrypoint"), ("args", "args")] {
            let words = environment.settings(&container.get(name));
            if !words.is_empty() {
                task.set(option, words);
            }
        }
        let directory = container.get("workingDir").text();
        if !directory.is_empty() {
            task.set(if self.engine == Engine::Docker { "work_dir" } else { "working_dir" }, literal(directory));
        }
        for (name, option) in [("stdin", "interactive"), ("tty", "tty")] {
            if container.get(name).flag() {
                task.set(option, true);
            }
        }
        let ports = self.ports(&container.get("ports"));
        if !is_step {
            self.probes(container, &task.name, &ports, &environment);
            lifecycle(&container.get("lifecycle"), &mut task);
        }
        self.secure(container.get("securityContext"), &mut task);
        self.mounts(&container.get("volumeMounts"), &environment, &mut task);
        task
    }

    fn image(&mut self, container: &Field<'a>, task: &mut Task) {
        let is_image = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:/@".contains(&byte))
        };
        let image = container.get("image").checked(is_image, "the name of an image");
        task.set("image", self.engine.qualified(image.to_owned()));
        let last_part = image.rsplit('/').next().unwrap_or_default();
        let is_latest = !last_part.contains(':') || last_part.ends_with(":latest");
        // Without a policy, both pull `latest` at each start, and other tags once.
        match container.get("imagePullPolicy").choice(&["", "Always", "IfNotPresent", "Never"]) {
            "Always" => task.set("force_pull", true),
            "IfNotPresent" | "Never" if is_latest && self.engine == Engine::Docker => task.set("pull_latest", false),
            _ => {}
        }
        self.log_in(image, task);
    }

    /// Returns the ports that have names.
    fn ports(&mut self, ports: &Field<'a>) -> BTreeMap<&'a str, u16> {
        let mut named = BTreeMap::new();
        for port in ports.list() {
            let written = port.get("containerPort");
            let number = written.port().unwrap_or_else(|| {
                written.fail("it is needed");
                0
            });
            named.extend(port.get("name").opt_text().map(|name| (name, number)));
            let protocol = port.get("protocol");
            let is_sctp = protocol.choice(&["TCP", "UDP", "SCTP"]) == "SCTP";
            if is_sctp {
                protocol.refuse("the mesh carries TCP and UDP");
            }
            let address = port.get("hostIP").opt_text().filter(|address| !address.is_empty()).unwrap_or("0.0.0.0");
            let on_host = port.get("hostPort");
            if let Some(published) = on_host.port().or(Some(number).filter(|_| !self.workload.is_in_mesh())) {
                self.workload.publish(published, number, address, &on_host);
            }
        }
        for (name, number) in &named {
            self.workload.named_ports.entry(name).or_insert(*number);
        }
        named
    }
}

fn lifecycle(lifecycle: &Field<'_>, task: &mut Task) {
    let hook = lifecycle.get("preStop");
    hook.skip();
    match sleep_of(&hook) {
        Some(delay) => {
            // The grace period of Kubernetes includes the hook.
            task.shutdown_delay = delay.min(task.kill_timeout);
            task.kill_timeout = Nanos(task.kill_timeout.0 - task.shutdown_delay.0).max(seconds(2));
        }
        None => hook.warn_if_set("it is not run: the container gets its signal after it has left the mesh"),
    }
    let signal = lifecycle.get("stopSignal").text();
    signal.clone_into(&mut task.kill_signal);
}

/// The time of a hook that does nothing but sleep.
fn sleep_of(hook: &Field<'_>) -> Option<Nanos> {
    if let Some(delay) = hook.get("sleep").get("seconds").seconds() {
        return Some(delay);
    }
    let command = hook.get("exec").get("command").texts().join(" ");
    let words: Vec<&str> = command.split_whitespace().map(|word| word.rsplit('/').next().unwrap_or(word)).collect();
    let (["sleep", time] | ["sh" | "bash", "-c", "sleep", time]) = words[..] else { return None };
    time.trim_end_matches('s').parse::<u32>().ok().map(|time| seconds(time.into()))
}
