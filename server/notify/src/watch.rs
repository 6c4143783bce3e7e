//! Decides when a problem has lasted long enough for a message, and when it has been gone long enough for another.
//!
//! A new leader begins with an empty [`Watch`]. That delays messages, and loses none: the announced alerts are in the state.

use std::collections::BTreeMap;

use orch_model::notify::{Alert, MAX_ALERTS, Notifier};
use orch_model::{Nanos, Timestamp};

/// The end of a problem that has come back is awaited this many times as long as its end before.
const PATIENCE_FACTOR: i64 = 5;

/// A problem that returns within this many delays after its end is flapping.
const FLAPPING_DELAYS: i64 = 60;

const LONGEST_PATIENCE: Nanos = Nanos::from_secs(3600);

/// A problem that the surveys have found.
#[derive(Debug, Clone)]
struct Sighting {
    /// As last seen, with the time at which it was first seen.
    alert: Alert,
    last_seen: Timestamp,
    is_present: bool,
    /// Without its pauses. A task that crashes again and again is up in between, and must be reported all the same.
    present_for: Nanos,
    /// Since when it is worse than announced.
    worse_since: Option<Timestamp>,
}

/// What the leader has seen for one notifier.
#[derive(Debug, Clone)]
pub struct Watch {
    began: Timestamp,
    sightings: BTreeMap<String, Sighting>,
    /// When alerts have ended, and how often they had returned.
    recent_ends: BTreeMap<String, (Timestamp, u8)>,
    /// Since when a change is due that waits for others.
    gathering_since: Option<Timestamp>,
    last_message: Timestamp,
}

impl Watch {
    pub const fn new(now: Timestamp) -> Self {
        Self {
            began: now,
            sightings: BTreeMap::new(),
            recent_ends: BTreeMap::new(),
            gathering_since: None,
            last_message: Timestamp::NONE,
        }
    }

    /// Takes the result of a [survey](crate::survey()), and returns the alerts to queue now.
    pub fn observe(&mut self, notifier: &Notifier, problems: &[Alert], now: Timestamp) -> Vec<Alert> {
        let delay = notifier.settings.delay;
        self.update(notifier, problems, now);
        let changes = self.changes(notifier, now);
        if notifier.is_muted(now) || changes.iter().all(|(due, _)| *due > now) {
            self.gathering_since = None;
            return Vec::new();
        }
        // The problems that one event causes appear within some seconds, and belong in one message.
        let gathering_ends = self.gathering_since.get_or_insert(now).plus(Nanos(delay.0 / 4));
        let is_more_coming = changes.iter().any(|(due, _)| now < *due && *due <= gathering_ends);
        if is_more_coming || now.since(self.last_message) < Nanos(delay.0 / 2) {
            return Vec::new();
        }
        self.gathering_since = None;
        self.last_message = now;
        let due: Vec<_> = changes.into_iter().filter(|(due, _)| *due <= now).map(|(_, alert)| alert).collect();
        self.recent_ends
            .extend(due.iter().filter(|alert| alert.has_ended()).map(|alert| (alert.id(), (now, alert.returns))));
        due
    }

    fn update(&mut self, notifier: &Notifier, problems: &[Alert], now: Timestamp) {
        let delay = notifier.settings.delay;
        self.recent_ends.retain(|_, (ended, _)| now.since(*ended).0 / FLAPPING_DELAYS < delay.0);
        self.sightings.retain(|id, sighting| {
            let is_recent = sighting.is_present || now.since(sighting.last_seen) < delay;
            // The scope may have been narrowed.
            notifier.covers(&sighting.alert) && (is_recent || announced(notifier, id).is_some())
        });
        let mut present = BTreeMap::new();
        for problem in problems.iter().filter(|problem| is_reported_by(notifier, problem)) {
            // The worst problem of a subject comes first.
            present.entry(problem.id()).or_insert(problem);
        }
        for (id, sighting) in &mut self.sightings {
            let Some(problem) = present.remove(id) else {
                sighting.is_present = false;
                sighting.worse_since = None;
                continue;
            };
            if sighting.is_present {
                sighting.present_for = Nanos(sighting.present_for.0 + now.since(sighting.last_seen).0.max(0));
            }
            let is_worse = announced(notifier, id).is_some_and(|announced| problem.severity < announced.severity);
            sighting.worse_since = is_worse.then(|| sighting.worse_since.unwrap_or(now));
            sighting.alert = Alert { since: sighting.alert.since, ..problem.clone() };
            sighting.last_seen = now;
            sighting.is_present = true;
        }
        for (id, problem) in present {
            let alert = Alert { since: now, ..problem.clone() };
            let sighting =
                Sighting { alert, last_seen: now, is_present: true, present_for: Nanos::ZERO, worse_since: None };
            self.sightings.insert(id, sighting);
        }
    }

    /// The alerts to queue if all stays as it is, each with its time.
    fn changes(&self, notifier: &Notifier, now: Timestamp) -> Vec<(Timestamp, Alert)> {
        let delay = notifier.settings.delay;
        let mut changes = Vec::new();
        let mut counts = BTreeMap::<&str, usize>::new();
        for (id, alert) in &notifier.alerts {
            *counts.entry(&alert.namespace).or_default() += 1;
            match self.sightings.get(id) {
                _ if alert.has_ended() => {}
                Some(Sighting { worse_since: Some(since), alert: worse, .. }) => {
                    changes.push((
                        since.plus(delay),
                        Alert { since: alert.since, returns: alert.returns, ..worse.clone() },
                    ));
                }
                Some(sighting) if sighting.is_present => {}
                absent => {
                    let ended = absent.map_or(self.began, |sighting| sighting.last_seen);
                    // Another dispatch may have failed since the announcement.
                    let job = absent.map_or(&alert.job, |sighting| &sighting.alert.job).clone();
                    changes.push((ended.plus(patience(delay, alert.returns)), Alert { ended, job, ..alert.clone() }));
                }
            }
        }
        let mut new: Vec<_> = self.sightings.iter().filter(|(id, _)| announced(notifier, id).is_none()).collect();
        new.retain(|(_, sighting)| sighting.is_present || sighting.present_for >= delay);
        new.sort_by_key(|(_, sighting)| (sighting.alert.severity, sighting.alert.since));
        for (id, sighting) in new {
            let count = counts.entry(&sighting.alert.namespace).or_default();
            *count += usize::from(!notifier.alerts.contains_key(id));
            if *count <= MAX_ALERTS || notifier.alerts.contains_key(id) {
                let returns = self.recent_ends.get(id).map_or(0, |(_, returns)| returns.saturating_add(1));
                changes.push((
                    now.plus(Nanos(delay.0 - sighting.present_for.0)),
                    Alert { returns, ..sighting.alert.clone() },
                ));
            }
        }
        changes
    }
}

fn announced<'n>(notifier: &'n Notifier, id: &str) -> Option<&'n Alert> {
    notifier.alerts.get(id).filter(|alert| !alert.has_ended())
}

fn is_reported_by(notifier: &Notifier, problem: &Alert) -> bool {
    let key = &notifier.key;
    let is_own_failure = problem.kind == orch_explain::Severity::FailedNotifier.alert_kind()
        && problem.subject.split_once('/') == Some((key.namespace.as_str(), &key.name));
    !is_own_failure && notifier.covers(problem)
}

/// How long a problem must be gone before its end is reported.
fn patience(delay: Nanos, returns: u8) -> Nanos {
    Nanos(delay.0.saturating_mul(PATIENCE_FACTOR.saturating_pow(returns.into()))).min(LONGEST_PATIENCE)
}

#[cfg(test)]
mod tests {
    use orch_model::notify::NotifierScope;
    use orch_model::testing;

    use super::*;

    fn problem(subject: &str) -> Alert {
        Alert {
            kind: "JobUnhealthy".into(),
            namespace: "default".into(),
            subject: subject.into(),
            severity: 4,
            ..Alert::default()
        }
    }

    /// Surveys every five seconds for `seconds`, and delivers at once. Returns each message with its time.
    fn messages(notifier: &mut Notifier, seconds: i64, problems_at: &dyn Fn(i64) -> Vec<Alert>) -> Vec<(i64, String)> {
        let time = |second| Timestamp(Nanos::from_secs(1_000_000 + second).0);
        let mut watch = Watch::new(time(0));
        let mut messages = Vec::new();
        for second in (0..=seconds).step_by(5) {
            let queued = watch.observe(notifier, &problems_at(second), time(second));
            let named =
                queued.iter().map(|alert| format!("{}{}", if alert.has_ended() { '-' } else { '+' }, alert.subject));
            let text = named.collect::<Vec<_>>().join(" ");
            messages.extend((!text.is_empty()).then_some((second, text)));
            notifier.alerts.extend(queued.into_iter().map(|alert| (alert.id(), alert)));
            notifier.alerts.retain(|_, alert| !alert.has_ended());
        }
        messages
    }

    fn assert_messages(seconds: i64, is_present: impl Fn(i64) -> bool, expected: &[(i64, &str)]) {
        let problems_at = |second| Vec::from_iter(is_present(second).then(|| problem("web")));
        let found = messages(&mut testing::notifier("team"), seconds, &problems_at);
        assert_eq!(found.iter().map(|(second, text)| (*second, text.as_str())).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_problem_is_reported_after_a_minute_and_its_end_after_another() {
        assert_messages(600, |second| second <= 200, &[(60, "+web"), (260, "-web")]);
        assert_messages(600, |second| second < 60, &[]);
        assert_messages(600, |second| second % 100 < 30, &[]);
    }

    #[test]
    fn a_task_that_is_up_between_its_crashes_is_one_message() {
        assert_messages(3600, |second| second % 50 <= 20, &[(120, "+web")]);
    }

    #[test]
    fn a_problem_that_keeps_returning_is_soon_not_ended_any_more() {
        assert_messages(7200, |second| second % 300 <= 100, &[(60, "+web"), (160, "-web"), (360, "+web")]);
    }

    #[test]
    fn problems_that_begin_within_seconds_are_one_message() {
        let starts = [("a", 0), ("b", 5), ("c", 15), ("d", 20)];
        let problems_at =
            |second| starts.iter().filter(|(_, start)| second >= *start).map(|(name, _)| problem(name)).collect();
        let found = messages(&mut testing::notifier("team"), 300, &problems_at);
        assert_eq!(found, [(75, "+a +b +c".to_owned()), (105, "+d".to_owned())]);
    }

    #[test]
    fn a_problem_is_reported_again_only_when_it_is_worse_than_announced() {
        let severity = |second| if (100..200).contains(&second) || second >= 300 { 3 } else { 4 };
        let found = messages(&mut testing::notifier("team"), 600, &|second| {
            vec![Alert { severity: severity(second), ..problem("web") }]
        });
        assert_eq!(found, [(60, "+web".to_owned()), (160, "+web".to_owned())]);
    }

    #[test]
    fn a_new_leader_repeats_nothing_and_reports_an_end_that_it_has_not_seen() {
        let mut notifier = testing::notifier("team");
        messages(&mut notifier, 100, &|_| vec![problem("a"), problem("b")]);
        assert_eq!(messages(&mut notifier, 300, &|_| vec![problem("a")]), [(60, "-b".to_owned())]);
    }

    #[test]
    fn what_still_lasts_after_a_mute_is_reported_then() {
        let mut notifier =
            Notifier { muted_until: Timestamp(Nanos::from_secs(1_000_400).0), ..testing::notifier("team") };
        let problems_at =
            |second| [problem("lasting")].into_iter().chain((second < 200).then(|| problem("passing"))).collect();
        assert_eq!(messages(&mut notifier, 600, &problems_at), [(400, "+lasting".to_owned())]);
    }

    #[test]
    fn a_narrowed_notifier_forgets_what_it_has_seen_of_other_namespaces() {
        let time = |second| Timestamp(Nanos::from_secs(second).0);
        let problems = [Alert { namespace: "other".into(), ..problem("web") }];
        let mut notifier = testing::notifier("team");
        let mut watch = Watch::new(time(1000));
        notifier.settings.scope = NotifierScope::Cluster;
        let counts = [1000, 1060].map(|second| watch.observe(&notifier, &problems, time(second)).len());
        notifier.settings.scope = NotifierScope::Namespace;
        assert_eq!((counts, watch.observe(&notifier, &problems, time(1100))), ([0, 1], Vec::new()));
    }

    #[test]
    fn a_notifier_hears_only_of_its_scope_and_no_namespace_crowds_out_another() {
        let problems_at = |_| {
            let flood =
                (0..2 * MAX_ALERTS).map(|number| Alert { namespace: "other".into(), ..problem(&number.to_string()) });
            let own_failure = Alert { kind: "NotifierFailed".into(), ..problem("default/team") };
            flood.chain([problem("own"), own_failure, Alert { namespace: String::new(), ..problem("node") }]).collect()
        };
        let mut notifier = testing::notifier("team");
        assert_eq!(messages(&mut notifier, 100, &problems_at), [(60, "+own".to_owned())]);
        notifier.settings.scope = NotifierScope::Cluster;
        assert_eq!(messages(&mut notifier, 200, &problems_at).len(), 1);
        assert_eq!(notifier.alerts.len(), MAX_ALERTS + 2);
    }
}
