//! The search for words in the list of jobs.

use std::collections::BTreeSet;

use orch_api::why::JobHealth;
use orch_model::Job;

use crate::error::Error;
use crate::limits;

/// Words that a job must all contain, in any letter case.
pub(super) struct SearchWords(Vec<Word>);

struct Word {
    text: String,
    /// The states whose names contain the word.
    healths: Vec<JobHealth>,
}

impl SearchWords {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        if text.len() > limits::JOB_SEARCH_BYTES {
            let bytes = text.len();
            let limit = limits::JOB_SEARCH_BYTES;
            return Err(Error::invalid(format!("search of {bytes} bytes is longer than {limit}")));
        }
        let word = |text: String| {
            let healths = JobHealth::ALL.into_iter().filter(|health| health.to_string().contains(&text)).collect();
            Word { text, healths }
        };
        let words: BTreeSet<_> = text.split_whitespace().map(str::to_lowercase).collect();
        Ok(Self(words.into_iter().map(word).collect()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the job matches. Without `health`, whether it does so whatever its health is.
    pub(super) fn matches(&self, job: &Job, health: Option<JobHealth>) -> bool {
        self.all(job, |healths| health.is_some_and(|health| healths.contains(&health)))
    }

    /// Whether the job's health could make it match.
    pub(super) fn may_match(&self, job: &Job) -> bool {
        self.all(job, |healths| !healths.is_empty())
    }

    fn all(&self, job: &Job, has_health: impl Fn(&[JobHealth]) -> bool) -> bool {
        if self.is_empty() {
            return true;
        }
        let text = format!("{} {} {} {}", job.id, job.name, job.namespace, job.r#type).to_lowercase();
        self.0.iter().all(|word| text.contains(&word.text) || has_health(&word.healths))
    }
}
