//! State of one rendering, which all template functions get: limits, dependencies and `scratch`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::path::Path;
use std::time::Instant;

use crate::data::{DataSource, Dependency, Fingerprint, Lookup};
use crate::sandbox::{FileStamp, Sandbox};
use crate::template::Limits;
use crate::value::{Entries, EvalError, Value};

/// State of one rendering: consumed resources, dependencies and the values in `scratch`.
pub(crate) struct RenderContext<'a> {
    pub(crate) data: &'a dyn DataSource,
    sandbox: &'a Sandbox,
    limits: Limits,
    began: Instant,
    steps: u64,
    values: usize,
    /// The files that the template has read so far; `None` for missing ones.
    pub(crate) files: BTreeMap<String, Option<FileStamp>>,
    /// Everything else that it has read.
    pub(crate) lookups: BTreeMap<Dependency, Fingerprint>,
    pub(crate) missing: BTreeSet<Dependency>,
    pub(crate) scratch: Entries,
}

/// Reading the clock at each step would be slow.
const STEPS_PER_TIME_CHECK: u64 = 64;

impl<'a> RenderContext<'a> {
    pub(crate) fn new(data: &'a dyn DataSource, sandbox: &'a Sandbox, limits: Limits) -> Self {
        Self {
            data,
            sandbox,
            limits,
            began: Instant::now(),
            steps: 0,
            values: 0,
            files: BTreeMap::new(),
            lookups: BTreeMap::new(),
            missing: BTreeSet::new(),
            scratch: Entries::new(),
        }
    }

    /// Counts a step. Fails once the template has used up its steps or its time.
    pub(crate) fn count_step(&mut self) -> Result<(), EvalError> {
        self.steps += 1;
        if self.steps > self.limits.steps {
            return Err(format!("the template exceeds its limit of {} steps", self.limits.steps).into());
        }
        if self.steps.is_multiple_of(STEPS_PER_TIME_CHECK) {
            return self.check_time();
        }
        Ok(())
    }

    /// Fails once the template has used up its time. Functions that are slow by themselves call it.
    pub(crate) fn check_time(&self) -> Result<(), EvalError> {
        if self.began.elapsed() > self.limits.time {
            return Err(format!("the template exceeds its time limit of {:?}", self.limits.time).into());
        }
        Ok(())
    }

    /// Counts bytes of new values. Called before they are allocated.
    pub(crate) fn allocate(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.values = self.values.saturating_add(bytes);
        if self.values > self.limits.values {
            return Err(format!("the values of the template exceed {} MiB", self.limits.values >> 20).into());
        }
        Ok(())
    }

    /// Bytes of values that the template may still create.
    pub(crate) const fn values_left(&self) -> usize {
        self.limits.values.saturating_sub(self.values)
    }

    /// Fails if a string of so many bytes is too large. Called before it is allocated.
    pub(crate) fn check_text_size(&self, bytes: usize) -> Result<(), EvalError> {
        if bytes > self.limits.output {
            return Err(format!("a string exceeds {} MiB", self.limits.output >> 20).into());
        }
        Ok(())
    }

    /// Fails if the output has become too large.
    pub(crate) fn check_output_size(&self, bytes: usize) -> Result<(), EvalError> {
        if bytes > self.limits.output {
            return Err(format!("the output exceeds {} MiB", self.limits.output >> 20).into());
        }
        Ok(())
    }

    /// Reads a file and records it as a dependency. A missing file reads as empty.
    pub(crate) fn read_file(&mut self, path: &str) -> Result<Value, EvalError> {
        match self.sandbox.read(Path::new(path), self.limits.output)? {
            Some((content, stamp)) => {
                self.files.insert(path.to_owned(), Some(stamp));
                Ok(Value::bytes(content))
            }
            None => {
                self.files.insert(path.to_owned(), None);
                self.missing.insert(Dependency::File(path.to_owned()));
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
        self.lookups.entry(dependency.clone()).or_insert_with(|| lookup.fingerprint());
        match lookup {
            Lookup::Found(value) => Ok(Some(value)),
            Lookup::Missing => {
                self.missing.insert(dependency);
                Ok(None)
            }
            Lookup::Unavailable(reason) => Err(reason.into()),
        }
    }
}
