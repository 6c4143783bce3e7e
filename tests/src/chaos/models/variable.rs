//! A variable: a register with check-and-set. Each write has a value of its own.

use anyhow::Result;
use orch_model::seed::Seed;
use serde_json::json;

use super::{Model, Request, number};
use crate::http::Response;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Variable {
    value: Option<u64>,
    /// `ModifyIndex` of the value, once a response has shown it. A write that is applied twice has two.
    index: Option<u64>,
}

/// A value with its `ModifyIndex`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(super) value: u64,
    pub(super) index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VariableInput {
    Read,
    Put(u64),
    /// Without a revision, the variable must be absent.
    CheckAndSet(Option<Revision>, u64),
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VariableOutput {
    /// The variable after the operation.
    Stored(Option<Revision>),
    Conflict,
}

impl Variable {
    fn is_at(&self, revision: Option<Revision>) -> bool {
        self.value == revision.map(|revision| revision.value)
            && self.index.zip(revision).is_none_or(|(index, revision)| index == revision.index)
    }
}

impl Model for Variable {
    type Input = VariableInput;
    type Output = VariableOutput;

    const KIND: &str = "variable";
    const READ: VariableInput = VariableInput::Read;

    fn step(&self, input: VariableInput, output: Option<VariableOutput>) -> Option<Self> {
        let next = match input {
            VariableInput::CheckAndSet(expected, _) if !self.is_at(expected) => {
                return output.is_none_or(|output| output == VariableOutput::Conflict).then(|| self.clone());
            }
            VariableInput::Put(value) | VariableInput::CheckAndSet(_, value) => {
                Self { value: Some(value), index: None }
            }
            VariableInput::Delete => Self::default(),
            VariableInput::Read => self.clone(),
        };
        match output {
            Some(VariableOutput::Stored(shown)) => {
                next.is_at(shown).then(|| Self { index: shown.map(|revision| revision.index), ..next })
            }
            Some(VariableOutput::Conflict) => None,
            None => Some(next),
        }
    }

    fn choose_write(
        random: &mut Seed,
        earlier: impl Iterator<Item = (VariableInput, Option<VariableOutput>)>,
    ) -> VariableInput {
        let mut shown = earlier.filter_map(|(_, output)| match output? {
            VariableOutput::Stored(revision) => Some(revision),
            VariableOutput::Conflict => None,
        });
        match random.below(7) {
            0 => VariableInput::Delete,
            1 | 2 => VariableInput::CheckAndSet(shown.next().flatten(), random.next_u64()),
            // Mostly outdated.
            3 => VariableInput::CheckAndSet(shown.nth(3).flatten(), random.next_u64()),
            _ => VariableInput::Put(random.next_u64()),
        }
    }

    fn request(name: &str, input: VariableInput) -> Request {
        let path = format!("/v1/var/{name}");
        let body = |value: u64| Some(json!({ "Items": { "value": value.to_string() } }));
        match input {
            VariableInput::Read => Request { method: "GET", path, body: None },
            VariableInput::Delete => Request { method: "DELETE", path, body: None },
            VariableInput::Put(value) => Request { method: "PUT", path, body: body(value) },
            VariableInput::CheckAndSet(expected, value) => {
                let index = expected.map_or(0, |revision| revision.index);
                Request { method: "PUT", path: format!("{path}?cas={index}"), body: body(value) }
            }
        }
    }

    fn output(input: VariableInput, response: &Response) -> Result<VariableOutput> {
        if matches!((input, response.status), (VariableInput::Read, 404) | (VariableInput::Delete, 204)) {
            return Ok(VariableOutput::Stored(None));
        }
        if response.status == 409 {
            return Ok(VariableOutput::Conflict);
        }
        let variable = response.json()?;
        let value = number(&variable["Items"]["value"])?;
        let index = number(&variable["ModifyIndex"])?;
        Ok(VariableOutput::Stored(Some(Revision { value, index })))
    }
}
