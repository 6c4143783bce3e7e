//! Maintains the other servers: promotes learners, detects failures, and raises the rules version that all support.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::RaftId;
use orch_state::commands::RaiseVersion;
use orch_state::{Command, OLDEST_SHARED_RULES};
use tracing::{debug, info, warn};

use super::{Task, dead_servers};
use crate::clock::wall_clock;
use crate::consensus::{ConsensusError, Member, MemberStatus};
use crate::leader::LeaderContext;

const INTERVAL: Duration = Duration::from_secs(1);

/// Interval while a learner catches up with the log.
const INTERVAL_WITH_LEARNER: Duration = Duration::from_millis(200);

/// Time until an alive follower without replication progress counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Time without a response until a server is reported as unresponsive.
const SILENCE_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct MaintainMembers {
    leading_since: Instant,
    unresponsive: BTreeSet<RaftId>,
    stalled: StalledFollowers,
    has_learner: bool,
    /// Names of the servers that kept the cluster from working at the last run.
    outdated: Vec<String>,
}

impl Default for MaintainMembers {
    fn default() -> Self {
        Self {
            leading_since: Instant::now(),
            unresponsive: BTreeSet::new(),
            stalled: StalledFollowers::default(),
            has_learner: false,
            outdated: Vec::new(),
        }
    }
}

#[async_trait]
impl Task for MaintainMembers {
    fn name(&self) -> &'static str {
        "watch_members"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        if self.has_learner { INTERVAL_WITH_LEARNER } else { INTERVAL }
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let members = context.consensus.members();
        self.has_learner = members.iter().any(|status| !status.voter);
        log_unresponsive(&members, self.leading_since, &mut self.unresponsive);
        log_outdated(&members, &mut self.outdated);
        let term = context.consensus.leadership().borrow().term;
        context.server_health.observe(&members, term, wall_clock());
        let mut results = vec![promote(context, &members).await, raise_rules(context, &members).await];
        if self.stalled.update(&members, Instant::now()) {
            results.push(write_noop(context).await);
        }
        results.push(dead_servers::clean_up(context, &members, self.leading_since).await);
        results.into_iter().collect()
    }
}

/// Logs when a server stops responding, and when it responds again.
fn log_unresponsive(members: &[MemberStatus], leading_since: Instant, unresponsive: &mut BTreeSet<RaftId>) {
    for status in members.iter().filter(|status| !status.leader) {
        let name = &status.member.name;
        if status.last_heard.unwrap_or(leading_since).elapsed() < SILENCE_LIMIT {
            if unresponsive.remove(&status.id) {
                info!(name, "server responds again");
            }
        } else if unresponsive.insert(status.id) {
            warn!(name, addr = status.member.rpc_addr, "server does not respond");
        }
    }
}

fn log_outdated(members: &[MemberStatus], logged: &mut Vec<String>) {
    let outdated = members.iter().filter(|status| status.member.supported_rules() < OLDEST_SHARED_RULES);
    let names: Vec<_> = outdated.map(|status| status.member.name.clone()).collect();
    if !names.is_empty() && names != *logged {
        warn!(
            servers = names.join(", "),
            "the cluster takes no writes while it has servers of orch 0.3.0 or earlier: upgrade or remove them"
        );
    }
    *logged = names;
}

/// Followers that are alive but make no replication progress.
#[derive(Debug, Default)]
struct StalledFollowers(BTreeMap<RaftId, Stall>);

#[derive(Debug)]
struct Stall {
    matched: Option<u64>,
    since: Instant,
    /// Doubled after each attempt to help, because the follower may be installing a large snapshot.
    timeout: Duration,
}

impl StalledFollowers {
    /// Updates the stalled followers. Returns `true` if one has exceeded its timeout.
    fn update(&mut self, members: &[MemberStatus], now: Instant) -> bool {
        let newest = members.iter().filter_map(|status| status.matched).max();
        let is_recent = |at: Instant| now.saturating_duration_since(at) < SILENCE_LIMIT;
        let is_behind = |status: &&MemberStatus| {
            !status.leader && status.last_heard.is_some_and(is_recent) && status.matched < newest
        };
        let behind: BTreeMap<_, _> =
            members.iter().filter(is_behind).map(|status| (status.id, status.matched)).collect();
        self.0.retain(|id, stall| behind.get(id) == Some(&stall.matched));
        let mut is_due = false;
        for (id, matched) in behind {
            let stall = self.0.entry(id).or_insert(Stall { matched, since: now, timeout: STALL_TIMEOUT });
            if now.duration_since(stall.since) >= stall.timeout {
                (stall.since, stall.timeout) = (now, stall.timeout * 2);
                is_due = true;
            }
        }
        is_due
    }
}

/// Writes a log entry without effect. openraft sometimes continues the replication to a new follower only with the next
/// entry.
async fn write_noop(context: &LeaderContext) -> Result<(), ConsensusError> {
    let version = context.store.snapshot().meta().version;
    debug!("replication to a follower has stalled: writing a log entry to resume it");
    context.consensus.propose(Command::RaiseVersion(RaiseVersion { version })).await.map(drop)
}

async fn promote(context: &LeaderContext, members: &[MemberStatus]) -> Result<(), ConsensusError> {
    let max_missing = context.autopilot().max_trailing_logs;
    let newest = members.iter().filter_map(|status| status.matched).max().unwrap_or(0);
    let ready: Vec<_> = members
        .iter()
        .filter(|status| !status.voter)
        .filter(|status| status.matched.is_some_and(|matched| matched.saturating_add(max_missing) >= newest))
        .map(|status| status.id)
        .collect();
    if !ready.is_empty() {
        context.consensus.promote(ready.clone()).await?;
        info!(?ready, "promoted servers to voters");
    }
    Ok(())
}

async fn raise_rules(context: &LeaderContext, members: &[MemberStatus]) -> Result<(), ConsensusError> {
    let state = context.store.snapshot();
    if state.meta().cluster_id.is_none() {
        // Tasks that wait for the rules would take the new cluster for an upgraded one, and overwrite its defaults.
        return Ok(());
    }
    let known = state.meta().version;
    let supported = supported_by_all(members.iter().map(|status| &status.member));
    if let Some(version) = supported.filter(|rules| *rules > known) {
        context.consensus.propose(Command::RaiseVersion(RaiseVersion { version })).await?;
        info!(rules = version, "raised rules version: all servers support it");
    }
    Ok(())
}

/// The newest rules version that all `members` support.
fn supported_by_all<'a>(members: impl Iterator<Item = &'a Member>) -> Option<u16> {
    members.map(Member::supported_rules).min()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_state::commands::{FormCluster, SetAutopilot};

    use super::*;
    use crate::config::AutopilotConfig;
    use crate::consensus::testing::SoleServer;
    use crate::leader::testing::context;

    #[tokio::test]
    async fn a_learner_gets_its_vote_once_it_lacks_at_most_max_trailing_logs() {
        let dir = tempfile::tempdir().unwrap();
        let status = |id, matched| MemberStatus {
            id: RaftId(id),
            member: Member::default(),
            voter: id == 1,
            leader: id == 1,
            matched: Some(matched),
            last_heard: Some(Instant::now()),
        };
        for (max_trailing_logs, is_voter) in [(99, false), (100, true)] {
            let server = Arc::new(SoleServer::new(1, None));
            *server.members.lock() = vec![status(1, 500), status(2, 400)];
            let context = context(&server, dir.path(), |config| config.autopilot.max_trailing_logs = max_trailing_logs);
            MaintainMembers::default().run(&context).await.unwrap();
            assert_eq!(server.members.lock()[1].voter, is_voter, "{max_trailing_logs}");
        }
    }

    #[tokio::test]
    async fn the_rules_are_raised_only_after_the_cluster_is_formed() {
        let dir = tempfile::tempdir().unwrap();
        let server = Arc::new(SoleServer::new(1, None));
        let context = context(&server, dir.path(), |_| {});
        let member = Member { rules: orch_state::RULES, ..Member::default() };
        let members =
            [MemberStatus { id: RaftId(1), member, voter: true, leader: true, matched: None, last_heard: None }];
        let rules = || context.store.snapshot().meta().version;
        let first = rules();
        raise_rules(&context, &members).await.unwrap();
        assert_eq!(rules(), first);
        let form = FormCluster { cluster_id: Default::default(), version: first };
        context.consensus.propose(Command::FormCluster(form)).await.unwrap();
        raise_rules(&context, &members).await.unwrap();
        assert_eq!(rules(), orch_state::RULES);
    }

    #[tokio::test]
    async fn stored_autopilot_settings_replace_the_configured_ones() {
        let dir = tempfile::tempdir().unwrap();
        let server = Arc::new(SoleServer::new(1, None));
        let context = context(&server, dir.path(), |config| config.autopilot.min_quorum = 5);
        assert_eq!(context.autopilot().min_quorum, 5);
        let config = AutopilotConfig { min_quorum: 3, ..AutopilotConfig::default() };
        context.consensus.propose(Command::SetAutopilot(SetAutopilot { config, check_index: None })).await.unwrap();
        assert_eq!(context.autopilot(), config);
    }

    #[test]
    fn a_stalled_follower_is_detected_with_increasing_timeouts() {
        let began = Instant::now();
        let status = |id, matched, leader, heard| MemberStatus {
            id: RaftId(id),
            member: Member::default(),
            voter: true,
            leader,
            matched,
            last_heard: Some(heard),
        };
        let mut stalled = StalledFollowers::default();
        let mut due = |matched, secs| {
            let now = began + Duration::from_secs(secs);
            stalled.update(&[status(1, Some(9), true, now), status(2, matched, false, now)], now)
        };
        let at: Vec<_> = (0..20).filter(|secs| due(Some(3), *secs)).collect();
        assert_eq!(at, [2, 6, 14]);
        assert!(!due(Some(4), 30), "it makes progress");
        assert!(!due(Some(9), 40) && !due(Some(9), 50), "it is up to date");
        for secs in [60, 70] {
            let now = began + Duration::from_secs(secs);
            let members = [status(1, Some(9), true, now), status(2, Some(3), false, began)];
            assert!(!stalled.update(&members, now), "it is dead");
        }
    }

    #[test]
    fn the_oldest_server_determines_the_rules_version() {
        let supported =
            |rules: [u16; 3]| supported_by_all(rules.map(|rules| Member { rules, ..Member::default() }).iter());
        assert_eq!(supported([9, 7, 8]), Some(7));
        assert_eq!(supported([9, 0, 8]), Some(4), "a server that predates the field");
    }
}
