//! The order of the list of jobs, and its pages.

use std::cmp::{Ordering, Reverse};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use orch_model::Timestamp;
use orch_state::State;

use super::row::ListedJob;
use crate::error::Error;
use crate::list::Page;
use crate::list::natural_order::Natural;
use crate::protocol::params::Read;

/// An order of jobs. Equal ones are ordered by name, namespace and ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    /// Highest `ModifyIndex` first.
    Modified,
    Name,
    /// Worst first. The jobs must have been explained.
    Health,
    /// Newest version first.
    Changed,
    Running,
    Restarts,
    /// Most used first. The jobs must have been measured.
    Cpu,
    Memory,
}

/// The place of a job in an order: a number of which the highest comes first, then name, namespace and ID.
type Position<'j> = (Reverse<u64>, [Natural<'j>; 3]);

impl Sort {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        match text {
            "" => Ok(Self::Modified),
            "name" => Ok(Self::Name),
            "health" => Ok(Self::Health),
            "changed" => Ok(Self::Changed),
            "running" => Ok(Self::Running),
            "restarts" => Ok(Self::Restarts),
            "cpu" => Ok(Self::Cpu),
            "memory" => Ok(Self::Memory),
            _ => Err(Error::invalid(format!(
                "Invalid sort {text:?}: use name, health, changed, running, restarts, cpu or memory"
            ))),
        }
    }

    fn position<'j>(self, state: &State, listed: &ListedJob<'j>, now: Timestamp) -> Position<'j> {
        let job = &listed.row.job;
        let rank = match self {
            Self::Modified => listed.row.modify_index.0,
            Self::Name => 0,
            Self::Health => listed.health().map_or(0, |health| health as u64),
            Self::Changed => job.submit_time.0.try_into().unwrap_or(0),
            Self::Running => listed.counts(state).running,
            Self::Restarts => listed.restarts(state, now),
            Self::Cpu => listed.used.mhz,
            Self::Memory => listed.used.bytes,
        };
        (Reverse(rank), [job.name.as_str(), job.namespace.as_str(), job.id.as_str()].map(Natural))
    }

    /// The page of `jobs` that `read` asks for.
    pub(super) fn page<'j>(
        self,
        state: &State,
        read: &Read,
        jobs: Vec<ListedJob<'j>>,
        now: Timestamp,
    ) -> Result<Page<ListedJob<'j>>, Error> {
        let directed = |order: Ordering| if read.reverse { order.reverse() } else { order };
        let mut jobs: Vec<_> = jobs.into_iter().map(|job| (self.position(state, &job, now), job)).collect();
        if !read.next_token.is_empty() {
            let token = Token::parse(&read.next_token)
                .ok_or_else(|| Error::invalid("Invalid next_token: use X-Nomad-NextToken of the previous page"))?;
            jobs.retain(|(position, _)| directed(token.compare(position)).is_ge());
        }
        jobs.sort_unstable_by(|(left, _), (right, _)| directed(left.cmp(right)));
        let size = if read.per_page == 0 { jobs.len() } else { read.per_page };
        let next_token = jobs.get(size).map(|((Reverse(rank), names), _)| {
            // Nomad's token is the index alone, which is only exact between jobs with different indexes.
            let is_unique = jobs[size - 1].0.0 != Reverse(*rank);
            let names = names.map(|name| BASE64_URL_SAFE_NO_PAD.encode(name.0));
            if self == Self::Modified && is_unique { rank.to_string() } else { format!("{rank}.{}", names.join(".")) }
        });
        Ok(Page { items: jobs.into_iter().take(size).map(|(_, job)| job).collect(), next_token })
    }
}

/// The position at which a page begins.
struct Token {
    rank: u64,
    /// Empty if the page begins with all jobs of the rank.
    names: Vec<String>,
}

impl Token {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let rank = parts.next()?.parse().ok()?;
        let decode = |part| String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        Some(Self { rank, names: parts.map(decode).collect::<Option<_>>()? })
    }

    /// Whether `position` is before, at or after the token.
    fn compare(&self, (rank, names): &Position<'_>) -> Ordering {
        let by_names = || names.iter().copied().take(self.names.len()).cmp(self.names.iter().map(|name| Natural(name)));
        rank.cmp(&Reverse(self.rank)).then_with(by_names)
    }
}
