//! A job that is registered, stopped and purged. Its version counts the writes, so it also shows a lost or repeated
//! write that was overwritten before any read.

use anyhow::Result;
use orch_model::seed::Seed;
use serde_json::json;

use super::{Model, Request, number};
use crate::api::text;
use crate::http::Response;
use crate::jobs;

/// The garbage collector is not modelled: it removes a stopped job only after four hours.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Job(Option<JobVersion>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct JobVersion {
    /// Each registration has a value of its own in the metadata.
    pub(super) value: u64,
    pub(super) version: u64,
    pub(super) is_stopped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobInput {
    Read,
    Register(u64),
    Stop,
    Purge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobOutput {
    Found(JobVersion),
    Written,
    Absent,
}

impl Model for Job {
    type Input = JobInput;
    type Output = JobOutput;

    const KIND: &str = "job";
    const READ: JobInput = JobInput::Read;

    fn step(&self, input: JobInput, output: Option<JobOutput>) -> Option<Self> {
        let version = self.0.map_or(0, |job| job.version + 1);
        let (next, expected) = match (input, self.0) {
            (JobInput::Register(value), _) => {
                (Some(JobVersion { value, version, is_stopped: false }), JobOutput::Written)
            }
            (JobInput::Read | JobInput::Stop | JobInput::Purge, None) => (None, JobOutput::Absent),
            (JobInput::Read, Some(job)) => (Some(job), JobOutput::Found(job)),
            (JobInput::Stop, Some(job)) if job.is_stopped => (Some(job), JobOutput::Written),
            (JobInput::Stop, Some(job)) => (Some(JobVersion { version, is_stopped: true, ..job }), JobOutput::Written),
            (JobInput::Purge, Some(_)) => (None, JobOutput::Written),
        };
        output.is_none_or(|output| output == expected).then_some(Self(next))
    }

    fn choose_write(random: &mut Seed, _: impl Iterator<Item = (JobInput, Option<JobOutput>)>) -> JobInput {
        match random.below(10) {
            0 => JobInput::Purge,
            1..=3 => JobInput::Stop,
            _ => JobInput::Register(random.next_u64()),
        }
    }

    fn request(name: &str, input: JobInput) -> Request {
        let path = format!("/v1/job/{name}");
        match input {
            JobInput::Read => Request { method: "GET", path, body: None },
            JobInput::Stop => Request { method: "DELETE", path, body: None },
            JobInput::Purge => Request { method: "DELETE", path: format!("{path}?purge=true"), body: None },
            JobInput::Register(value) => {
                let mut job = jobs::unplaceable(name);
                job["Meta"] = json!({ "value": value.to_string() });
                Request { method: "PUT", path, body: Some(json!({ "Job": job })) }
            }
        }
    }

    fn output(input: JobInput, response: &Response) -> Result<JobOutput> {
        if input == JobInput::Read && response.status == 404 {
            return Ok(JobOutput::Absent);
        }
        let body = response.json()?;
        if input != JobInput::Read {
            // Stopping an absent job succeeds, without an evaluation.
            return Ok(if text(&body["EvalID"]).is_empty() { JobOutput::Absent } else { JobOutput::Written });
        }
        let value = number(&body["Meta"]["value"])?;
        let version = number(&body["Version"])?;
        Ok(JobOutput::Found(JobVersion { value, version, is_stopped: body["Stop"] == true }))
    }
}
