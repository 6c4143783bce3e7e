//! State of one rendering, which all template functions get: limits and `scratch`.

use std::time::{Duration, Instant};

use crate::value::{Entries, EvalError};

/// Limits of one rendering. Exceeding one is an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of the output, of each string and of each file that is read, in bytes.
    pub output: usize,
    /// Maximum size of all values that functions create, in bytes. Freed values still count.
    pub values: usize,
    /// Maximum number of steps: actions, function calls and loop iterations.
    pub steps: u64,
    /// Maximum duration.
    pub time: Duration,
}

impl Default for Limits {
    /// 16 MiB of output, 256 MiB of values, five million steps, ten seconds.
    fn default() -> Self {
        Self { output: 16 << 20, values: 256 << 20, steps: 5_000_000, time: Duration::from_secs(10) }
    }
}

/// State of one rendering: consumed resources and the values in `scratch`.
#[derive(Debug)]
pub struct RenderContext {
    limits: Limits,
    began: Instant,
    steps: u64,
    values: usize,
    pub(crate) scratch: Entries,
}

/// Reading the clock at each step would be slow.
const STEPS_PER_TIME_CHECK: u64 = 64;

impl RenderContext {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, began: Instant::now(), steps: 0, values: 0, scratch: Entries::new() }
    }

    /// The limits of this rendering.
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// What is left of the limits, for a template that this one renders.
    pub fn limits_left(&self) -> Limits {
        Limits {
            output: self.limits.output,
            values: self.values_left(),
            steps: self.limits.steps.saturating_sub(self.steps),
            time: self.limits.time.saturating_sub(self.began.elapsed()),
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
    pub fn check_time(&self) -> Result<(), EvalError> {
        if self.began.elapsed() > self.limits.time {
            return Err(format!("the template exceeds its time limit of {:?}", self.limits.time).into());
        }
        Ok(())
    }

    /// Counts bytes of new values. Called before they are allocated.
    pub fn allocate(&mut self, bytes: usize) -> Result<(), EvalError> {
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
}
