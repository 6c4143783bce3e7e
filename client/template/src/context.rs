//! The data that the functions of tasks read, and the record of their reads.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::path::Path;

use orch_go_template::{EvalError, RenderContext, Value};

use crate::data::{DataSource, Dependency, Fingerprint, Lookup};
use crate::sandbox::{FileStamp, Sandbox};

/// The dependencies of one rendering.
#[derive(Default)]
pub(crate) struct Reads {
    /// The files that the template has read so far; `None` for missing ones.
    pub(crate) files: BTreeMap<String, Option<FileStamp>>,
    /// Everything else that it has read.
    pub(crate) lookups: BTreeMap<Dependency, Fingerprint>,
    pub(crate) missing: BTreeSet<Dependency>,
}

/// The first argument of each function of tasks.
pub(crate) struct TaskContext<'a> {
    pub(crate) data: &'a dyn DataSource,
    pub(crate) sandbox: &'a Sandbox,
    pub(crate) reads: &'a mut Reads,
    pub(crate) render: &'a mut RenderContext,
}

impl TaskContext<'_> {
    /// Reads a file and records it as a dependency. A missing file reads as empty.
    pub(crate) fn read_file(&mut self, path: &str) -> Result<Value, EvalError> {
        match self.sandbox.read(Path::new(path), self.render.limits().output)? {
            Some((content, stamp)) => {
                self.reads.files.insert(path.to_owned(), Some(stamp));
                Ok(Value::bytes(content))
            }
            None => {
                self.reads.files.insert(path.to_owned(), None);
                self.reads.missing.insert(Dependency::File(path.to_owned()));
                Ok(Value::text(""))
            }
        }
    }

    /// Records a dependency and unwraps its value; `None` while it is missing.
    pub(crate) fn resolve<T: Hash>(
        &mut self,
        dependency: Dependency,
        lookup: Lookup<T>,
    ) -> Result<Option<T>, EvalError> {
        // The first result counts: if the data changes during the rendering, another rendering must follow.
        self.reads.lookups.entry(dependency.clone()).or_insert_with(|| lookup.fingerprint());
        match lookup {
            Lookup::Found(value) => Ok(Some(value)),
            Lookup::Missing => {
                self.reads.missing.insert(dependency);
                Ok(None)
            }
            Lookup::Unavailable(reason) => Err(reason.into()),
        }
    }
}
