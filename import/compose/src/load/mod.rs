//! Files and variables → a project in Compose's long form.
//!
//! `discover` finds the files. `combine` reads each one through `interpolate` and `long_form`, and `merge`s them.
//! Then `complete` adds what is implied, `select` applies profiles, and `consistency` checks the whole.

mod combine;
mod complete;
mod consistency;
mod discover;
mod dotenv;
mod inputs;
mod interpolate;
mod long_form;
mod merge;
mod select;
mod short_forms;
mod units;
mod words;

use std::collections::BTreeMap;
use std::path::PathBuf;

use orch_hcl::Severity;
use orch_import::{Message, Problem};

use self::combine::{Combiner, Scope};
pub use self::discover::FILE_NAMES;
use self::inputs::Inputs;
pub use self::inputs::{Files, ListedFile};
pub(crate) use self::units::whole;
pub use self::words::split_command;
use crate::Project;

/// The flags of a command, and its surroundings.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// Absolute. The other paths may be relative to it.
    pub working_directory: PathBuf,
    /// Messages name files by their paths below it; default: the working directory.
    pub names_from: Option<PathBuf>,
    /// The variables of the shell.
    pub environment: BTreeMap<String, String>,
    /// Without any, `compose.yaml` and its override are searched for.
    pub files: Vec<PathBuf>,
    /// In place of `.env`.
    pub env_files: Vec<PathBuf>,
    /// In place of the first file's directory.
    pub project_directory: Option<PathBuf>,
    pub project_name: Option<String>,
    /// That of the jobs; empty for the default one.
    pub namespace: String,
    pub profiles: Vec<String>,
    /// Only these services, and those that they depend on.
    pub services: Vec<String>,
    /// Whether `services` come without their dependencies, except for a service whose network they use.
    pub skips_dependencies: bool,
    /// Services that stay in the project whatever the two selections above say, because they run. Unknown ones are skipped.
    pub running: Vec<String>,
}

/// Loads a project as Docker Compose does.
///
/// # Errors
/// The first mistake in the files, or the first limit that they exceed.
pub fn load(files: &dyn Files, options: &LoadOptions) -> Result<Project, Message> {
    let mut inputs = Inputs::new(files, options.names_from.as_ref().unwrap_or(&options.working_directory));
    match read(&mut inputs, options) {
        Ok(project) => Ok(Project {
            sources: inputs.sources,
            warnings: inputs.warnings,
            unset_variables: inputs.unset_variables.into_iter().collect(),
            ..project
        }),
        Err(problem) => Err(problem.describe(Severity::Error, &inputs.sources)),
    }
}

fn read(inputs: &mut Inputs<'_>, options: &LoadOptions) -> Result<Project, Problem> {
    let found = discover::discover(inputs, options)?;
    let scope = Scope { directory: &found.directory, environment: &found.environment };
    let mut root = Combiner::new(inputs).project(&found.files, scope)?;
    if root.is_zero() {
        return Err(Problem::general("the Compose file is empty"));
    }
    complete::add_defaults(&mut root, &found.name, &found.directory);

    let of_services = root.entries_at("services").flat_map(|(_, service)| service.list_at("profiles"));
    let mut profiles: Vec<String> = of_services.map(|profile| profile.text().to_owned()).collect();
    profiles.sort();
    profiles.dedup();
    let mut active = options.profiles.clone();
    if let Some(listed) = found.environment.get("COMPOSE_PROFILES").filter(|_| active.is_empty()) {
        active.extend(listed.split(',').map(|profile| profile.trim().to_owned()));
    }
    let disabled = select::apply_profiles(&mut root, &active, &options.services, &options.running)?;
    consistency::check(&root, &disabled)?;
    let unselected = select::keep_named(&mut root, options);
    select::drop_unused_resources(&mut root);
    for (_, service) in root.entries_mut("services") {
        complete::read_env_files(inputs, service, &found.environment)?;
    }
    Ok(Project {
        root,
        unselected,
        sources: Vec::new(),
        profiles,
        directory: found.directory,
        namespace: options.namespace.clone(),
        environment: found.environment,
        warnings: Vec::new(),
        unset_variables: Vec::new(),
    })
}
