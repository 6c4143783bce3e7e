//! The image, the program and the options of a container.

use orch_import::{Engine, literal, quoted};
use orch_model::Nanos;
use serde_json::{Map, Value as Json, json};

use super::{Draft, Translator, fates, recall};
use crate::item::{Item, Value};
use crate::paths::clean;

/// Keys whose value an option takes as it is: the key, and the option of Docker and of Podman, which may lack it.
const OPTIONS: [(&str, &str, Option<&str>); 23] = [
    ("working_dir", "work_dir", Some("working_dir")),
    ("cap_add", "cap_add", Some("cap_add")),
    ("cap_drop", "cap_drop", Some("cap_drop")),
    ("cgroup", "cgroupns", None),
    ("cpuset", "cpuset_cpus", None),
    ("group_add", "group_add", Some("group_add")),
    ("init", "init", Some("init")),
    ("ipc", "ipc_mode", Some("ipc_mode")),
    ("labels", "labels", Some("labels")),
    ("oom_score_adj", "oom_score_adj", Some("oom_score_adj")),
    ("pid", "pid_mode", None),
    ("privileged", "privileged", Some("privileged")),
    ("read_only", "readonly_rootfs", Some("readonly_rootfs")),
    ("runtime", "runtime", None),
    ("security_opt", "security_opt", Some("security_opt")),
    ("shm_size", "shm_size", Some("shm_size")),
    ("stdin_open", "interactive", Some("interactive")),
    ("storage_opt", "storage_opt", None),
    ("sysctls", "sysctl", Some("sysctl")),
    ("tmpfs", "tmpfs", Some("tmpfs")),
    ("tty", "tty", Some("tty")),
    ("userns_mode", "userns_mode", Some("userns")),
    ("uts", "uts_mode", None),
];

const DEFAULT_STOP_GRACE: Nanos = Nanos::from_secs(10);
const USUAL_MAX_STOP_GRACE: Nanos = Nanos::from_secs(30);

/// The signals of Linux, from number 1 on.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN \
                       TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

fn signal_name(written: &str) -> Option<String> {
    let written = written.to_uppercase();
    let bare = written.trim_start_matches("SIG");
    let (_, name) =
        (1..).zip(SIGNALS.split(' ')).find(|(number, name)| *name == bare || bare.parse() == Ok(*number))?;
    Some(format!("SIG{name}"))
}

impl Translator<'_> {
    pub(super) fn container(&mut self, draft: &mut Draft<'_>) {
        draft.set("mount_task_dirs", false);
        self.image(draft);
        self.program(draft);
        for key in ["ipc", "pid", "uts"] {
            let is_of_other = |mode: &&Item| mode.text().contains(':');
            if let Some(place) = draft.keys.get(key).filter(is_of_other).map(|mode| mode.place) {
                self.report.refuse(key, place, "containers cannot share this namespace");
                draft.keys.take(key);
            }
        }
        self.resolve_seccomp_profile(draft);
        for (key, of_docker, of_podman) in OPTIONS {
            let Some(item) = draft.keys.take(key).filter(|item| !item.is_zero()) else { continue };
            match self.option(of_docker, of_podman) {
                Some(option) => draft.set(option, as_option(&item)),
                None => self.report.refuse(key, item.place, "the driver podman has no such option"),
            }
        }
        if let Some(directory) = self.options.one_off.as_ref().and_then(|one_off| one_off.working_directory.as_ref()) {
            draft.set(
                if self.options.engine == Engine::Docker { "work_dir" } else { "working_dir" },
                literal(directory),
            );
        }
        self.devices(draft);
        self.logging(draft);
        let limit = |(name, limit): (&str, &Item)| {
            let part = |key: &str| limit.get(key).unwrap_or(limit).int().unwrap_or_default();
            (name.to_owned(), json!(format!("{}:{}", part("soft"), part("hard"))))
        };
        if let Some(ulimits) = draft.keys.take("ulimits").filter(|ulimits| !ulimits.is_zero()) {
            draft.add_block("ulimit", ulimits.entries().map(limit).collect());
        }
    }

    /// The node reads the profile, so it needs the whole path.
    fn resolve_seccomp_profile(&self, draft: &mut Draft<'_>) {
        let mut has_file = false;
        for option in draft.keys.get_mut("security_opt").into_iter().flat_map(Item::elements_mut) {
            let profile = option.text().strip_prefix("seccomp").and_then(|rest| rest.strip_prefix(['=', ':']));
            let Some(path) = profile.filter(|profile| !["unconfined", "builtin"].contains(profile)) else { continue };
            option.value = format!("seccomp={}", clean(&self.project.directory.join(path)).display()).as_str().into();
            has_file = true;
        }
        if has_file {
            self.keep_at_home(draft);
        }
    }

    pub(super) fn option<'o>(&self, of_docker: &'o str, of_podman: Option<&'o str>) -> Option<&'o str> {
        match self.options.engine {
            Engine::Docker => Some(of_docker),
            Engine::Podman => of_podman,
        }
    }

    fn image(&mut self, draft: &mut Draft<'_>) {
        let fixed_name = self.options.images.get(draft.name).and_then(|image| image.fixed_name.clone());
        let is_fixed = fixed_name.is_some();
        let image = fixed_name.unwrap_or_else(|| self.project.image(draft.name));
        let is_named = draft.keys.take("image").is_some_and(|image| !image.is_zero());
        let is_local = self.options.local_images.iter().any(|service| service == draft.name);
        if let Some(build) = draft.keys.get_mut("build") {
            if !is_named && !is_local {
                self.report.warn(
                    "build",
                    build.place,
                    format!("the job needs the image {}, which `up` builds", quoted(&image)),
                );
            }
            // `up` passes the others to the engine.
            build.fields_mut().retain(|key, _| fates::of(&format!("build.{key}")).is_some());
        }
        if is_local {
            self.keep_at_home(draft);
        }
        let policy = draft.keys.take("pull_policy").unwrap_or_default();
        // Otherwise each node would keep what it has once pulled under the tag.
        let may_move = is_named && !is_fixed && self.options.is_home_remote && self.project.is_built(draft.name);
        match policy.text() {
            "" | "build" if may_move && !is_local => draft.set("force_pull", true),
            "always" if !is_local => draft.set("force_pull", true),
            "" | "always" | "missing" | "never" | "build" => {}
            _ => self.report.warn("pull_policy", policy.place, "an image is pulled only if the node lacks it"),
        }
        recall::note(&mut draft.task, self.project, self.options, &image);
        let platform = draft.keys.take("platform").unwrap_or_default();
        if self.options.engine == Engine::Podman {
            draft.set("image", literal(&if is_local || !is_named { image } else { Engine::Podman.qualified(image) }));
            for (option, part) in ["os", "arch", "variant"].into_iter().zip(platform.text().split_terminator('/')) {
                draft.set(option, literal(part));
            }
            return;
        }
        let last_part = image.rsplit('/').next().unwrap_or_default();
        // The driver would pull it at each restart, which could give a database a new major version.
        if (!last_part.contains(':') || last_part.ends_with(":latest")) && !draft.task.config.contains_key("force_pull")
        {
            draft.set("pull_latest", false);
        }
        draft.set("image", literal(&image));
        if !platform.is_zero() {
            draft.set("platform", literal(platform.text()));
        }
    }

    fn program(&mut self, draft: &mut Draft<'_>) {
        if let Some(entrypoint) = draft.keys.take("entrypoint").filter(|entrypoint| entrypoint.value != Value::Null) {
            // The driver takes an empty list for the image's entry point.
            draft.set("entrypoint", if entrypoint.is_zero() { json!([""]) } else { as_option(&entrypoint) });
        }
        if let Some(command) = draft.keys.take("command").filter(|command| !command.is_zero()) {
            draft.set("args", as_option(&command));
        }
        let environment = draft.keys.take("environment").unwrap_or_default();
        // A name without a value is in neither the shell nor `.env`.
        let given = environment.entries().filter(|(_, variable)| variable.value != Value::Null);
        draft.task.env = given.map(|(name, variable)| (literal(name), literal(variable.text()))).collect();
        if let Some(one_off) = &self.options.one_off {
            draft.task.env.extend(one_off.environment.iter().map(|(name, value)| (literal(name), literal(value))));
            if let Some(words) = &one_off.entrypoint {
                // As in Compose, the service's command belongs to its own entry point.
                draft.task.config.remove("args");
                let words = words.iter().map(|word| literal(word));
                draft.set("entrypoint", if words.len() == 0 { json!([""]) } else { words.collect() });
            }
            if !one_off.command.is_empty() {
                draft.set("args", one_off.command.iter().map(|word| literal(word)).collect::<Json>());
            }
        }
        draft.task.user = literal(draft.keys.take("user").unwrap_or_default().text());
        if let Some(user) = self.options.one_off.as_ref().and_then(|one_off| one_off.user.as_ref()) {
            draft.task.user = literal(user);
        }
        if let Some(signal) = draft.keys.take("stop_signal").filter(|signal| !signal.is_zero()) {
            match signal_name(signal.text()) {
                Some(name) => draft.task.kill_signal = name,
                None => self.report.refuse("stop_signal", signal.place, "the drivers cannot send this signal"),
            }
        }
        let grace = draft.keys.take("stop_grace_period").unwrap_or_default();
        draft.task.kill_timeout = grace.int().map_or(DEFAULT_STOP_GRACE, Nanos);
        if draft.task.kill_timeout > USUAL_MAX_STOP_GRACE {
            let reason = "a node waits for at most 30 seconds, unless it has a higher `client { max_kill_timeout }`";
            self.report.warn("stop_grace_period", grace.place, reason);
        }
    }

    fn devices(&mut self, draft: &mut Draft<'_>) {
        for device in draft.keys.take("devices").unwrap_or_default().list() {
            let source = literal(device.text_at("source"));
            let target = device.get("target").map_or_else(|| source.clone(), |target| literal(target.text()));
            let permissions = device.get("permissions").map_or("rwm", Item::text);
            if !source.starts_with('/') {
                self.report.refuse("devices", device.place, "the drivers take only paths of devices");
            } else if self.options.engine == Engine::Podman {
                draft.add_block("devices", json!(format!("{source}:{target}:{permissions}")));
            } else {
                let block = json!({"host_path": source, "container_path": target, "cgroup_permissions": permissions});
                draft.add_block("devices", block);
            }
        }
    }

    fn logging(&mut self, draft: &mut Draft<'_>) {
        let Some(logging) = draft.keys.take("logging").filter(|logging| !logging.is_zero()) else { return };
        if self.options.engine == Engine::Podman {
            return self.report.warn("logging", logging.place, "it has no effect: the driver podman has its own log");
        }
        let mut block = Map::new();
        for (key, option) in [("driver", "type"), ("options", "config")] {
            block.extend(
                logging.get(key).filter(|item| !item.is_zero()).map(|item| (option.to_owned(), as_option(item))),
            );
        }
        draft.add_block("logging", block.into());
    }
}

/// The value as the options of a driver have it. A map is a list of one block there.
pub(super) fn as_option(item: &Item) -> Json {
    match &item.value {
        Value::Null => Json::Null,
        Value::Bool(value) => json!(value),
        Value::Int(number) => json!(number),
        Value::Float(number) => json!(number),
        Value::Text(text) => json!(literal(text)),
        Value::List(items) => items.iter().map(as_option).collect(),
        Value::Map(fields) => {
            json!([fields.iter().map(|(key, item)| (literal(key), as_option(item))).collect::<Json>()])
        }
    }
}
