//! Reads the files of a project, with those that they include and extend, into one tree.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_import::{Place, Problem, quoted};

use super::dotenv::{self, Variables};
use super::inputs::Inputs;
use super::long_form::Reader;
use super::merge::{merge, settle};
use crate::item::{Item, Value};
use crate::paths::Base;
use crate::schema;

/// Files that `include` and `extends` may read.
const MAX_FILES: usize = 100;
const MAX_NESTING: usize = 16;
const MAX_SERVICES: usize = 500;

/// What the files of a project, or of an included project, are read with.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) directory: &'a Path,
    pub(super) environment: &'a Variables,
}

pub(super) struct Combiner<'a, 'f> {
    inputs: &'a mut Inputs<'f>,
    /// The files that are being read, from the outermost on.
    including: Vec<usize>,
    further_files: usize,
}

/// The services of the files that one file extends, by the number of their file.
type Extended = BTreeMap<usize, Item>;

impl<'a, 'f> Combiner<'a, 'f> {
    pub(super) fn new(inputs: &'a mut Inputs<'f>) -> Self {
        Self { inputs, including: Vec::new(), further_files: 0 }
    }

    /// Merges `files`, each over those before it.
    pub(super) fn project(&mut self, files: &[usize], scope: Scope<'_>) -> Result<Item, Problem> {
        let mut project = Item::default();
        for file in files {
            self.including.push(*file);
            for mut document in self.documents(*file, scope)? {
                if let Some(includes) = document.take("include") {
                    let mut included = Item::default();
                    for include in includes.list() {
                        included = merge(included, self.include(include, scope)?, schema::PROJECT);
                    }
                    document = merge(included, document, schema::PROJECT);
                }
                check_services(&document)?;
                self.extend_services(&mut document, *file, scope)?;
                project = merge(project, document, schema::PROJECT);
                settle(&mut project);
                check_services(&project)?;
            }
            self.including.pop();
        }
        Ok(project)
    }

    fn documents(&mut self, file: usize, scope: Scope<'_>) -> Result<Vec<Item>, Problem> {
        let lookup = |name: &str| scope.environment.get(name).map(String::as_str);
        let base = Base { directory: scope.directory, home: lookup("HOME") };
        let mut items = Vec::new();
        for mut document in self.inputs.documents(file)? {
            self.inputs.interpolate_tree(&mut document, file, &lookup)?;
            let mut item = Reader { inputs: self.inputs, file, base }.project(document)?;
            // Here, because an included project has variables of its own.
            for (_, service) in item.entries_mut("services") {
                self.inherit_variables(service, scope.environment)?;
            }
            items.push(item);
        }
        Ok(items)
    }

    /// Gives each name without a value the one that it has in the environment of the command.
    fn inherit_variables(&mut self, service: &mut Item, environment: &Variables) -> Result<(), Problem> {
        let mut inherit = |(name, variable): (&String, &mut Item)| {
            if let Some(value) = environment.get(name).filter(|_| variable.value == Value::Null) {
                self.inputs.spend(value.len(), variable.place)?;
                variable.value = value.as_str().into();
            }
            Ok(())
        };
        service.entries_mut("environment").try_for_each(&mut inherit)?;
        service.get_mut("build").into_iter().flat_map(|build| build.entries_mut("args")).try_for_each(inherit)
    }

    fn include(&mut self, include: &Item, outer: Scope<'_>) -> Result<Item, Problem> {
        let paths = include.list_at("path");
        let main = paths.first().ok_or_else(|| Problem::at(include.place, "`path` is missing"))?;
        let files = paths.iter().map(|path| self.open_further(path)).collect::<Result<Vec<_>, _>>()?;
        if files.iter().any(|file| self.including.contains(file)) {
            return Err(Problem::at(include.place, "this file includes itself, directly or through others"));
        }
        check_nesting(self.including.len(), include.place)?;
        let directory =
            include.get("project_directory").map_or_else(|| directory_of(main), |given| given.text().into());

        let mut env_files = Vec::new();
        for path in include.list_at("env_file") {
            env_files.push(self.inputs.open(Path::new(path.text()), Some(path.place))?);
        }
        if env_files.is_empty() {
            env_files.extend(self.inputs.open_if_present(&directory.join(".env"), Some(include.place))?);
        }
        let mut environment = Variables::new();
        for file in env_files {
            dotenv::read(self.inputs, file, outer.environment, &mut environment)?;
        }
        environment.extend(outer.environment.clone());

        let mut project = self.project(&files, Scope { directory: &directory, environment: &environment })?;
        // Its name and its extensions stay its own.
        project.fields_mut().retain(|key, _| key != "name" && !schema::is_extension(key));
        Ok(project)
    }

    fn open_further(&mut self, path: &Item) -> Result<usize, Problem> {
        self.further_files += 1;
        if self.further_files > MAX_FILES {
            return Err(Problem::at(path.place, format!("`include` and `extends` can read at most {MAX_FILES} files")));
        }
        self.inputs.open(Path::new(path.text()), Some(path.place)).map_err(|problem| {
            // The path is cleaned, so `https://` has become `https:/`.
            let is_url = path.text().contains(":/") || path.text().contains("/git@");
            if is_url { problem.with_help("orch reads no URL: download the file") } else { problem }
        })
    }

    fn extend_services(&mut self, document: &mut Item, file: usize, scope: Scope<'_>) -> Result<(), Problem> {
        let extending = document.entries_at("services").filter(|(_, service)| service.get("extends").is_some());
        let names: Vec<String> = extending.map(|(name, _)| name.to_owned()).collect();
        let Some(services) = document.get_mut("services").filter(|_| !names.is_empty()) else { return Ok(()) };
        let mut extended = Extended::from([(file, services.clone())]);
        for name in names {
            let service = self.extended_service(&mut extended, (file, &name), scope, &mut Vec::new())?;
            services.fields_mut().insert(name, service);
        }
        Ok(())
    }

    /// A service with all that it inherits. `chain` has the services that extend it.
    fn extended_service(
        &mut self,
        extended: &mut Extended,
        (file, name): (usize, &str),
        scope: Scope<'_>,
        chain: &mut Vec<(usize, String)>,
    ) -> Result<Item, Problem> {
        let mut service = extended[&file].get(name).cloned().unwrap_or_default();
        self.inputs.spend(service.bytes(), service.place)?;
        let Some(extends) = service.take("extends") else { return Ok(service) };
        let base_name = extends.text_at("service");
        let base_file = match extends.get("file") {
            Some(path) => self.read_extended(extended, path, scope)?,
            None => file,
        };
        if extended[&base_file].get(base_name).is_none() {
            return Err(Problem::at(extends.place, format!("there is no service {} to extend", quoted(base_name))));
        }
        chain.push((file, name.to_owned()));
        if chain.contains(&(base_file, base_name.to_owned())) {
            return Err(Problem::at(extends.place, "this service extends itself, directly or through others"));
        }
        check_nesting(chain.len(), extends.place)?;
        let mut base = self.extended_service(extended, (base_file, base_name), scope, chain)?;
        settle(&mut base);
        let place = service.place;
        Ok(Item { place, ..merge(base, service, schema::SERVICE) })
    }

    /// Adds the services of the file at `path` to `extended`, and returns the file's number.
    fn read_extended(&mut self, extended: &mut Extended, path: &Item, scope: Scope<'_>) -> Result<usize, Problem> {
        // Many services that extend one file count as one.
        let known = self.inputs.open_if_present(Path::new(path.text()), Some(path.place))?;
        if let Some(file) = known.filter(|file| extended.contains_key(file)) {
            return Ok(file);
        }
        let file = self.open_further(path)?;
        let documents = self.documents(file, Scope { directory: &directory_of(path), ..scope })?;
        let mut project =
            documents.into_iter().fold(Item::default(), |earlier, later| merge(earlier, later, schema::PROJECT));
        extended.insert(file, project.take("services").unwrap_or_default());
        Ok(file)
    }
}

fn directory_of(path: &Item) -> PathBuf {
    Path::new(path.text()).parent().unwrap_or(Path::new("/")).to_owned()
}

fn check_nesting(depth: usize, place: Place) -> Result<(), Problem> {
    if depth > MAX_NESTING {
        return Err(Problem::at(place, format!("`include` and `extends` can be nested at most {MAX_NESTING} deep")));
    }
    Ok(())
}

fn check_services(project: &Item) -> Result<(), Problem> {
    match project.entries_at("services").nth(MAX_SERVICES) {
        Some((_, excess)) => {
            Err(Problem::at(excess.place, format!("a project can have at most {MAX_SERVICES} services")))
        }
        None => Ok(()),
    }
}
