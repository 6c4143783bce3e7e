//! A project → job files, volume files and secrets.
//!
//! Each part takes the keys that it translates out of its copy of the service. Then `report` goes through the rest, so no key
//! is dropped in silence.

mod container;
pub(crate) mod fates;
mod files;
mod health;
mod lifecycle;
mod network;
mod placement;
mod recall;
mod report;
mod resources;
mod sizes;
mod storage;
mod upload;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use orch_hcl::Severity;
use orch_import::{Engine, JobFile, MAX_JOB_BYTES, Message, Secrets, Volume, group_bytes, quoted};
use orch_model::job::{Job, Task, TaskGroup, UpdateStrategy};
use orch_model::{JobId, Nanos};
use serde_json::Value as Json;

pub use self::health::CheckTiming;
pub use self::recall::mark_recreated;
use self::report::Report;
use crate::item::Item;
use crate::{Files, Project, schema};

/// The key in the `meta` of a job whose value names the project that the job comes from.
pub const PROJECT_META: &str = orch_model::marks::PROJECT;

#[derive(Debug, Clone, Default)]
pub struct ConvertOptions {
    pub engine: Engine,
    /// Whether warnings are errors.
    pub is_strict: bool,
    /// Keys whose refusal is a warning.
    pub ignored: Vec<String>,
    /// The name of the node that has the project's files, and the images that were built for it.
    pub home_node: Option<String>,
    /// Whether that node lacks the files in the project's directory.
    pub is_home_remote: bool,
    /// Whether bind mounts in the project's directory travel in the job.
    pub uploads: bool,
    /// The services whose image only the home node has.
    pub local_images: Vec<String>,
    /// What is known about the image of each service.
    pub images: BTreeMap<String, ImageFacts>,
    /// Numbers of instances in place of those in the files.
    pub replicas: BTreeMap<String, i64>,
    /// When each service was last recreated by force. Another text replaces the service.
    pub recreated: BTreeMap<String, String>,
    /// Set to translate one service into a batch job.
    pub one_off: Option<OneOff>,
}

#[derive(Debug, Clone, Default)]
pub struct ImageFacts {
    /// Another ID replaces the service. Empty if it is unknown.
    pub id: String,
    /// For an image that is built here, a name that does not move with the next build: its digest, or a tag with its ID.
    pub fixed_name: Option<String>,
    /// That of its `HEALTHCHECK`.
    pub check: Option<CheckTiming>,
    /// The paths of its `VOLUME` lines.
    pub volumes: Vec<String>,
}

/// A command of `compose run`.
#[derive(Debug, Clone, Default)]
pub struct OneOff {
    pub job: String,
    pub service: String,
    /// Empty for the service's own.
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub entrypoint: Option<Vec<String>>,
    pub user: Option<String>,
    pub working_directory: Option<String>,
}

#[derive(Debug, Default)]
pub struct Conversion {
    pub jobs: Vec<JobFile>,
    pub volumes: Vec<Volume>,
    pub secrets: Vec<Secrets>,
    /// The volumes without a name that are left to the engine, because their service may run twice.
    pub transient_volumes: Vec<String>,
    pub warnings: Vec<Message>,
}

/// What the translation of all services shares.
struct Translator<'a> {
    project: &'a Project,
    files: &'a dyn Files,
    options: &'a ConvertOptions,
    report: Report<'a>,
    /// The bytes of secrets, configs and uploads so far.
    embedded_bytes: usize,
    secrets: Vec<Secrets>,
    /// The names of the volumes that the files give no name.
    unnamed_volumes: BTreeSet<String>,
    transient_volumes: Vec<String>,
}

/// A service on its way into a task of `group`.
struct Draft<'a> {
    name: &'a str,
    /// The keys that are not translated yet.
    keys: Item,
    job: &'a str,
    group: &'a mut TaskGroup,
    task: Task,
    /// Whether the task has joined the group of another service.
    is_guest: bool,
    /// Whether it runs on every node.
    is_global: bool,
}

impl Draft<'_> {
    /// Sets an option of the driver.
    fn set(&mut self, option: &str, value: impl Into<Json>) {
        self.task.config.insert(option.to_owned(), value.into());
    }

    /// Adds a block, or an element of a list, to the options of the driver.
    fn add_block(&mut self, option: &str, block: Json) {
        if let Json::Array(blocks) = self.task.config.entry(option.to_owned()).or_insert(Json::Array(Vec::new())) {
            blocks.push(block);
        }
    }
}

impl Project {
    /// The job of the services, and that of the global ones.
    pub fn job_names(&self) -> [String; 2] {
        [self.name().to_owned(), format!("{}-global", self.name())]
    }

    /// The job and the group in which a service is a task.
    pub fn location<'a>(&'a self, mut service: &'a str) -> (String, &'a str) {
        // These are dependencies, so they have no cycle.
        while let Some(host) =
            self.service(service).and_then(|own| own.text_at("network_mode").strip_prefix("service:"))
        {
            service = host;
        }
        let [ordinary, global] = self.job_names();
        let is_global = self.service(service).is_some_and(|own| own.text_at("deploy.mode") == "global");
        (if is_global { global } else { ordinary }, service)
    }

    /// Translates the project. `files` has the files of its secrets and configs.
    ///
    /// # Errors
    /// All messages, if at least one of them is a refusal.
    pub fn convert(&self, files: &dyn Files, options: &ConvertOptions) -> Result<Conversion, Vec<Message>> {
        let report = Report::new(options);
        let mut translator = Translator {
            project: self,
            files,
            options,
            report,
            embedded_bytes: 0,
            secrets: Vec::new(),
            unnamed_volumes: BTreeSet::new(),
            transient_volumes: Vec::new(),
        };
        if !translator.check_sizes() {
            return Err(translator.report.finish(&self.sources).0);
        }
        let mut jobs = translator.jobs();
        let mut declarations = self.root.clone();
        let volumes = translator.volumes(&mut declarations, &jobs);
        translator.state_shared_volumes(&mut jobs, &volumes);
        translator.finish_declarations(declarations);

        let (mut messages, is_refused) = translator.report.finish(&self.sources);
        if is_refused {
            return Err(messages);
        }
        let mut conversion = Conversion {
            volumes,
            secrets: translator.secrets,
            transient_volumes: translator.transient_volumes,
            ..Conversion::default()
        };
        for job in jobs {
            match orch_jobspec::write(&job) {
                Ok(text) => conversion.jobs.push(JobFile { name: job.name, text }),
                Err(error) => {
                    messages.push(Message::General(Severity::Error, error.to_string()));
                    return Err(messages);
                }
            }
        }
        Ok(Conversion { warnings: messages, ..conversion })
    }
}

impl Translator<'_> {
    fn jobs(&mut self) -> Vec<Job> {
        let project = self.project;
        if let Some(one_off) = &self.options.one_off {
            let mut job = self.empty_job(&one_off.job, "batch");
            self.add_service(&mut job, &one_off.service, &one_off.service);
            return vec![job];
        }
        self.check_names();
        let [ordinary, global] = project.job_names();
        let mut jobs = [self.empty_job(&ordinary, ""), self.empty_job(&global, "system")];
        // In the order of the files, and each guest after its host.
        let mut services: Vec<_> = project.root.entries_at("services").collect();
        services.sort_by_key(|(name, service)| (project.location(name).1 != *name, service.place));
        let mut bytes = 0;
        for (name, service) in services {
            let (job, group) = project.location(name);
            let job = &mut jobs[usize::from(job == global)];
            let size = |job: &Job| job.task_groups.iter().find(|own| own.name == group).map_or(0, group_bytes);
            bytes -= size(job);
            self.add_service(job, group, name);
            bytes += size(job);
            // Anchors let a small file give each service much.
            if bytes > MAX_JOB_BYTES {
                let reason = format!("with this one, the job would have more than {} MiB", MAX_JOB_BYTES >> 20);
                self.report.fail("services", service.place, reason);
                return Vec::new();
            }
        }
        jobs.into_iter().filter(|job| !job.task_groups.is_empty()).collect()
    }

    fn empty_job(&self, name: &str, kind: &str) -> Job {
        // As in Compose, a first start counts as soon as it is healthy. See `Allocation::min_healthy_time` for updates.
        let min_healthy_time = (kind != "batch").then_some(Nanos::ZERO);
        Job {
            id: JobId::new(name),
            name: name.to_owned(),
            r#type: kind.to_owned(),
            meta: [(PROJECT_META.to_owned(), self.project.name().to_owned())].into(),
            update: UpdateStrategy { min_healthy_time, ..UpdateStrategy::default() },
            ..Job::default()
        }
    }

    /// Adds the service `name` as a task to `group_name`.
    fn add_service(&mut self, job: &mut Job, group_name: &str, name: &str) {
        let is_guest = group_name != name;
        if !is_guest {
            job.task_groups.push(TaskGroup { name: name.to_owned(), count: 1, ..TaskGroup::default() });
        }
        let Some(group) = job.task_groups.iter_mut().find(|group| group.name == group_name) else { return };
        let keys = self.project.service(name).cloned().unwrap_or_default();
        let task = Task { name: name.to_owned(), driver: self.options.engine.name().to_owned(), ..Task::default() };
        let mut draft = Draft { name, keys, job: &job.name, group, task, is_guest, is_global: job.r#type == "system" };

        draft.keys.take("profiles");
        self.placement(&mut draft);
        self.network(&mut draft);
        self.health(&mut draft);
        self.storage(&mut draft);
        self.container(&mut draft);
        self.resources(&mut draft);
        self.secrets_and_configs(&mut draft);
        self.lifecycle(&mut draft);
        self.report.leftovers("", &draft.keys, schema::SERVICE);
        draft.group.tasks.push(draft.task);
    }

    /// Refuses two services with one name in DNS, which ignores case.
    fn check_names(&mut self) {
        let mut seen = BTreeMap::new();
        for (name, service) in self.project.root.entries_at("services") {
            if let Some(other) = seen.insert(network::dns_name(name), name) {
                self.report.fail(
                    "services",
                    service.place,
                    format!("this name and {} are the same in DNS", quoted(other)),
                );
            }
        }
        // In Compose, only the service with the link sees its name.
        for link in self.project.all_services().flat_map(|service| service.list_at("links")) {
            let Some((callee, alias)) = link.text().split_once(':') else { continue };
            if *seen.entry(network::dns_name(alias)).or_insert(callee) != callee {
                self.report.refuse(
                    "links",
                    link.place,
                    "this name also leads to another service, and both would get its calls",
                );
            }
        }
    }

    /// Reports what is left of the project's networks, volumes, secrets and configs.
    fn finish_declarations(&mut self, mut declarations: Item) {
        declarations.fields_mut().retain(|key, _| !["name", "services"].contains(&key.as_str()));
        for kind in ["networks", "secrets", "configs"] {
            for (_, declared) in declarations.entries_mut(kind) {
                let is_closing =
                    |(name, _): &(&str, &Item)| name.ends_with(".host_binding_ipv4") || name.ends_with(".enable_icc");
                if let Some((_, option)) = declared.entries_at("driver_opts").find(is_closing) {
                    let reason = "ports and services that it closes would be open: give each port its address";
                    self.report.refuse("networks.driver_opts", option.place, reason);
                }
                let is_like_mesh = kind == "networks" && ["bridge", "overlay"].contains(&declared.text_at("driver"));
                let is_translated = |key: &str| match key {
                    "driver" => is_like_mesh,
                    _ => ["name", "external", "file", "environment", "content"].contains(&key),
                };
                declared.fields_mut().retain(|key, _| !is_translated(key));
            }
        }
        self.report.leftovers("", &declarations, schema::PROJECT);
    }
}
