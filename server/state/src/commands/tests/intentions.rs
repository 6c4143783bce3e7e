//! Intentions.

use orch_model::mesh::{Intention, IntentionAction, MAX_INTENTIONS, MeshName, MeshSettings};
use serde_json::json;

use super::IntentionChange::{Create, Delete, Put, Replace};
use super::mesh::{mesh_job, sidecar_job};
use super::*;

/// Reads `ACTION SOURCE DESTINATION [PORT]`.
fn rule(text: &str) -> Intention {
    let words: Vec<_> = text.split(' ').collect();
    let action = if words[0] == "allow" { IntentionAction::Allow } else { IntentionAction::Deny };
    let ports = words[3..].iter().map(|port| port.parse().unwrap()).collect();
    let source = MeshName::source(words[1], "default");
    Intention { ports, ..Intention::new(action, source, MeshName::destination(words[2], "default")) }
}

fn replace_db(intentions: impl IntoIterator<Item = Intention>) -> IntentionChange {
    Replace { destination: MeshName::new("default", "db"), intentions: intentions.into_iter().collect() }
}

impl Log {
    /// A cluster with the namespace `other`, and these intentions.
    fn with_rules(rules: &[&str]) -> Self {
        let mut log = Self::of_cluster(1, RULES);
        log.add_namespace("other");
        rules.iter().for_each(|text| log.put_rule(text));
        log
    }

    pub(super) fn put_rule(&mut self, text: &str) {
        assert_eq!(self.change_rules(&rule(text).destination.namespace, Put(rule(text))), None);
    }

    fn change_rules(&mut self, namespace: &str, change: IntentionChange) -> Option<RejectionKind> {
        let command = ChangeIntentions { namespace: namespace.into(), change };
        rejected(&self.apply(Command::ChangeIntentions(command.into())))
    }

    fn listed_rules(&self) -> Vec<String> {
        self.state.intentions().map(|intention| intention.to_string().replace("default/", "")).collect()
    }

    fn isolate_namespaces(&mut self) {
        let settings = MeshSettings { isolates_namespaces: true, ..self.state.mesh_settings() };
        self.apply(Command::MaintainMesh(MaintainMesh { settings }));
    }
}

#[test]
fn only_a_replacement_changes_the_action() {
    let mut log = Log::with_rules(&[]);
    let created = log.index + 1;
    let stored = |log: &Log| log.state.intentions().map(|it| (it.action, it.create_index, it.modify_index)).next();
    let replies =
        ["allow web db", "allow web db", "deny web db"].map(|it| log.change_rules("default", Create(rule(it))));
    assert_eq!(replies, [None, None, Some(RejectionKind::Conflict)]);
    assert_eq!(stored(&log), Some((IntentionAction::Allow, created, created)));
    log.put_rule("deny web db");
    assert_eq!(stored(&log), Some((IntentionAction::Deny, created, log.index)));
}

#[test]
fn a_deletion_without_ports_takes_all_intentions_of_its_pair() {
    let mut log = Log::with_rules(&["deny web db", "allow web db 1", "allow web db 2", "deny * db", "deny web *"]);
    let mut delete = |text| (log.change_rules("default", Delete(rule(text).key())), log.state.intentions().count());
    assert_eq!(delete("allow web db 1"), (None, 4));
    assert_eq!(delete("allow web db 1"), (Some(RejectionKind::NotFound), 4));
    assert_eq!(delete("deny web db"), (None, 2));
    assert_eq!(log.listed_rules(), ["web => * (deny)", "* => db (deny)"]);
}

#[test]
fn all_intentions_of_one_destination_are_replaced() {
    let mut log = Log::with_rules(&["allow a db", "allow b db", "allow a db2", "allow a other/db"]);
    log.change_rules("default", replace_db(["deny b db", "allow c db"].map(rule)));
    assert_eq!(log.listed_rules(), ["b => db (deny)", "c => db (allow)", "a => db2 (allow)", "a => other/db (allow)"]);
}

#[test]
fn a_change_that_leaves_its_namespace_or_contradicts_itself_changes_nothing() {
    let mut log = Log::with_rules(&["deny * db"]);
    for (namespace, change, kind) in [
        ("other", Put(rule("allow * db")), RejectionKind::Invalid),
        ("other", Delete(rule("deny * db").key()), RejectionKind::Invalid),
        ("other", replace_db([]), RejectionKind::Invalid),
        ("default", replace_db(["allow a db", "allow a other/db"].map(rule)), RejectionKind::Invalid),
        ("default", replace_db(["allow a db", "deny a db"].map(rule)), RejectionKind::Invalid),
        ("missing", Create(rule("allow * missing/db")), RejectionKind::NotFound),
    ] {
        assert_eq!(log.change_rules(namespace, change.clone()), Some(kind), "{change:?}");
        assert_eq!(log.listed_rules(), ["* => db (deny)"]);
    }
}

#[test]
fn a_namespace_at_its_limit_can_only_replace_intentions() {
    let mut log = Log::with_rules(&["allow a other/db"]);
    let from = |first: usize| replace_db((first..).take(MAX_INTENTIONS).map(|n| rule(&format!("allow s{n} db"))));
    assert_eq!(log.change_rules("default", from(0)), None);
    assert_eq!(log.change_rules("default", Put(rule("allow a cache"))), Some(RejectionKind::TooMany));
    assert_eq!(log.change_rules("default", from(1)), None);
    log.put_rule("deny s1 db");
    log.put_rule("allow b other/db");
}

#[test]
fn intentions_end_with_a_namespace_that_they_name() {
    let mut log = Log::with_rules(&["allow other/web db", "allow web other/db", "deny * db"]);
    log.apply(Command::DeleteNamespace(DeleteNamespace { name: "other".into() }));
    assert_eq!(log.listed_rules(), ["* => db (deny)"]);
}

/// `other/web` has upstreams to `cache`, `db` and `vault` in `default`, to `own` in both namespaces, and to no service.
fn with_upstreams(rules: &[&str]) -> Log {
    let mut log = Log::with_rules(rules);
    for name in ["cache", "db", "own", "vault"] {
        log.run_job(sidecar_job(name, json!({})));
    }
    let upstreams = ["cache", "db", "missing", "own", "vault"].map(|name| json!({"DestinationName": name}));
    let caller = |id| sidecar_job(id, json!({"Upstreams": upstreams}));
    for job in [caller("web"), Job { stop: true, ..caller("stopped") }, mesh_job("own", &["own"])] {
        log.run_job(Job { namespace: "other".into(), ..job });
    }
    log
}

#[test]
fn upstreams_between_namespaces_are_allowed_once_when_isolation_begins_unless_they_are_denied() {
    let mut log = with_upstreams(&["deny * cache 80", "deny * job:vault"]);
    log.isolate_namespaces();
    assert_eq!(log.listed_rules(), ["* => cache:80 (deny)", "other/web => db (allow)", "* => job:vault (deny)"]);
    log.change_rules("default", replace_db([]));
    log.isolate_namespaces();
    assert_eq!(log.state.intentions().count(), 2);
}

#[test]
fn no_upstream_is_allowed_into_a_namespace_that_its_name_does_not_mean() {
    let mut log = with_upstreams(&[]);
    log.run_job(Job { namespace: "other".into(), stop: true, ..sidecar_job("db", json!({})) });
    log.isolate_namespaces();
    assert_eq!(log.listed_rules(), ["cache", "vault"].map(|name| format!("other/web => {name} (allow)")));
}

#[test]
fn a_restore_takes_back_intentions_but_not_the_isolation() {
    let mut log = with_upstreams(&[]);
    let saved = log.state.clone();
    log.put_rule("deny * *");
    log.isolate_namespaces();
    log.restore(&saved);
    assert!(log.state.mesh_settings().isolates_namespaces);
    assert_eq!(log.listed_rules(), ["cache", "db", "vault"].map(|name| format!("other/web => {name} (allow)")));
}

#[test]
fn the_record_of_a_service_stays_small_with_any_intentions() {
    let mut log = Log::with_rules(&[]);
    log.run_job(super::mesh::mesh_job("shop", &["db"]));
    for number in 0..100 {
        log.put_rule(&format!("allow s{number} *"));
    }
    assert_eq!(log.db_record().policy.unwrap().intentions.len(), 100);
    log.put_rule("allow more db");
    assert_eq!(log.db_record().policy, None);
}
