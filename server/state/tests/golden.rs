//! Logs and snapshots of every released format must load. `UPDATE_GOLDEN=1` writes the files of the current format,
//! unless that format is released.

#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "golden/history.rs"]
mod history;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::csi::ExternalKey;
use orch_model::deployment::DeploymentStatus;
use orch_model::enrolment::{AgentId, CertificatesRequired};
use orch_model::job::JobStatus;
use orch_model::keyring::RootKeyState;
use orch_model::load::ServiceName;
use orch_model::node::{DrainStatus, NodeStatus};
use orch_model::operator::Algorithm;
use orch_model::volume::VolumeState;
use orch_model::{AllocId, EvalId, Job, Mhz, Nanos, StateIndex, Timestamp, testing};
use orch_state::{Entry, RULES, State, apply, invariants, snapshot};

use history::{deployment_id, history, key, node_id, uuid};

const FORMATS: std::ops::RangeInclusive<u16> = 1..=RULES;

/// Rules of the commits in `tests/released`. Their golden files never change.
const RELEASED: [u16; 4] = [4, 8, 9, 10];

/// What to do if the golden files of the current format no longer match.
const ADVICE: &str = "raise RULES if the current rules are released, then run with UPDATE_GOLDEN=1";

fn golden(format: u16, what: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{what}-{format}.bin"))
}

fn read(path: &Path) -> Vec<u8> {
    static UPDATED: Once = Once::new();
    UPDATED.call_once(|| {
        if std::env::var_os("UPDATE_GOLDEN").is_some() && !RELEASED.contains(&RULES) {
            fs::write(golden(RULES, "log"), write_log(&history())).unwrap();
            fs::write(golden(RULES, "snapshot"), snapshot_of(&replay(&history()))).unwrap();
        }
    });
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}; UPDATE_GOLDEN=1 writes it", path.display()))
}

/// Encodes entries, each with its length (u32, little endian) in front.
fn write_log(entries: &[Entry]) -> Vec<u8> {
    let mut out = Vec::new();
    for entry in entries {
        let bytes = entry.encode().unwrap();
        out.extend(u32::try_from(bytes.len()).unwrap().to_le_bytes());
        out.extend(bytes);
    }
    out
}

fn read_log(mut bytes: &[u8]) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk::<4>() {
        let (entry, rest) = rest.split_at(u32::from_le_bytes(*len) as usize);
        entries.push(Entry::decode(entry).unwrap());
        bytes = rest;
    }
    entries
}

fn replay(entries: &[Entry]) -> State {
    let mut state = State::default();
    for (index, entry) in (1..).zip(entries) {
        apply(&mut state, index, entry);
    }
    state
}

fn snapshot_of(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    snapshot::write(state, &mut out).unwrap();
    out
}

/// Checks the state after the history up to `format`.
fn check(state: &State, format: u16) {
    assert_eq!(invariants::check(state), Vec::<String>::new());
    match format {
        1 => assert_eq!((state.last_index(), state.meta().digest), (StateIndex(24), 0)),
        2 => check_deployments(state, StateIndex(40)),
        3 => {
            check_deployments(state, StateIndex(52));
            check_volumes(state);
        }
        _ => {
            check_deployments(state, StateIndex([57, 58, 65, 82, 133, 168, 217, 245][usize::from(format) - 4]));
            check_volumes(state);
            check_disconnect(state);
        }
    }
    assert_eq!(state.meta().version, if format < 6 { 2 } else { format });
    check_partitions(state, format);
    if format >= 7 {
        check_jobs_per_node_and_drains(state);
        check_devices(state);
        check_launches_and_preemption(state);
    }
    if format >= 8 {
        check_enrolment(state);
        check_services(state, format);
        assert_eq!((state.signing_keys().count(), state.binding_rules().count()), (1, 1));
        let quota = state.quota_of(&"default".into()).unwrap();
        assert_eq!((quota.name.as_str(), state.quota_usage("small").cpu > 0), ("small", true));
    }
    if format >= 9 {
        let steps = state.job_row(&key("steps")).unwrap();
        assert_eq!((steps.job.task_groups[0].count, steps.progress.attempt, steps.progress.is_waiting()), (2, 1, true));
        let left = state
            .moving_attachments()
            .map(|attachment| (attachment.state.as_str(), attachment.publish_context["device"].as_str()));
        assert_eq!((left.collect::<Vec<_>>(), state.csi_volumes().count()), (vec![("detaching", "sdb")], 1));
        let moved = state.host_volumes().find(|volume| volume.name == "moves").unwrap();
        assert_eq!((moved.node_id, moved.host_path.as_str()), (node_id(10), "/moved"));
    }
    if format >= 10 {
        assert_eq!(state.remembered_proposals(), 1);
        assert!(state.is_volume_abandoned(&testing::host_volume(980, "found").id));
        let plugin = &state.csi_volumes().next().unwrap().plugin_id;
        let has_owner = |id| state.csi_owner(&ExternalKey::snapshot(plugin, id)).is_some();
        assert_eq!(["kept", "deleted"].map(has_owner), [true, false]);
        assert_eq!(state.last_local_change(&key("far")), Some(Timestamp(216_000_000_000)));
        check_mesh(state);
        let notifier = state.notifier(&testing::notifier("team").key).unwrap();
        let faults = if format >= 11 { 4 } else { 1 };
        assert_eq!((notifier.alerts.len(), notifier.undelivered().count(), state.faults().count()), (2, 1, faults));
        assert_eq!(state.variables_for_reader(&"default".into(), "dump").count(), 1);
        assert_eq!(state.join_token(&[9; 32]).unwrap().client_uses, Some(2));
    }
    check_names(state, format);
    check_keyring(state, format);
    check_acl(state, format);
    let web = state.job_row(&key("web")).unwrap();
    assert_eq!((web.job.version, web.status, web.live_allocs), (1, JobStatus::Running, 1));
    assert_eq!((web.summary["web"].running, web.summary["web"].starting, web.summary["web"].complete), (1, 1, 1));
    assert_eq!(state.job_versions(&key("web")).count(), 2);
    let text = state.submission(&web.job.version_key()).unwrap();
    assert_eq!(text.source, "job \"web\" {}");
    let first = state.alloc(&AllocId::from_uuid(uuid(1))).unwrap();
    assert_eq!((first.job.version, first.client_status, first.ports[0].value), (1, ClientStatus::Running, 20_000));
    assert_eq!(first.tasks[0].restarts, 1);
    assert!(state.alloc(&AllocId::from_uuid(uuid(2))).is_none());
    let third = state.alloc(&AllocId::from_uuid(uuid(3))).unwrap();
    assert_eq!(
        (third.stop_reason, third.previous),
        (Some(StopReason::StoppedByUser), Some(AllocId::from_uuid(uuid(2))))
    );
    assert!(state.eval(&EvalId::from_uuid(uuid(50))).unwrap().waits_for.is_some());
    assert!(state.node(&node_id(3)).is_none() && !state.node(&node_id(1)).unwrap().is_ready());
    assert!(state.usage().row(&node_id(2)).unwrap().used.cpu >= Mhz(500));
    assert!(state.job(&key("old")).unwrap().stop);
}

fn check_names(state: &State, format: u16) {
    let held: Vec<_> = state.held_hosts().map(|held| format!("{:?} {}", held.host, held.namespace)).collect();
    let guessing = state.allocs().filter(|alloc| alloc.tasks.iter().any(|task| task.guesses_namespaces)).count();
    if format < 11 {
        assert_eq!((held.len(), guessing), (0, 0));
        return;
    }
    assert_eq!(held, ["Literal(\"shop.example.com\") default", "OfService(\"shop\") default"]);
    assert_eq!(guessing, 1);
    assert_eq!(
        state.standalone_services().map(|service| &service.name).collect::<Vec<_>>(),
        ["front", "legacy", "mail"]
    );
    assert_eq!(state.node_port(30_080).unwrap().service.name, "front");
    assert_eq!(state.standalone_instances(&"default".into(), "legacy")[0].address, "db.test");
}

fn check_jobs_per_node_and_drains(state: &State) {
    assert_eq!(state.job_row(&key("agent")).unwrap().status, JobStatus::Running);
    let drained = state.node(&node_id(2)).unwrap();
    assert!(drained.drain.is_none() && drained.is_ready());
    let record = drained.last_drain.as_ref().unwrap();
    assert_eq!((record.status, record.meta["message"].as_str()), (DrainStatus::Canceled, "new disk"));
    let children: Vec<_> = state.children_of(&key("convert")).map(|row| row.job.clone()).collect();
    let [child] = &children[..] else { panic!("{children:#?}") };
    assert_eq!((child.payload.as_deref(), child.priority, child.dispatched), (Some("aGVsbG8="), 60, true));
}

fn check_services(state: &State, format: u16) {
    let (name, index, failure) =
        if format == 8 { ("shop-0", 133, "") } else { ("shop-own", 135, "check GET /health: 404") };
    let names: Vec<_> = state.services().map(|(namespace, name)| format!("{name}@{namespace}")).collect();
    let standalone = if format >= 11 { vec!["legacy", "mail"] } else { Vec::new() };
    assert_eq!(names, Vec::from_iter(standalone.into_iter().chain([name]).map(|name| format!("{name}@default"))));
    assert_eq!(state.service_index(&"default".into(), name), Some(StateIndex(index)));
    let instance = state.instances_of_service(&"default".into(), name).next().unwrap();
    assert_eq!(instance.report.failure, failure);
}

fn check_mesh(state: &State) {
    assert_eq!(state.mesh_service_ip(&ServiceName::new("default", "db")), Some([10, 9, 0, 3].into()));
    assert_eq!(state.alloc(&AllocId::from_uuid(uuid(990))).unwrap().mesh_ip.unwrap().to_string(), "10.9.0.4/16");
    assert!(state.has_expired_mesh_addresses(state.now().plus(Nanos::from_secs(24 * 3600))));
    let intentions: Vec<_> = state.intentions().map(ToString::to_string).collect();
    let of_source = "default/web => default/orphan (allow)";
    assert_eq!(intentions, ["* => default/db:5432 (deny)", "apps/web => default/db:5432 (allow)", of_source]);
}

fn check_enrolment(state: &State) {
    let authorities: Vec<_> = state.certificate_authorities().collect();
    let [authority, closed] = authorities[..] else { panic!("{authorities:#?}") };
    assert!(closed.certificate == "closed" && state.is_closed());
    assert_eq!(authority.certificate, "next");
    assert_eq!(authority.predecessors[0].cross_signed.as_deref(), Some("next by root"));
    assert_eq!(state.join_token(&[1; 32]).unwrap().uses, 1);
    let agent = state.enrolled_agent(AgentId::Client(node_id(1))).unwrap();
    assert!(agent.is_revoked && state.certificates_required() == CertificatesRequired::All);
}

fn check_devices(state: &State) {
    let holder = state.alloc(&AllocId::from_uuid(uuid(9))).unwrap();
    let [device] = &*holder.devices else { panic!("{:#?}", holder.devices) };
    assert_eq!((device.task.as_str(), device.id.as_str()), ("app", "1"));
    let row = state.usage().row(&node_id(5)).unwrap();
    assert_eq!(row.device_groups()[0].attributes["memory"], "15 GiB");
}

fn check_launches_and_preemption(state: &State) {
    assert!(state.job(&key("nightly/periodic-1800000000")).is_some());
    let first = state.job_versions(&key("web")).find(|job| job.version == 0).unwrap();
    assert_eq!(first.version_tag.as_ref().unwrap().name, "golden");
    assert!(state.meta().scheduler.preemption.service);
    let canary = state.alloc(&AllocId::from_uuid(uuid(10))).unwrap();
    assert!(canary.canary && canary.victims() == [AllocId::from_uuid(uuid(9))]);
    let victim = state.alloc(&AllocId::from_uuid(uuid(9))).unwrap();
    assert_eq!((victim.stop_reason, victim.preempted_by()), (Some(StopReason::Preempted), Some(canary.id)));
}

fn check_keyring(state: &State, format: u16) {
    let keys: Vec<_> = state.root_keys().map(|key| (key.id.as_uuid(), key.state, key.modify_index.0)).collect();
    let expected = [
        (uuid(1), RootKeyState::Inactive, 118),
        (uuid(2), RootKeyState::Rekeying, 126),
        (uuid(4), RootKeyState::Active, 126),
    ];
    assert_eq!(keys, if format >= 8 { &expected[..] } else { &[] });
    if format >= 8 {
        let rewrapped = &state.root_keys().next().unwrap().wrapped;
        assert_eq!(rewrapped[0].wrapped_by, "awskms:alias/orch");
        let resealed = state.sealed().filter(|(sealed, _)| sealed.key_id.as_uuid() == uuid(1)).count();
        assert_eq!((resealed, state.meta().recoverable.len()), (3, 1));
    }
    let variables: Vec<_> = state
        .variables()
        .map(|variable| (variable.path.as_str(), variable.items.bytes[0], variable.modify_index.0))
        .collect();
    let expected = [("app/db", 3, 94), ("shared", 9, 214)];
    assert_eq!(variables, expected[..usize::from(format >= 8) + usize::from(format >= 10)]);
}

fn check_acl(state: &State, format: u16) {
    let tokens: Vec<_> = state.acl_tokens().map(|token| token.name.as_str()).collect();
    if format < 8 {
        assert!(tokens.is_empty() && state.meta().acl_bootstrapped.is_none());
        return;
    }
    assert_eq!(tokens, ["token 1", "ci", "first"]);
    assert!(state.meta().acl_bootstrapped.is_some());
    let ci = state.acl_token_with_secret(&testing::acl_token(2).secret_hash).unwrap();
    let [policy] = state.policies_of_token(ci)[..] else { panic!("{ci:#?}") };
    assert_eq!(policy.workloads.as_ref().unwrap().job_id.as_str(), "web");
}

fn check_partitions(state: &State, format: u16) {
    let namespaces: Vec<_> = state.namespaces().map(|namespace| namespace.name.as_str()).collect();
    let pools: Vec<_> = state.node_pools().map(|pool| pool.name.as_str()).collect();
    if format < 6 {
        assert!(namespaces.is_empty() && pools.is_empty());
        return;
    }
    assert_eq!(namespaces, if format < 11 { &["apps", "default"][..] } else { &["apps", "default", "edited"] });
    assert_eq!(pools, ["all", "default", "gpu"]);
    assert!(state.namespace(&"edited".into()).is_none_or(|edited| edited.description == "changed"));
    let apps = state.namespace(&"apps".into()).unwrap();
    assert!(!apps.task_drivers.permits("raw_exec") && apps.meta["owner"] == "ops");
    assert_eq!((state.algorithm_of("gpu"), state.algorithm_of("default")), (Algorithm::Spread, Algorithm::Binpack));
}

fn check_disconnect(state: &State) {
    let node = state.node(&node_id(4)).unwrap();
    assert_eq!((node.status, node.given_up), (NodeStatus::Disconnected, true));
    let waited_for = state.alloc(&AllocId::from_uuid(uuid(8))).unwrap();
    assert_eq!((waited_for.client_status, waited_for.placed_by), (ClientStatus::Unknown, None));
    let changed = state.alloc(&AllocId::from_uuid(uuid(1))).unwrap();
    assert_eq!(changed.placed_by, Some(EvalId::from_uuid(uuid(1))), "it was updated in place");
}

fn check_volumes(state: &State) {
    let volumes: Vec<_> = state.host_volumes().filter(|volume| volume.name != "moves").collect();
    let [volume] = &volumes[..] else { panic!("expected one volume: {volumes:#?}") };
    assert_eq!((volume.name.as_str(), volume.state, volume.deleting), ("data", VolumeState::Ready, false));
    // Since rules 11, the path follows the node's description.
    let (path, modified) = if state.rules() >= 11 { ("/v/data", 45) } else { ("/volumes/data", 42) };
    assert_eq!((volume.create_index.0, volume.host_path.as_str(), volume.modify_index.0), (41, path, modified));
    assert_eq!((volume.capacity_min, volume.parameters["mode"].as_str()), (1 << 20, "0750"));
    let claims: Vec<_> = state.volume_claims().collect();
    let [claim] = &claims[..] else { panic!("{claims:#?}") };
    assert_eq!((claim.volume_id, claim.index, claim.create_index), (volume.id, 0, StateIndex(44)));
    let alloc = state.alloc(&claim.alloc_id).unwrap();
    assert_eq!(alloc.name(), "keep.web[0]");
    assert!(state.users_of_volume(volume).eq([alloc]));
    assert_eq!(state.usage().row(&node_id(2)).unwrap().writers("data").all, 1);
}

fn check_deployments(state: &State, last_index: StateIndex) {
    assert_eq!(state.last_index(), last_index);
    assert_ne!(state.meta().digest, 0);
    let row = state.job_row(&key("roll")).unwrap();
    let env = |job: &Job| job.task_groups[0].tasks[0].env["VERSION"].clone();
    assert_eq!((row.job.version, env(&row.job), row.active_deployment), (4, "1".to_owned(), None));
    let stable: Vec<_> = state.job_versions(&key("roll")).map(|job| job.stable).collect();
    assert_eq!(stable, [true, true, false, false, false]);
    let event = &state.scaling_events(&key("roll")).unwrap()["web"][0];
    assert_eq!((event.previous_count, event.count, event.message.as_str()), (1, Some(2), "busy"));
    assert!(state.deployment(&deployment_id(61)).is_none(), "it was removed");
    let kept = state.latest_deployment(&key("roll")).unwrap();
    assert_eq!(
        (kept.id, kept.status, kept.groups["web"].healthy),
        (deployment_id(60), DeploymentStatus::Successful, 1)
    );
    let failed = state.alloc(&AllocId::from_uuid(uuid(5))).unwrap();
    assert!(failed.is_unhealthy() && failed.transition.reschedule);
    let old = state.alloc(&AllocId::from_uuid(uuid(4))).unwrap();
    assert!(old.holds_resources(), "its replacement ended first");
    assert_eq!(failed.followup_eval, Some(EvalId::from_uuid(uuid(15))));
    assert_eq!(failed.reschedules[0].delay, Nanos::from_secs(30));
}

#[test]
fn the_present_format_matches_its_golden_files() {
    let state = replay(&history());
    check(&state, RULES);
    assert_eq!(read(&golden(RULES, "log")), write_log(&history()), "the encoding of entries has changed: {ADVICE}");
    // Compressed bytes may differ between versions of the compressor; what is compressed must not.
    let loaded = snapshot::read(&mut &read(&golden(RULES, "snapshot"))[..]).unwrap();
    assert_eq!(snapshot_of(&loaded), snapshot_of(&state), "what snapshots hold has changed: {ADVICE}");
}

#[test]
fn logs_and_snapshots_of_every_format_still_load() {
    for format in FORMATS {
        let replayed = replay(&read_log(&read(&golden(format, "log"))));
        check(&replayed, format);
        let loaded = snapshot::read(&mut &read(&golden(format, "snapshot"))[..]).unwrap();
        check(&loaded, format);
        assert_eq!(snapshot_of(&loaded), snapshot_of(&replayed), "format {format}");
    }
}

/// Servers of a release read what this build writes until all servers are upgraded.
#[test]
fn entries_of_released_rules_are_encoded_as_their_release_did() {
    for rules in RELEASED {
        let log = read(&golden(rules, "log"));
        assert!(write_log(&read_log(&log)) == log, "rules {rules}: omit a new field while it has its default");
    }
}

/// The log of each format has all commands of that format.
#[test]
fn each_command_names_the_rules_whose_log_has_it_first() {
    let mut seen = BTreeSet::new();
    for format in FORMATS {
        for Entry { command, .. } in read_log(&read(&golden(format, "log"))) {
            if seen.insert(command.name()) {
                assert_eq!(command.first_rules(), format, "{}", command.name());
            }
        }
    }
}

#[test]
fn files_of_newer_rules_are_rejected_with_an_explanation() {
    let mut entry = history().remove(0);
    entry.rules = RULES + 1;
    let error = Entry::decode(&entry.encode().unwrap()).unwrap_err();
    assert!(error.to_string().contains("run a newer orch"), "{error}");
    let mut bytes = read(&golden(RULES, "snapshot"));
    bytes[8] = u8::try_from(RULES).unwrap() + 1;
    let error = snapshot::read(&mut &bytes[..]).unwrap_err();
    assert!(error.to_string().contains("run a newer orch"), "{error}");
    assert!(snapshot::read(&mut &b"PK\x03\x04 something else"[..]).unwrap_err().to_string().contains("not a snapshot"));
}
