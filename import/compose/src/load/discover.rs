//! Finds the files, the variables and the name of a project, as Compose does.

use std::path::{Path, PathBuf};

use orch_documents::tree::Content;
use orch_import::{Place, Problem, quoted};

use super::LoadOptions;
use super::dotenv::{self, Variables};
use super::inputs::Inputs;
use super::units;
use crate::paths;

/// The names of a project's file, by priority.
pub const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

pub(super) struct Discovered {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    /// Their numbers, in the order of merging.
    pub(super) files: Vec<usize>,
    /// The variables of the shell, over those of `.env`.
    pub(super) environment: Variables,
}

pub(super) fn discover(inputs: &mut Inputs<'_>, options: &LoadOptions) -> Result<Discovered, Problem> {
    let absolute = |path: &Path| match path.to_str() {
        Some("-") => path.to_owned(),
        _ => paths::clean(&options.working_directory.join(path)),
    };
    let directory_with = |files: &[PathBuf]| {
        let of_files = files.iter().filter(|file| file.is_absolute()).find_map(|file| file.parent());
        absolute(options.project_directory.as_deref().or(of_files).unwrap_or(Path::new(".")))
    };
    let mut environment = options.environment.clone();
    environment.entry("PWD".to_owned()).or_insert_with(|| options.working_directory.display().to_string());
    let mut paths: Vec<PathBuf> = options.files.iter().map(|path| absolute(path)).collect();

    // `.env` is read twice: the first may name the files, and so the directory of the second.
    let first_directory = directory_with(&paths);
    add_env_files(inputs, options, &first_directory, &mut environment)?;
    if let Some(listed) = environment.get("COMPOSE_FILE").filter(|listed| paths.is_empty() && !listed.is_empty()) {
        let separator = environment.get("COMPOSE_PATH_SEPARATOR").filter(|separator| !separator.is_empty());
        paths = listed.split(separator.map_or(":", String::as_str)).map(|path| absolute(Path::new(path))).collect();
    }
    if paths.is_empty() {
        paths = default_files(inputs, &first_directory)?;
    }
    let directory = directory_with(&paths);
    if directory != first_directory {
        add_env_files(inputs, options, &directory, &mut environment)?;
    }

    let files = paths.iter().map(|path| inputs.open(path, None)).collect::<Result<Vec<_>, _>>()?;
    let given = options.project_name.as_ref().or(environment.get("COMPOSE_PROJECT_NAME"));
    let name = match given.filter(|name| !name.is_empty()) {
        Some(name) if normalized(name) == *name => name.clone(),
        Some(name) => {
            let problem = Problem::general(format!("{} is no valid name of a project", quoted(name)));
            return Err(
                problem.with_help("use lower-case letters, digits, `-` and `_`, and begin with a letter or digit")
            );
        }
        None => derived_name(inputs, &files, &directory, &environment)?,
    };
    environment.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    Ok(Discovered { name, directory, files, environment })
}

fn add_env_files(
    inputs: &mut Inputs<'_>,
    options: &LoadOptions,
    directory: &Path,
    environment: &mut Variables,
) -> Result<(), Problem> {
    let mut named = options.env_files.clone();
    if let Some(listed) = options.environment.get("COMPOSE_ENV_FILES").filter(|_| named.is_empty()) {
        named.extend(listed.split(',').filter(|path| !path.is_empty()).map(PathBuf::from));
    }
    let mut files = Vec::new();
    for path in &named {
        files.push(inputs.open(&paths::clean(&options.working_directory.join(path)), None)?);
    }
    let disabled = options.environment.get("COMPOSE_DISABLE_ENV_FILE");
    let is_disabled = disabled.is_some_and(|value| value == "1" || units::boolean(value) == Some(true));
    if named.is_empty() && !is_disabled {
        files.extend(inputs.open_if_present(&directory.join(".env"), None)?);
    }
    let mut variables = Variables::new();
    for file in files {
        dotenv::read(inputs, file, environment, &mut variables)?;
    }
    for (name, value) in variables {
        environment.entry(name).or_insert(value);
    }
    Ok(())
}

/// The project's file in `start` or the nearest directory above it, and the override beside that file.
fn default_files(inputs: &mut Inputs<'_>, start: &Path) -> Result<Vec<PathBuf>, Problem> {
    for directory in start.ancestors() {
        if let Some(main) = first_present(inputs, directory, FILE_NAMES)? {
            return Ok([main].into_iter().chain(first_present(inputs, directory, OVERRIDE_NAMES)?).collect());
        }
    }
    let problem = Problem::general(format!("there is no compose.yaml in {} or above it", start.display()));
    Err(problem.with_help("name a file with -f"))
}

fn first_present(inputs: &mut Inputs<'_>, directory: &Path, names: [&str; 4]) -> Result<Option<PathBuf>, Problem> {
    let mut present = Vec::new();
    for name in names {
        present.extend(inputs.open_if_present(&directory.join(name), None)?.map(|_| name));
    }
    if let [used, unused, ..] = present[..] {
        inputs.warn(Problem::general(format!("{} has {used} and {unused}; only {used} is read", directory.display())));
    }
    Ok(present.first().map(|name| directory.join(name)))
}

/// The last `name` in the files, else the name of the directory.
fn derived_name(
    inputs: &mut Inputs<'_>,
    files: &[usize],
    directory: &Path,
    environment: &Variables,
) -> Result<String, Problem> {
    let mut written = None;
    for &file in files {
        for document in inputs.peek(file)? {
            if let Content::Map(entries) = &document.content
                && let Some(node) = entries.get("name")
                && let Content::Plain(text) | Content::Text(text) = &node.content
            {
                written = Some((text.clone(), Place { file, position: node.position }));
            }
        }
    }
    let lookup = |name: &str| environment.get(name).map(String::as_str);
    let mut name = match written {
        Some((template, place)) => normalized(&inputs.interpolate(&template, &lookup, place)?),
        None => String::new(),
    };
    if name.is_empty() {
        name = normalized(&directory.file_name().unwrap_or_default().to_string_lossy());
    }
    if name.is_empty() {
        let problem = Problem::general(format!("the directory {} gives the project no name", directory.display()));
        return Err(problem.with_help("choose one with -p"));
    }
    Ok(name)
}

fn normalized(name: &str) -> String {
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || "_-".contains(*letter);
    let allowed: String = name.to_lowercase().chars().filter(is_allowed).collect();
    allowed.trim_start_matches(['_', '-']).to_owned()
}
