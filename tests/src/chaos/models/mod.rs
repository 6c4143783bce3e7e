//! Sequential models of the objects that users share, and the HTTP requests for their operations.

mod job;
mod lock;
#[cfg(test)]
mod tests;
mod variable;

use std::fmt::Debug;
use std::hash::Hash;

use anyhow::{Context as _, Result};
use orch_model::seed::Seed;
use serde_json::Value;

pub(super) use self::job::Job;
pub(super) use self::lock::Lock;
pub(super) use self::variable::Variable;
use crate::http::Response;

/// The state of one object, as a single server without faults would keep it. The default is an absent object.
pub(super) trait Model: Debug + Clone + Default + Eq + Hash + Send + Sync + 'static {
    type Input: Debug + Copy + PartialEq + Send + Sync;
    type Output: Debug + Copy + Send + Sync;

    /// Prefix of the objects' names.
    const KIND: &str;
    /// The only operation that never changes the object.
    const READ: Self::Input;

    /// The state after an operation, or `None` if the operation cannot have this output in this state.
    ///
    /// An operation with an unknown output must be possible in every state.
    fn step(&self, input: Self::Input, output: Option<Self::Output>) -> Option<Self>;

    /// A random write. `earlier` has the operations of all users on the object, the latest first.
    fn choose_write(
        random: &mut Seed,
        earlier: impl Iterator<Item = (Self::Input, Option<Self::Output>)>,
    ) -> Self::Input;

    fn request(name: &str, input: Self::Input) -> Request;

    /// Fails for a response that the operation never has.
    fn output(input: Self::Input, response: &Response) -> Result<Self::Output>;
}

pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: Option<Value>,
}

/// A JSON number, or one in a string.
fn number(value: &Value) -> Result<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).with_context(|| format!("{value} is not a number"))
}
