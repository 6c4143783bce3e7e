//! The files that one command reads, within its limits.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use orch_documents::tree::{self, Budget, Content, Node, Position};
use orch_hcl::Source;
use orch_import::{Place, Problem};

use super::interpolate::{Lookup, interpolate};

const MAX_BYTES: usize = 16 << 20;
const MAX_TREE_BYTES: usize = 64 << 20;
const MAX_WARNINGS: usize = 100;

/// The file system, as far as a project reads it.
pub trait Files {
    /// The content of a file, or its first `max_bytes`. The path is absolute, or `-` for standard input.
    ///
    /// # Errors
    /// `NotFound` for a file that does not exist.
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>>;

    /// The file `path`, or the first `max_files` files below the directory `path`, in the order of their paths.
    ///
    /// # Errors
    /// Also for a link that leads out of the directory `within`.
    fn list(&self, path: &Path, within: &Path, max_files: usize) -> io::Result<Vec<ListedFile>>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedFile {
    pub path: PathBuf,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

pub(super) struct Inputs<'a> {
    files: &'a dyn Files,
    /// Messages name the files below it by their relative paths.
    names_from: &'a Path,
    numbers: BTreeMap<PathBuf, usize>,
    peeked: BTreeMap<usize, Vec<Node>>,
    bytes_left: usize,
    budget: Budget,
    pub(super) unset_variables: BTreeSet<String>,
    pub(super) sources: Vec<Source>,
    pub(super) warnings: Vec<Problem>,
}

impl<'a> Inputs<'a> {
    pub(super) fn new(files: &'a dyn Files, names_from: &'a Path) -> Self {
        Self {
            files,
            names_from,
            numbers: BTreeMap::new(),
            peeked: BTreeMap::new(),
            bytes_left: MAX_BYTES,
            budget: Budget::new(MAX_TREE_BYTES),
            unset_variables: BTreeSet::new(),
            sources: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Reads a file once, and returns its number. `named_at` is the key that asks for it.
    pub(super) fn open(&mut self, path: &Path, named_at: Option<Place>) -> Result<usize, Problem> {
        let missing = format!("{} does not exist, or is no file", self.name(path));
        self.open_if_present(path, named_at)?.ok_or(Problem { place: named_at, ..Problem::general(missing) })
    }

    pub(super) fn open_if_present(&mut self, path: &Path, named_at: Option<Place>) -> Result<Option<usize>, Problem> {
        if let Some(number) = self.numbers.get(path) {
            return Ok(Some(*number));
        }
        let name = self.name(path);
        let problem = |message: String| Problem { place: named_at, ..Problem::general(message) };
        let bytes = match self.files.read(path, self.bytes_left + 1) {
            Ok(bytes) => bytes,
            // A directory `.env` is a virtual environment of Python.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => return Ok(None),
            Err(error) => return Err(problem(format!("cannot read {name}: {error}"))),
        };
        let too_large = || problem(format!("with {name}, the files are larger than {} MiB", MAX_BYTES >> 20));
        self.bytes_left = self.bytes_left.checked_sub(bytes.len()).ok_or_else(too_large)?;
        let number = self.sources.len();
        match Source::from_bytes(&name, &bytes) {
            Ok(source) => self.sources.push(source),
            Err(diagnostic) => {
                self.sources.push(Source::new(name, String::from_utf8_lossy(&bytes)));
                let position = Position { line: diagnostic.line, column: diagnostic.column, length: 1 };
                let problem = Problem::at(Place { file: number, position }, diagnostic.message);
                return Err(Problem { help: diagnostic.help, ..problem });
            }
        }
        self.numbers.insert(path.to_owned(), number);
        Ok(Some(number))
    }

    pub(super) fn name(&self, path: &Path) -> String {
        if path == Path::new("-") {
            return "<stdin>".to_owned();
        }
        path.strip_prefix(self.names_from).unwrap_or(path).display().to_string()
    }

    pub(super) fn text(&self, file: usize) -> &str {
        self.sources[file].text()
    }

    /// The documents of a YAML file, not yet interpolated.
    pub(super) fn documents(&mut self, file: usize) -> Result<Vec<Node>, Problem> {
        let documents = self.peeked.remove(&file);
        documents.map_or_else(|| self.parse(file), Ok)
    }

    /// Like [`Self::documents`], whose next call gets these documents instead of parsing the file again.
    pub(super) fn peek(&mut self, file: usize) -> Result<&[Node], Problem> {
        let documents = self.documents(file)?;
        Ok(self.peeked.entry(file).or_insert(documents))
    }

    fn parse(&mut self, file: usize) -> Result<Vec<Node>, Problem> {
        self.charge_reading(file)?;
        let documents = tree::read(self.sources[file].text(), &mut self.budget);
        documents.map_err(|error| Problem::at(Place { file, position: error.position }, error.message))
    }

    /// Accounts for a pass over a file. Many services may name one file, and comments cost time but no memory.
    pub(super) fn charge_reading(&mut self, file: usize) -> Result<(), Problem> {
        let start = Place { file, position: Position { line: 1, column: 1, length: 1 } };
        self.spend(self.text(file).len(), start)
    }

    /// Replaces the variables in all values below `node`. Keys stay as they are.
    pub(super) fn interpolate_tree(&mut self, node: &mut Node, file: usize, lookup: Lookup<'_>) -> Result<(), Problem> {
        match &mut node.content {
            Content::Plain(text) | Content::Text(text) if text.contains('$') => {
                node.content =
                    Content::Text(self.interpolate(text, lookup, Place { file, position: node.position })?);
                Ok(())
            }
            Content::Plain(_) | Content::Text(_) => Ok(()),
            Content::List(nodes) => nodes.iter_mut().try_for_each(|node| self.interpolate_tree(node, file, lookup)),
            Content::Map(entries) => {
                entries.values_mut().try_for_each(|node| self.interpolate_tree(node, file, lookup))
            }
        }
    }

    pub(super) fn interpolate(&mut self, template: &str, lookup: Lookup<'_>, place: Place) -> Result<String, Problem> {
        let result = interpolate(template, lookup, &mut self.budget).map_err(|message| Problem::at(place, message))?;
        for name in result.unset {
            let warning = Problem::at(place, format!("the variable {name} is not set, so it is empty here"));
            if self.unset_variables.insert(name) {
                self.warn(warning);
            }
        }
        Ok(result.text)
    }

    pub(super) fn spend(&mut self, bytes: usize, place: Place) -> Result<(), Problem> {
        self.budget.spend(bytes).map_err(|message| Problem::at(place, message))
    }

    /// An anchor that many services use gives its warnings once.
    pub(super) fn warn(&mut self, warning: Problem) {
        if self.warnings.len() < MAX_WARNINGS && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}
