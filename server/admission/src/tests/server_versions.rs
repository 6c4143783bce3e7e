//! Jobs that are refused until all servers can run them.

use orch_model::Job;
use orch_model::job::{PeriodicConfig, TaskCsiPluginConfig};
use orch_model::testing::job;
use orch_state::{RULES_WITH_CSI_OWNERS, RULES_WITH_EXTENDED_CRON};

use super::Cluster;

#[test]
fn a_cron_expression_that_an_older_leader_would_not_launch_waits_for_the_upgrade() {
    let errors = |rules, cron: &str| {
        let periodic = Some(PeriodicConfig { enabled: true, specs: vec![cron.into()], ..PeriodicConfig::default() });
        Cluster::new(rules).errors(Job { r#type: "batch".into(), periodic, ..job("nightly", 1) })
    };
    assert_eq!(errors(8, "0 0 * * MON"), [""; 0]);
    assert_eq!(
        errors(8, "0 0 * * Monday"),
        ["periodic.crons: is not supported by all servers yet: upgrade them first"]
    );
    assert_eq!(errors(RULES_WITH_EXTENDED_CRON, "0 0 * * Monday"), [""; 0]);
}

#[test]
fn the_fence_of_a_csi_plugin_waits_for_the_upgrade() {
    let mut job = job("plugin", 1);
    job.task_groups[0].tasks[0].csi_plugin_config = Some(TaskCsiPluginConfig {
        id: "disks".into(),
        r#type: "node".into(),
        fences: Some(false),
        ..TaskCsiPluginConfig::default()
    });
    assert!(Cluster::new(9).errors(job.clone())[0].starts_with("csi_plugin.fences: "));
    assert_eq!(Cluster::new(RULES_WITH_CSI_OWNERS).errors(job), [""; 0]);
}
