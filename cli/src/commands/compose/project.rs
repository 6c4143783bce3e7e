//! Loads and translates the project that the flags name.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::Context as _;
use orch_api::apps::SubmittedFolder;
use orch_compose::{ConvertOptions, LoadOptions, Project};
use orch_import::Engine;
use orch_render::{Disk, Translation};

use crate::commands::imported::Driver;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct FileFlag {
    /// Compose file (- for standard input); repeatable [default: compose.yaml, and compose.override.yaml]
    #[arg(short = 'f', long = "file", value_name = "path")]
    paths: Vec<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(super) struct ProjectFlags {
    #[command(flatten)]
    files: FileFlag,
    /// Name of the project, and of its job [default: name of its directory]
    #[arg(short = 'p', long, global = true, value_name = "name")]
    project_name: Option<String>,
    /// Directory that relative paths begin in [default: that of the first file]
    #[arg(long, global = true, value_name = "path")]
    project_directory: Option<PathBuf>,
    /// File with variables for the Compose files; repeatable [default: .env]
    #[arg(long, global = true, value_name = "path")]
    env_file: Vec<PathBuf>,
    /// Also enable the services of this profile; repeatable
    #[arg(long, global = true, value_name = "name")]
    profile: Vec<String>,
    /// Empty for the default one.
    #[arg(skip)]
    pub(super) namespace: String,
}

/// The services that a command concerns.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// None stands for all.
    pub(super) named: Vec<String>,
    pub(super) skips_dependencies: bool,
    /// Further services, which may belong to an inactive profile.
    pub(super) running: Vec<String>,
}

impl Selection {
    pub(super) fn named(services: &[String]) -> Self {
        Self { named: services.to_vec(), ..Self::default() }
    }
}

impl ProjectFlags {
    pub(super) fn add_files(&mut self, files: FileFlag) {
        self.files.paths.extend(files.paths);
    }

    /// The project's directory and first file, by which the servers recognise it under another name.
    pub(super) fn folder(&self, project: &Project) -> Option<SubmittedFolder> {
        let directory = project.directory().metadata().ok()?;
        // A new directory may get the number of one that was deleted.
        let born = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        let file = self.files.paths.first().and_then(|path| path.file_name()).unwrap_or_default().to_string_lossy();
        let file = if orch_compose::FILE_NAMES.contains(&&*file) { "" } else { &file };
        Some(SubmittedFolder {
            id: format!("{} {} {file}", directory.ino(), born.as_nanos()),
            path: project.directory().display().to_string(),
            copy: self.project_name.is_some() || std::env::vars_os().any(|(name, _)| name == "COMPOSE_PROJECT_NAME"),
        })
    }

    /// Loads the project with only `services` and their dependencies, if any are named. Prints its warnings.
    pub(super) fn load(&self, services: &[String]) -> anyhow::Result<Project> {
        let project = self.load_with(&Selection::named(services))?;
        project.warnings().iter().for_each(|warning| terminal::err(warning.to_string()));
        Ok(project)
    }

    /// Like [`Self::load`], without the warnings.
    pub(super) fn load_with(&self, selection: &Selection) -> anyhow::Result<Project> {
        let environment = std::env::vars_os();
        let options = LoadOptions {
            working_directory: std::env::current_dir().context("cannot find the working directory")?,
            environment: environment
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
                .collect(),
            files: self.files.paths.clone(),
            env_files: self.env_file.clone(),
            project_directory: self.project_directory.clone(),
            project_name: self.project_name.clone(),
            namespace: self.namespace.clone(),
            profiles: self.profile.clone(),
            services: selection.named.clone(),
            skips_dependencies: selection.skips_dependencies,
            running: selection.running.clone(),
            names_from: None,
        };
        Ok(orch_compose::load(&Disk, &options)?)
    }
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct TranslationFlags {
    /// Driver of the tasks [default: docker, or podman if no node has Docker]
    #[arg(long, value_name = "name")]
    pub(super) driver: Option<Driver>,
    /// Name of the node that gets new volumes, and the services with bind mounts [default: the agent's own]
    #[arg(long, value_name = "name")]
    pub(super) node: Option<String>,
    /// Send the files of bind mounts in the project's directory with the job, read-only, so that any node has them
    #[arg(long)]
    upload: bool,
    /// Refuse a key that would get a warning
    #[arg(long)]
    strict: bool,
    /// Go on without a key that would be refused, such as networks.internal; repeatable
    #[arg(long, value_name = "key")]
    ignore: Vec<String>,
}

impl TranslationFlags {
    pub(super) fn options(&self) -> ConvertOptions {
        ConvertOptions {
            engine: self.driver.map(Engine::from).unwrap_or_default(),
            uploads: self.upload,
            is_strict: self.strict,
            ignored: self.ignore.clone(),
            home_node: self.node.clone(),
            ..ConvertOptions::default()
        }
    }
}

pub(super) fn print_warnings(translation: &Translation) {
    translation.conversion.warnings.iter().for_each(|warning| terminal::err(warning.to_string()));
}
