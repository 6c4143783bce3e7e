//! Who pushes gets no more than who has applied.

use orch_model::acl::AclPolicy;
use orch_model::job::VolumeRequest;
use orch_model::namespace::NamespaceSpec;
use orch_state::commands::{ChangeAcl, PutNamespace};

use super::*;
use crate::permit_fetch;

const WRITER: &str = r#"namespace "*" { policy = "write" }"#;

fn put_policy(leader: &mut Leader, rules: &str) {
    let policy = AclPolicy { name: "deploy".into(), rules: rules.into(), ..AclPolicy::default() };
    leader.write(Command::ChangeAcl(ChangeAcl::PutPolicy(policy).into()));
}

fn grant() -> Option<Grant> {
    Some(Grant { policies: vec!["deploy".into()], ..Grant::default() })
}

fn secured(settings: SourceSettings) -> Leader {
    let mut leader = Leader::new(SourceSettings::default());
    leader.requires_tokens = true;
    leader.write(Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&"bank".into()).into() }));
    put_policy(&mut leader, WRITER);
    leader.apply_source(SHOP, settings, grant());
    leader
}

#[test]
fn a_commit_cannot_leave_its_namespace_or_mount_what_the_policies_do_not_allow() {
    let mut leader = secured(SourceSettings::default());
    let foreign = Job { namespace: "bank".into(), ..template("a", 1) };
    let mut mounting = template("a", 1);
    let request =
        VolumeRequest { name: "v".into(), r#type: "host".into(), source: "root".into(), ..VolumeRequest::default() };
    mounting.task_groups[0].volumes.insert("v".into(), request);
    for (job, cause) in [(foreign.clone(), "-namespaces"), (mounting, "Permission denied")] {
        assert!(leader.push([job]).is_empty() && leader.report().error.contains(cause), "{:?}", leader.report());
    }
    leader.apply_source(SHOP, SourceSettings { namespaces: vec!["bank".into()], ..SourceSettings::default() }, grant());
    assert_eq!(leader.push([foreign]), ["Commit a"]);
}

#[test]
fn each_write_is_checked_against_the_policies_as_they_are_then() {
    let mut leader = secured(SourceSettings { heal: true, ..SourceSettings::default() });
    leader.push([template("a", 1)]);
    put_policy(&mut leader, r#"namespace "*" { policy = "read" }"#);
    leader.stop("a", false);
    assert_eq!((leader.settle(SHOP).len(), leader.status("a")), (0, SourceJobStatus::Failed));
    put_policy(&mut leader, WRITER);
    assert_eq!(leader.settle(SHOP).len(), 1);
}

#[test]
fn a_source_from_before_access_control_or_with_another_url_is_not_fetched() {
    let mut leader = secured(SourceSettings::default());
    let allowed = ["https://git.example.com".to_owned()];
    let permit = |leader: &Leader, allowed_urls| {
        permit_fetch(&leader.state, Cluster { allowed_urls, ..leader.cluster() }, &leader.source(SHOP))
    };
    assert!(permit(&leader, &allowed).is_ok() && permit(&leader, &[]).is_err());
    leader.apply_source(SHOP, SourceSettings::default(), None);
    assert!(permit(&leader, &allowed).unwrap_err().contains("before access control"));
}
