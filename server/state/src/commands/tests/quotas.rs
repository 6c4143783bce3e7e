//! Quotas, and what they refuse.

use orch_model::allocation::StopReason;
use orch_model::namespace::NamespaceSpec;
use orch_model::plan::{Misfit, Stop};
use orch_model::quota::{Limit, Quota, RegionLimits};

use super::*;

fn quota(cpu: i64) -> Command {
    let limits = vec![RegionLimits { region: "global".into(), cpu: Limit(cpu), ..RegionLimits::default() }];
    let quota = Quota { name: "small".into(), region: "global".into(), limits, ..Quota::default() };
    Command::ChangeQuota(ChangeQuota::Put(quota))
}

fn namespace(name: &str, quota: &str) -> Command {
    let namespace = NamespaceSpec { quota: quota.into(), ..NamespaceSpec::named(&name.into()) };
    Command::PutNamespace(PutNamespace { namespace: namespace.into() })
}

/// A log with a job whose allocations request 100 MHz each.
fn with_job() -> Log {
    let mut log = Log::with_nodes(2);
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    log.register(testing::job("web", 3), 1);
    log
}

fn cpu_in_use(log: &Log) -> u64 {
    log.state.quota_usage("small").cpu
}

#[test]
fn a_placement_over_the_quota_is_refused_until_another_allocation_ends() {
    let mut log = with_job();
    let ask = testing::job("web", 1).task_groups[0].ask().unwrap().usage.cpu.0;
    log.apply(quota(2 * i64::from(ask)));
    log.apply(namespace("default", "small"));
    let result = log.place("web", 1, &[(1, 1), (2, 1), (3, 2)]);
    assert_eq!(refused(&result), [(2, Misfit::Quota)]);
    assert_eq!(cpu_in_use(&log), u64::from(2 * ask));
    let mut plan = log.plan("web", 2);
    plan.stops.push(Stop { alloc_id: alloc_id(1), reason: StopReason::NotNeeded, client_status: None });
    plan.placements = vec![placement(3, 2, 2)];
    let applied = log.apply(Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));
    assert!(applied.changes.freed_quotas.contains("small"));
    assert!(log.state.alloc(&alloc_id(3)).is_some(), "a stopped allocation makes room at once");
    assert_eq!(cpu_in_use(&log), u64::from(2 * ask));
}

#[test]
fn a_namespace_takes_its_usage_to_another_quota() {
    let mut log = with_job();
    log.place("web", 1, &[(1, 1)]);
    log.apply(quota(1));
    assert_eq!(rejected(&log.apply(namespace("default", "large"))), Some(RejectionKind::Invalid));
    assert_eq!(cpu_in_use(&log), 0);
    log.apply(namespace("default", "small"));
    assert!(cpu_in_use(&log) > 0, "it counts although it exceeds the limit");
    let delete = || Command::ChangeQuota(ChangeQuota::Delete { name: "small".into() });
    assert_eq!(rejected(&log.apply(delete())), Some(RejectionKind::Conflict));
    let applied = log.apply(namespace("default", ""));
    assert!(applied.changes.freed_quotas.contains("small"));
    assert_eq!(cpu_in_use(&log), 0);
    assert_eq!(rejected(&log.apply(delete())), None);
    assert_eq!(rejected(&log.apply(delete())), Some(RejectionKind::NotFound));
}

#[test]
fn a_namespace_that_outlasts_a_restore_keeps_its_quota() {
    let mut log = Log::of_cluster(1, RULES);
    let saved = log.state.clone();
    log.apply(quota(100));
    log.apply(namespace("team", "small"));
    let mut volume = testing::csi_volume("data", orch_model::csi::CsiAccess::SingleNodeWriter);
    volume.key.namespace = "team".into();
    log.apply(Command::ChangeCsiVolume(ChangeCsiVolume::Put(volume.into())));
    log.restore(&saved);
    assert_eq!(log.state.namespace(&"team".into()).unwrap().quota, "small");
    assert!(log.state.quota("small").is_some());
}
