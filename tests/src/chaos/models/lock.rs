//! The lock of a variable. Each attempt to acquire it has an ID of its own.

use anyhow::Result;
use orch_model::seed::Seed;
use serde_json::json;
use uuid::Uuid;

use super::{Model, Request, number};
use crate::http::Response;

/// Longer than a run. If a lock could expire, the model would have to accept a second holder.
const TTL: &str = "24h";

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lock {
    holder: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockInput {
    Read,
    Acquire(u64),
    Renew(u64),
    Release(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockOutput {
    Holder(Option<u64>),
    Granted,
    Refused,
}

impl Model for Lock {
    type Input = LockInput;
    type Output = LockOutput;

    const KIND: &str = "lock";
    const READ: LockInput = LockInput::Read;

    fn step(&self, input: LockInput, output: Option<LockOutput>) -> Option<Self> {
        let (holder, expected) = match input {
            LockInput::Read => (self.holder, LockOutput::Holder(self.holder)),
            LockInput::Acquire(id) if self.holder.is_none() => (Some(id), LockOutput::Granted),
            LockInput::Renew(id) if self.holder == Some(id) => (Some(id), LockOutput::Granted),
            LockInput::Release(id) if self.holder == Some(id) => (None, LockOutput::Granted),
            LockInput::Acquire(_) | LockInput::Renew(_) | LockInput::Release(_) => (self.holder, LockOutput::Refused),
        };
        output.is_none_or(|output| output == expected).then_some(Self { holder })
    }

    fn choose_write(
        random: &mut Seed,
        mut earlier: impl Iterator<Item = (LockInput, Option<LockOutput>)>,
    ) -> LockInput {
        // Any user may act for the last known holder, so the lock keeps moving while one of them is cut off.
        let holder = earlier.find_map(|(input, output)| match output? {
            LockOutput::Holder(holder) => holder,
            LockOutput::Granted if let LockInput::Acquire(id) = input => Some(id),
            LockOutput::Granted | LockOutput::Refused => None,
        });
        match (holder, random.below(6)) {
            (Some(id), 0) => LockInput::Renew(id),
            (Some(id), 1 | 2) => LockInput::Release(id),
            _ => LockInput::Acquire(random.next_u64()),
        }
    }

    fn request(name: &str, input: LockInput) -> Request {
        let path = format!("/v1/var/{name}");
        let (action, id) = match input {
            LockInput::Read => return Request { method: "GET", path, body: None },
            LockInput::Acquire(id) => ("acquire", id),
            LockInput::Renew(id) => ("renew", id),
            LockInput::Release(id) => ("release", id),
        };
        let mut body = json!({ "Lock": { "ID": Uuid::from_u128(id.into()).to_string(), "TTL": TTL } });
        if input == LockInput::Acquire(id) {
            // Reads hide the ID of a lock.
            body["Items"] = json!({ "holder": id.to_string() });
        }
        Request { method: "PUT", path: format!("{path}?lock-{action}"), body: Some(body) }
    }

    fn output(input: LockInput, response: &Response) -> Result<LockOutput> {
        match response.status {
            404 if input == LockInput::Read => Ok(LockOutput::Holder(None)),
            409 => Ok(LockOutput::Refused),
            _ if input == LockInput::Read => {
                let variable = response.json()?;
                let holder = number(&variable["Items"]["holder"])?;
                Ok(LockOutput::Holder(variable["Lock"].is_object().then_some(holder)))
            }
            _ => response.json().map(|_| LockOutput::Granted),
        }
    }
}
