//! Jobs that are refused until all servers can run them.

use orch_state::RULES_WITH_EXTENDED_CRON;
use serde_json::json;

use super::servers::Servers;
use super::{job, put, router};

#[tokio::test]
async fn a_cron_expression_that_an_older_leader_would_not_launch_waits_for_the_upgrade() {
    for (rules, cron, is_accepted) in
        [(8, "0 0 * * MON", true), (8, "0 0 * * Monday", false), (RULES_WITH_EXTENDED_CRON, "0 0 * * Monday", true)]
    {
        let mut job = json!(job("nightly"));
        (job["Type"], job["Periodic"]) = (json!("batch"), json!({ "Enabled": true, "Specs": [cron] }));
        for policy in ["Update", "Migrate"] {
            job["TaskGroups"][0][policy] = json!(null);
        }
        let router = router(Some(Servers::with_rules(rules)), None);
        let answer = put(&router, "/v1/jobs", &json!({ "Job": job }).to_string()).await;
        assert_eq!(answer.status == 200, is_accepted, "{cron} under rules {rules}: {}", answer.body);
        assert_eq!(answer.body.contains("upgrade them first"), !is_accepted, "{}", answer.body);
    }
}

#[tokio::test]
async fn the_fence_of_a_csi_plugin_waits_for_the_upgrade() {
    let mut job = json!(job("plugin"));
    job["TaskGroups"][0]["Tasks"][0]["CSIPluginConfig"] = json!({ "ID": "disks", "Type": "node", "Fences": false });
    for (rules, is_accepted) in [(9, false), (orch_state::RULES_WITH_CSI_OWNERS, true)] {
        let router = router(Some(Servers::with_rules(rules)), None);
        let answer = put(&router, "/v1/jobs", &json!({ "Job": job }).to_string()).await;
        assert_eq!(answer.status == 200, is_accepted, "under rules {rules}: {}", answer.body);
    }
}
