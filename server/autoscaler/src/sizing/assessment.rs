//! Compares the usage of one resource of a task with its reservation.

use std::collections::BTreeMap;

use orch_model::driver::Isolation;
use orch_model::job::Task;
use orch_model::scaling::{SizingPolicy, Statistic};
use orch_model::seed::Seed;
use orch_model::sizing::{Histogram, OomKill, Recommendation, Resource};
use orch_model::{Job, Nanos, Timestamp};
use orch_state::RecommendationRow;
use orch_state::commands::ChangeRecommendations;

use super::LargestNode;
use crate::group::POLICY_ID;

/// How long a task is measured before it is called oversized.
pub(super) const HINT_AFTER: Nanos = Nanos::from_secs(60);

/// Reservations up to so many MHz or MiB are never called oversized: there is little to gain.
const SMALL_RESERVATION: u32 = 100;

/// Headroom that is added to the measured usage.
const HEADROOM_PERCENT: u32 = 15;

/// Added to the limit at which a task was killed. The task's real need is unknown.
const OOM_PERCENT: u32 = 50;

/// A smaller change is worth neither a deployment nor an entry in the log. It is less than the headroom.
const TOLERANCE_PERCENT: u32 = 10;

/// How far a value must move before a dismissed recommendation returns.
const DISMISSAL_PERCENT: u32 = 25;

/// The facts about one resource of a task. Amounts are in MHz or MiB.
#[derive(Debug)]
pub struct Assessment<'s> {
    pub(super) job: &'s Job,
    pub group: &'s str,
    pub task: &'s Task,
    pub resource: Resource,
    pub reserved: u32,
    pub usage: Histogram,
    /// The high-water mark of memory, with the page cache; `None` for CPU.
    pub(super) peak: Option<u32>,
    pub observed: Nanos,
    /// Always `None` for CPU.
    pub(super) oom_kill: Option<OomKill>,
    pub(super) memory_limit: u32,
    /// Nodes that run the task and have not answered.
    pub(super) silent_nodes: usize,
    /// Only known for a task with a policy.
    pub(super) largest_node: Option<LargestNode>,
    pub stored: Option<&'s RecommendationRow>,
    pub(super) now: Timestamp,
}

/// What to do with the stored recommendation.
enum RecommendationAction {
    Keep,
    Withdraw,
    Recommend { value: u32, reason: String },
}

impl Assessment<'_> {
    /// A remark on a task that was killed at its present limit, or uses a tenth of its reservation. It needs no policy.
    pub fn hint(&self) -> Option<String> {
        let key = self.resource.key();
        let unit = self.resource.unit();
        let reserved = self.reserved;
        let (value, _) = self.wanted(&SizingPolicy::default_for(self.resource));
        let advice = if self.has_policy() { String::new() } else { format!(": try {key} = {value}") };
        if let Some(kill) = self.unresolved_kill() {
            return Some(format!("was OOM killed at {} MiB, {} ago{advice}", kill.limit_mb, rounded(kill.age)));
        }
        let (used, share) = match self.resource {
            Resource::Cpu => (self.usage.percentile(99.0), "99% of "),
            Resource::Memory => (self.usage.max().max(self.peak.unwrap_or_default()), ""),
        };
        let is_known = self.observed >= HINT_AFTER && self.silent_nodes == 0;
        let is_oversized = reserved > SMALL_RESERVATION && used <= reserved / 10 && value < reserved / 2;
        let period = rounded(self.observed);
        (is_known && is_oversized)
            .then(|| format!("has used at most {used} of {reserved} {unit} for {share}{period}{advice}"))
    }

    /// What the task's policy concludes, or why it waits; `None` without an enabled policy.
    pub fn decision(&self) -> Option<String> {
        self.judge().map(|(_, decision)| decision)
    }

    /// The change that the task's policy asks for. The ID of a new recommendation follows from `seed`.
    pub fn change(&self, seed: &mut Seed) -> Option<ChangeRecommendations> {
        let job = self.job.key();
        let policy = self.resource.policy_of(self.task)?;
        let (value, reason) = match self.judge()?.0 {
            RecommendationAction::Keep => return None,
            RecommendationAction::Withdraw => {
                return Some(ChangeRecommendations::Withdraw { job, id: self.stored?.recommendation.id.clone() });
            }
            RecommendationAction::Recommend { value, reason } => (value, reason),
        };
        let meta = [(POLICY_ID, policy.id_in_task(&job, self.group, &self.task.name)), ("reason", reason)];
        Some(ChangeRecommendations::Put(Box::new(Recommendation {
            id: seed.uuid().to_string(),
            namespace: job.namespace,
            job_id: job.job_id,
            job_version: self.job.version,
            group: self.group.to_owned(),
            task: self.task.name.clone(),
            resource: self.resource,
            value,
            meta: meta.into_iter().map(|(key, text)| (key.to_owned(), text.into())).collect(),
            stats: self.stats(),
            automatic: true,
            ..Recommendation::default()
        })))
    }

    /// Statistics of the usage by their names; empty without samples.
    pub fn stats(&self) -> BTreeMap<String, f64> {
        let shown = [Statistic::Mean, Statistic::Percentile(99.0), Statistic::Max];
        let stats = shown.map(|statistic| (statistic.to_string(), (statistic.of(&self.usage) * 10.0).round() / 10.0));
        stats
            .into_iter()
            .chain([("min".to_owned(), self.usage.min().into())])
            .filter(|_| !self.usage.is_empty())
            .chain(self.peak.filter(|peak| *peak > 0).map(|peak| ("peak".to_owned(), peak.into())))
            .collect()
    }

    /// The usage of a child counts for the policy of its parent.
    fn has_policy(&self) -> bool {
        !self.job.stop
            && self.job.parent_id.is_empty()
            && self.resource.policy_of(self.task).is_some_and(|policy| policy.enabled)
    }

    fn unresolved_kill(&self) -> Option<OomKill> {
        self.oom_kill.filter(|kill| kill.limit_mb >= self.memory_limit)
    }

    fn judge(&self) -> Option<(RecommendationAction, String)> {
        let scaling = self.resource.policy_of(self.task).filter(|_| self.has_policy())?;
        if self.stored.is_some_and(|row| !row.recommendation.automatic) {
            return Some((
                RecommendationAction::Keep,
                "Yields to a recommendation that was submitted through the API".to_owned(),
            ));
        }
        Some(match SizingPolicy::parse(scaling, self.resource) {
            Ok(policy) => self.follow(&policy),
            Err(error) => (RecommendationAction::Withdraw, format!("Is left to a separate autoscaler: {error}")),
        })
    }

    fn follow(&self, policy: &SizingPolicy) -> (RecommendationAction, String) {
        let (value, mut reason) = self.wanted(policy);
        reason.extend(self.shortfall(value).map(|shortfall| format!("; {shortfall}")));
        let is_allowed = |amount: u32| amount == value || (policy.min..=policy.max).contains(&amount);
        let stored = self.stored.filter(|row| is_allowed(row.recommendation.value));
        let keep = if stored.is_some() { RecommendationAction::Keep } else { RecommendationAction::Withdraw };
        if let Some(obstacle) = self.lacking_data(policy, value) {
            return (keep, obstacle);
        }
        let unit = self.resource.unit();
        let is_killed = self.unresolved_kill().is_some();
        // A value at the edge of the tolerance must not make the recommendation flap.
        let tolerance = if stored.is_some() { TOLERANCE_PERCENT / 2 } else { TOLERANCE_PERCENT };
        if value == self.reserved
            || (is_allowed(self.reserved) && !is_killed && is_near(value, self.reserved, tolerance))
        {
            return (RecommendationAction::Withdraw, format!("Keeps {} {unit}: {reason}", self.reserved));
        }
        if let Some(RecommendationRow { recommendation: old, is_dismissed }) = stored {
            let pause = old.submit_time.plus(policy.cooldown).since(self.now);
            if *is_dismissed && is_near(value, old.value, DISMISSAL_PERCENT) {
                return (keep, format!("Does not repeat the dismissed {} {unit}: {reason}", old.value));
            }
            if is_near(value, old.value, TOLERANCE_PERCENT) {
                return (keep, format!("Recommends {} {unit}: {reason}", old.value));
            }
            if policy.cooldown > Nanos::ZERO && pause > Nanos::ZERO && value < old.value {
                return (keep, format!("Wants {value} {unit} after the cooldown, in {}: {reason}", rounded(pause)));
            }
        }
        let decision = format!("Recommends {value} {unit}: {reason}");
        (RecommendationAction::Recommend { value, reason }, decision)
    }

    /// Why no node could run the task with `value`. The value is not capped: less would not be enough.
    fn shortfall(&self, value: u32) -> Option<String> {
        let largest = self.largest_node.filter(|_| value > self.reserved)?;
        let mut group = self.job.group(self.group)?.clone();
        self.resource.reserve(group.tasks.iter_mut().find(|task| task.name == self.task.name)?, value);
        largest.shortfall(&group)
    }

    /// Why the data does not justify `value` yet.
    fn lacking_data(&self, policy: &SizingPolicy, value: u32) -> Option<String> {
        let former = self.stored.map_or(self.reserved, |row| row.recommendation.value);
        if self.silent_nodes > 0 && (value < former || self.usage.is_empty() && self.unresolved_kill().is_none()) {
            return Some(format!(
                "Recommends no decrease while {} of the task's nodes do not report",
                self.silent_nodes
            ));
        }
        let is_early = self.usage.is_empty() || self.observed < policy.evaluate_after;
        (is_early && self.unresolved_kill().is_none()).then(|| {
            format!(
                "Has measured the task for {}; `evaluate_after` is {}",
                rounded(self.observed),
                policy.evaluate_after
            )
        })
    }

    /// The lowest memory that is known to be enough. It is no reason for an increase: the page cache fills any limit.
    fn safe_floor(&self) -> Option<(u32, String)> {
        let peak = self.peak?;
        let period = rounded(self.observed);
        let value = plus(peak, HEADROOM_PERCENT);
        let seen = format!("the peak over {period}, with page cache, is {peak} MiB");
        let reason_to_keep = match self.task.isolation() {
            Some(Isolation::Wasm) => "the limit of a Wasm task also counts memory that it has not touched".to_owned(),
            Some(Isolation::Container) if self.task.may_end(self.job) => {
                "a peak at the end of a container cannot be measured".to_owned()
            }
            _ if value > self.reserved => seen,
            _ => return Some((value, format!("{seen}, plus {HEADROOM_PERCENT}%"))),
        };
        Some((self.reserved, reason_to_keep))
    }

    /// The reservation that the usage calls for, and the reason.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
    fn wanted(&self, policy: &SizingPolicy) -> (u32, String) {
        let unit = self.resource.unit();
        let period = rounded(self.observed);
        let of_usage = policy.statistics.iter().map(|statistic| {
            let used = statistic.of(&self.usage).round() as u32;
            (
                plus(used, HEADROOM_PERCENT),
                format!("{statistic} over {period} is {used} {unit}, plus {HEADROOM_PERCENT}%"),
            )
        });
        let of_peak = self.safe_floor().filter(|_| policy.statistics.contains(&Statistic::Max));
        // A kill also bounds later decreases, unless a higher `memory_max` has taken its cause away.
        let kill = self.unresolved_kill().or(self.oom_kill.filter(|_| self.memory_limit == self.reserved));
        let of_kill = kill.map(|OomKill { limit_mb, .. }| {
            let value = plus(limit_mb, OOM_PERCENT);
            let value = if limit_mb < self.memory_limit { value.min(self.reserved) } else { value };
            (value, format!("the task was OOM killed at {limit_mb} MiB"))
        });
        let (value, reason) =
            of_peak.into_iter().chain(of_usage).chain(of_kill).max_by_key(|(value, _)| *value).unwrap_or_default();
        let bounded = value.clamp(policy.min, policy.max).max(self.resource.minimum_for(self.task));
        match bounded.cmp(&value) {
            std::cmp::Ordering::Less => (bounded, format!("{reason}, but the maximum is {bounded}")),
            std::cmp::Ordering::Equal => (bounded, reason),
            std::cmp::Ordering::Greater => (bounded, format!("{reason}, but the minimum is {bounded}")),
        }
    }
}

fn plus(amount: u32, percent: u32) -> u32 {
    u32::try_from((u64::from(amount) * u64::from(100 + percent)).div_ceil(100)).unwrap_or(u32::MAX)
}

fn is_near(value: u32, base: u32, percent: u32) -> bool {
    u64::from(value.abs_diff(base)) * 100 <= u64::from(base) * u64::from(percent)
}

/// A duration in one unit, such as `90s` or `3h`.
fn rounded(duration: Nanos) -> String {
    match duration.to_std().as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3600),
    }
}
