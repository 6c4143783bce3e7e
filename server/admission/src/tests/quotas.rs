use orch_model::namespace::NamespaceSpec;
use orch_model::quota::{Limit, Quota, RegionLimits};
use orch_state::commands::{ChangeQuota, PutNamespace};

use super::*;

fn container(memory_hard_limit: serde_json::Value) -> Job {
    let mut job = job("web", 1);
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = "docker".into();
    task.config = [("image".into(), "nginx".into()), ("memory_hard_limit".into(), memory_hard_limit)].into();
    job
}

fn cluster_with(limits: RegionLimits) -> Cluster {
    let mut cluster = Cluster::new(RULES);
    cluster.settings.drivers.push("docker");
    let limits = vec![RegionLimits { region: "global".into(), ..limits }];
    let quota = Quota { name: "small".into(), region: "global".into(), limits, ..Quota::default() };
    cluster.write(Command::ChangeQuota(ChangeQuota::Put(quota)));
    let namespace = NamespaceSpec { quota: "small".into(), ..NamespaceSpec::named(&"default".into()) };
    cluster.write(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    cluster
}

#[test]
fn a_quota_on_memory_refuses_a_container_without_a_limit() {
    let on_cpu = RegionLimits { cpu: Limit(1000), ..RegionLimits::default() };
    let on_memory = RegionLimits { memory_mb: Limit(1000), ..RegionLimits::default() };
    for (limits, refusals) in [(on_cpu, 0), (on_memory, 1)] {
        let errors = cluster_with(limits).errors(container((-1).into()));
        assert_eq!(errors.len(), refusals, "{errors:?}");
    }
}

#[test]
fn a_limit_that_a_quota_does_not_count_gets_a_warning() {
    let cluster = cluster_with(RegionLimits { memory_mb: Limit(1000), ..RegionLimits::default() });
    for (limit, is_warned) in [(10.into(), false), (900_000.into(), true), ("${NOMAD_META_limit}".into(), true)] {
        let warnings = cluster.warnings(container(limit));
        assert_eq!(warnings.contains("counts only its resources"), is_warned, "{warnings}");
    }
}
