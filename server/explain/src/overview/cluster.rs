//! The problems of everything but jobs and nodes.

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_model::node::{ConditionKind, NodeStatus};
use orch_model::notify::{FaultKind, NotifierScope};
use orch_model::region::Region;
use orch_model::{JobKey, Namespace};
use orch_state::State;

use super::severity::Severity;
use crate::command::{command, page};
use crate::wording::{count, shortened, time};

/// Characters of an error of another program.
const MAX_ERROR_CHARS: usize = 400;

/// A problem of `id`, which messages call a `noun`.
pub(super) fn failing(noun: &str, id: &str, title: &str, text: &str) -> ClusterProblem {
    ClusterProblem {
        kind: ProblemSubject::Cluster,
        id: id.to_owned(),
        name: format!("{noun} {id}").trim_end().to_owned(),
        state: "failing".to_owned(),
        title: title.to_owned(),
        text: shortened(text, MAX_ERROR_CHARS),
        page: "servers".to_owned(),
        ..ClusterProblem::default()
    }
}

pub fn leader_problem() -> (Severity, ClusterProblem) {
    let text = "This server knows no leader: it accepts no changes, and its state may be out of date";
    let command = "orch server members".to_owned();
    (
        Severity::NoLeader,
        ClusterProblem { state: "no_leader".to_owned(), command, ..failing("", "", "No leader", text) },
    )
}

fn security_problem(
    severity: Severity,
    state: &str,
    title: &str,
    text: &str,
    command: &str,
) -> (Severity, ClusterProblem) {
    let problem = failing("", "", title, text);
    (severity, ClusterProblem { state: state.to_owned(), command: command.to_owned(), ..problem })
}

/// The problem of a cluster that is configured to be open, on an agent that other machines reach.
pub fn open_problem() -> (Severity, ClusterProblem) {
    let text = "Every machine that reaches this agent can run programs on the cluster: remove `acl { enabled = false }` from \
                the servers, or secure the cluster";
    security_problem(Severity::Open, "open", "Open to all", text, "orch operator secure")
}

/// The problem of a cluster that has a server of 0.4.0.
pub fn open_until_upgraded_problem() -> (Severity, ClusterProblem) {
    let text = "Every caller can run programs on the cluster, until its last server is upgraded";
    security_problem(Severity::Open, "open", "Open to all", text, "orch server members")
}

pub fn recovery_key_problem() -> (Severity, ClusterProblem) {
    let text = "If all servers are lost, a backup cannot restore variables and other secrets: create a recovery key";
    let command = "orch operator keyring recovery-key";
    security_problem(Severity::NoRecoveryKey, "missing", "No recovery key", text, command)
}

/// The problem of a region whose records cannot be replicated here.
pub(super) fn replication_problem(region: &Region) -> Option<(Severity, ClusterProblem)> {
    let name = &region.description.name;
    let text = format!("The replication from region {name:?} fails: {}", region.replication_error.as_ref()?);
    let problem = failing("region", name, "Replication fails", &text);
    Some((Severity::Replication, ClusterProblem { command: "orch region list".to_owned(), ..problem }))
}

/// A certificate that cannot be issued is also a problem of the namespace that uses its host name.
pub(super) fn fault_problems(
    state: &State,
    is_wanted: &dyn Fn(&Namespace) -> bool,
    is_operator: bool,
) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    for (kind, subject, fault) in state.faults() {
        let error = &fault.error;
        if kind == FaultKind::Autoscaler {
            problems.extend(autoscaler_problem(state, subject, error, is_wanted));
            continue;
        }
        let since = time(fault.since);
        let certificates = "services/certificates".to_owned();
        let owner = state.routes().claimants_of_host(subject).min().map(|owner| &owner.job.namespace);
        let owner = owner.filter(|_| kind == FaultKind::CertificateOrder);
        if !is_operator && !owner.is_some_and(is_wanted) {
            continue;
        }
        problems.push(match kind {
            FaultKind::Backup => {
                let problem = failing("backups", "", "Backups fail", &format!("Failing since {since}: {error}"));
                (Severity::FailedBackup, ClusterProblem { command: "orch agent-info".to_owned(), ..problem })
            }
            FaultKind::CertificateOrder => {
                let text = format!("Orders have failed since {since}: {error}");
                let problem = ClusterProblem {
                    namespace: owner.map(Namespace::to_string).unwrap_or_default(),
                    page: certificates,
                    command: if is_operator { "orch var list ingress/orders".to_owned() } else { String::new() },
                    ..failing("host", subject, "No certificate was issued", &text)
                };
                (Severity::FailedCertificateOrder, problem)
            }
            FaultKind::Clock if subject.is_empty() => {
                let text = format!("{error}. Set them; if they are right, take the cluster's time back");
                let problem = failing("clock", "", "Clocks are behind", &text);
                (Severity::WrongClock, ClusterProblem { command: "orch operator reset-clock".to_owned(), ..problem })
            }
            FaultKind::Clock => (Severity::WrongClock, failing("server", subject, "Clock is wrong", error)),
            FaultKind::Server => {
                let problem = failing("server", subject, "Server does not vote", error);
                (Severity::AbsentServer, ClusterProblem { command: "orch server members".to_owned(), ..problem })
            }
            // The node of the same agent has that problem already.
            FaultKind::ServerDisk if has_node_without_room(state, subject) => continue,
            FaultKind::Autoscaler => continue,
            FaultKind::ServerDisk => (Severity::FullDisk, failing("server", subject, "Disk is short of room", error)),
            FaultKind::AuthorityExpiry => {
                let problem = failing("CA", "", "CA expires", error);
                (Severity::ExpiringCertificate, ClusterProblem { command: "orch tls ca rotate".to_owned(), ..problem })
            }
            FaultKind::CertificateExpiry => {
                let command = format!("orch var put -force {subject} certificate=@cert.pem key=@key.pem");
                let problem = failing("certificate", subject, "Certificate expires", error);
                (Severity::ExpiringCertificate, ClusterProblem { page: certificates, command, ..problem })
            }
        });
    }
    problems
}

fn autoscaler_problem(
    state: &State,
    subject: &str,
    error: &str,
    is_wanted: &dyn Fn(&Namespace) -> bool,
) -> Option<(Severity, ClusterProblem)> {
    let (namespace, id) = subject.split_once('/')?;
    let job = state.job(&JobKey::new(&namespace.into(), &id.into())).filter(|job| is_wanted(&job.namespace))?;
    let problem = ClusterProblem {
        kind: ProblemSubject::Job,
        namespace: namespace.to_owned(),
        name: job.name.clone(),
        state: "degraded".to_owned(),
        page: page("jobs", &job.namespace, id),
        command: command("job why", &job.namespace, &[id]),
        ..failing("job", id, "Autoscaler gets no readings", &format!("Its count cannot follow its load: {error}"))
    };
    Some((Severity::BlindAutoscaler, problem))
}

fn has_node_without_room(state: &State, name: &str) -> bool {
    let namesakes = state.nodes().filter(|node| node.described.name == name && node.status == NodeStatus::Ready);
    let mut conditions = namesakes.flat_map(|node| &node.described.conditions);
    conditions.any(|condition| matches!(condition.kind, ConditionKind::DiskFull | ConditionKind::DiskLow))
}

pub(super) fn notifier_problems(
    state: &State,
    is_wanted: &dyn Fn(&Namespace) -> bool,
    is_operator: bool,
) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    for notifier in state.notifiers() {
        let namespace = &notifier.key.namespace;
        let is_of_cluster = notifier.settings.scope == NotifierScope::Cluster;
        let is_visible = if is_of_cluster { is_operator } else { is_wanted(namespace) };
        let Some(failure) = notifier.failure.as_ref().filter(|_| is_visible) else { continue };
        let waiting = count(notifier.undelivered().count(), "alert");
        let text = format!(
            "{} {} (since {}, {waiting} waiting)",
            notifier.settings.origin,
            failure.error,
            time(failure.since)
        );
        let problem = ClusterProblem {
            // Notifiers of that namespace are not to tell of it.
            namespace: if is_of_cluster { String::new() } else { namespace.to_string() },
            id: format!("{namespace}/{}", notifier.key.name),
            page: "notifiers".to_owned(),
            command: command("notify test", namespace, &[&notifier.key.name]),
            ..failing("notifier", &notifier.key.name, "Messages are not delivered", &text)
        };
        problems.push((Severity::FailedNotifier, problem));
    }
    problems
}
