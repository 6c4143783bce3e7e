//! The form in which jobs are returned. Nomad 1.11.3 stores the expected constraints.

use super::*;
use crate::diff::same_spec;
use crate::job::Constraint;

fn with_everything(constraints: Value) -> Job {
    let check = json!({"Type": "tcp", "Interval": 1_000_000_000, "Timeout": 1_000_000_000});
    canonical(with(
        "service",
        &[
            ("g/Constraints", constraints),
            ("g/Networks", json!([{"Mode": "none"}])),
            ("g/Disconnect", json!({"StopOnClientAfter": 60_000_000_000_i64})),
            ("g/Services", json!([{"Name": "a", "Provider": "nomad", "Checks": [check]}])),
            ("t/Services", json!([{"Name": "b"}])),
            ("t/KillSignal", json!("SIGINT")),
            ("t/Vault", json!({})),
            ("t/Identities", json!([{"Name": "other", "Audience": ["a"]}])),
        ],
    ))
}

fn listed(constraints: &[Constraint]) -> Vec<String> {
    constraints.iter().map(|it| format!("{} {}", it.l_target, it.r_target)).collect()
}

#[test]
fn a_job_is_read_back_with_the_constraints_of_nomad() {
    let job = read_back(with_everything(json!([{"LTarget": "${meta.a}", "RTarget": "b"}])));
    let expected = [
        "${meta.a} b",
        "${attr.vault.version} >= 0.6.1",
        "${attr.os.signals} SIGINT",
        "${attr.nomad.service_discovery} true",
        "${attr.nomad.version} >= 1.4.0",
        "${attr.nomad.version} >= 1.7.0-a",
    ];
    assert_eq!(listed(&job.task_groups[0].constraints), expected);
    let task = &job.task_groups[0].tasks[0];
    assert_eq!(listed(&task.constraints), ["${attr.consul.version} >= 1.8.0"]);
    assert_eq!(task.services[0].task_name, "t");
}

#[test]
fn a_job_that_is_read_and_sent_again_is_unchanged() {
    let vault = |version: &str| json!({"LTarget": "${attr.vault.version}", "Operand": "semver", "RTarget": version});
    let signals = json!({"LTarget": "${attr.os.signals}", "Operand": "set_contains", "RTarget": "SIGHUP"});
    let written = [
        json!([]),
        json!([vault(">= 0.6.1")]),
        json!([vault("< 3"), vault(">= 0.6.1")]),
        json!([vault("< 3"), signals]),
    ];
    for constraints in written {
        let stored = with_everything(constraints.clone());
        let kept = listed(&stored.task_groups[0].constraints);
        for constraint in serde_json::from_value::<Vec<Constraint>>(constraints).unwrap() {
            assert!(kept.contains(&listed(&[constraint])[0]), "{kept:?}");
        }
        assert!(kept.contains(&"${attr.orch.version} >= 0.2.0".to_owned()), "{kept:?}");
        assert_eq!(canonical(json!(read_back(stored.clone()))), stored);
    }
}

#[test]
fn the_modes_that_a_release_has_stored_are_no_change() {
    let job = |volume: Value| canonical(with("service", &[("g/Volumes", json!({"v": volume}))]));
    let stored = job(json!({"Source": "v", "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}));
    for (volume, is_same) in [(json!({"Source": "v"}), true), (json!({"Source": "v", "ReadOnly": true}), false)] {
        let mut sent = job(volume);
        keep_volume_modes(&mut sent, &stored);
        assert_eq!(same_spec(&stored, &sent), is_same);
        assert_eq!(sent.task_groups[0].volumes["v"].access_mode.is_empty(), !is_same);
    }
}
