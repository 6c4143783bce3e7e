//! Loads the folder of a pack, and those of its dependencies.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use orch_hcl::{Document, Source};

use crate::error::Error;
use crate::host::{Host, MAX_BYTES, MAX_FILES};
use crate::metadata::{METADATA_FILE, Metadata};
use crate::variables::{self, VARIABLES_FILE, Variable};

const MAX_LEVELS: usize = 8;

/// A pack with the values of its variables, which are the defaults at first.
#[derive(Debug)]
pub struct Pack {
    pub metadata: Metadata,
    pub variables: BTreeMap<String, Variable>,
    /// The enabled ones, by their aliases.
    pub dependencies: BTreeMap<String, Pack>,
    pub(crate) directory: PathBuf,
    pub(crate) declarations: Option<Document>,
    /// By their paths below `templates`, without `.tpl`.
    pub(crate) templates: BTreeMap<String, Source>,
    pub(crate) outputs: Option<Source>,
}

impl Pack {
    /// # Errors
    /// The first file that is wrong or cannot be read, or the first limit that the files exceed.
    pub fn load(host: &dyn Host, directory: &Path) -> Result<Self, Error> {
        Loader { host, files: 0, bytes: 0 }.pack(directory, 0)
    }

    /// This pack and all that it depends on, each with the aliases that lead to it.
    pub fn with_dependencies(&self) -> Vec<(Vec<&str>, &Self)> {
        let mut all = vec![(Vec::new(), self)];
        for (alias, dependency) in &self.dependencies {
            let below = dependency.with_dependencies().into_iter();
            all.extend(below.map(|(aliases, pack)| ([&[alias.as_str()], &aliases[..]].concat(), pack)));
        }
        all
    }
}

struct Loader<'a> {
    host: &'a dyn Host,
    files: usize,
    bytes: usize,
}

impl Loader<'_> {
    fn pack(&mut self, directory: &Path, level: usize) -> Result<Pack, Error> {
        let shown = directory.display();
        if level > MAX_LEVELS {
            return Err(Error(format!("{shown}: dependencies can be nested {MAX_LEVELS} levels deep")));
        }
        let metadata = self.file(&directory.join(METADATA_FILE))?.ok_or_else(|| {
            let advice = if level > 0 { ": `orch pack deps vendor` fetches dependencies" } else { "" };
            Error(format!("{shown} has no {METADATA_FILE}, so it is no pack{advice}"))
        })?;
        let metadata = Metadata::read(metadata)?;
        let declarations = self.file(&directory.join(VARIABLES_FILE))?.map(orch_hcl::parse).transpose()?;
        let variables = declarations.as_ref().map(variables::read).transpose()?.unwrap_or_default();
        let mut dependencies = BTreeMap::new();
        for dependency in metadata.dependencies.iter().filter(|dependency| dependency.is_enabled) {
            let folder = directory.join("deps").join(&dependency.name);
            dependencies.insert(dependency.alias.clone(), self.pack(&folder, level + 1)?);
        }
        Ok(Pack {
            metadata,
            variables,
            dependencies,
            directory: directory.to_owned(),
            declarations,
            templates: self.templates(&directory.join("templates"))?,
            outputs: self.file(&directory.join("outputs.tpl"))?,
        })
    }

    fn templates(&mut self, directory: &Path) -> Result<BTreeMap<String, Source>, Error> {
        let listed = match self.host.list(directory) {
            Ok(listed) => listed,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(Error(format!("cannot read {}: {error}", directory.display()))),
        };
        if listed.len() > MAX_FILES {
            return Err(too_many_files());
        }
        let mut templates = BTreeMap::new();
        for path in listed {
            let Some(name) = path.to_str().and_then(|name| name.strip_suffix(".tpl")) else { continue };
            // Editors and macOS leave such files beside the real ones.
            if name.split('/').any(|part| part.starts_with('.')) {
                continue;
            }
            let path = directory.join(&path);
            // A job that vanished in silence would be stopped.
            let source = self.file(&path)?.ok_or_else(|| Error(format!("{}: the link is broken", path.display())))?;
            templates.insert(name.to_owned(), source);
        }
        Ok(templates)
    }

    /// `None` if it does not exist.
    fn file(&mut self, path: &Path) -> Result<Option<Source>, Error> {
        let bytes = match self.host.read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error(format!("cannot read {}: {error}", path.display()))),
        };
        self.files += 1;
        self.bytes += bytes.len();
        if self.files > MAX_FILES {
            return Err(too_many_files());
        } else if self.bytes > MAX_BYTES {
            return Err(Error(format!("the files of a pack and its dependencies can have {} MiB", MAX_BYTES >> 20)));
        }
        Ok(Some(Source::from_bytes(path.display().to_string(), &bytes)?))
    }
}

fn too_many_files() -> Error {
    Error(format!("a pack and its dependencies can have {MAX_FILES} files"))
}
