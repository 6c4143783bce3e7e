use orch_model::namespace::NamespaceSpec;
use orch_model::quota::{Limit, Quota, RegionLimits};
use orch_state::commands::{ChangeQuota, PutNamespace};

use super::*;

#[test]
fn a_quota_on_memory_refuses_a_container_without_a_limit() {
    let mut unlimited = job("web", 1);
    let task = &mut unlimited.task_groups[0].tasks[0];
    task.driver = "docker".into();
    task.config = [("image".into(), "nginx".into()), ("memory_hard_limit".into(), (-1).into())].into();
    let global = RegionLimits { region: "global".into(), ..RegionLimits::default() };
    let on_cpu = RegionLimits { cpu: Limit(1000), ..global.clone() };
    for (limits, refusals) in [(on_cpu, 0), (RegionLimits { memory_mb: Limit(1000), ..global }, 1)] {
        let mut cluster = Cluster::new(RULES);
        cluster.settings.drivers.push("docker");
        let quota = Quota { name: "small".into(), region: "global".into(), limits: vec![limits], ..Quota::default() };
        cluster.write(Command::ChangeQuota(ChangeQuota::Put(quota)));
        let namespace = NamespaceSpec { quota: "small".into(), ..NamespaceSpec::named(&"default".into()) };
        cluster.write(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
        let errors = cluster.errors(unlimited.clone());
        assert_eq!(errors.len(), refusals, "{errors:?}");
    }
}
