use super::*;
use crate::job::WorkloadIdentity;

#[test]
fn a_task_logs_in_to_an_enabled_vault_with_an_identity_of_its_own() {
    let identity = WorkloadIdentity { audience: vec!["vault.io".into()], ..WorkloadIdentity::default() };
    let vaults = ["default", "eu"].map(|name| VaultCluster {
        name: name.into(),
        identity: identity.clone(),
        extra_claims: Default::default(),
    });
    let enabled = AdmissionContext { vaults: &vaults, ..ctx() };
    let own = json!([{"Name": "vault_eu", "Audience": ["eu"]}]);
    for (settings, expected) in [
        (vec![("t/Vault", json!({}))], "vault_default=vault.io"),
        (vec![("t/Vault", json!({"Cluster": "eu"}))], "vault_eu=vault.io"),
        (vec![("t/Vault", json!({"Cluster": "eu"})), ("t/Identities", own)], "vault_eu=eu"),
    ] {
        let mut job: Job = serde_json::from_value(with("service", &settings)).unwrap();
        canonicalize(&mut job, &enabled);
        let identities = &job.task_groups[0].tasks[0].identities;
        let shown: Vec<_> =
            identities.iter().map(|identity| format!("{}={}", identity.name, identity.audience.join(","))).collect();
        assert_eq!(shown, [expected]);
        assert_eq!(validate(&job, None, &enabled).errors, []);
        let refused = validate(&job, None, &ctx()).errors;
        let name = &job.task_groups[0].tasks[0].vault.as_ref().unwrap().cluster;
        assert!(
            refused[0].message.starts_with(&format!("Vault {name:?} not enabled but used in the job")),
            "{refused:?}"
        );
    }
    let template = json!([{"DestPath": "a", "EmbeddedTmpl": "{{ with secret \"a\" }}{{ end }}"}]);
    let report = validate(&canonical(with("service", &[("t/Templates", template)])), None, &enabled);
    assert!(report.errors[0].message.contains("needs a vault block"), "{report}");
}
