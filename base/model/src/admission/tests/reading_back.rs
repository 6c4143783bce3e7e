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
    constraints.iter().map(|constraint| format!("{} {}", constraint.l_target, constraint.r_target)).collect()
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
        sent.word_volumes_like(&stored, crate::job::VolumeRequest::omits_modes_of);
        assert_eq!(same_spec(&stored, &sent), is_same);
        assert_eq!(sent.task_groups[0].volumes["v"].access_mode.is_empty(), !is_same);
    }
}

/// Two containers with a port each: `http`, and one with the label `second`.
fn with_task_ports(second: &str) -> Value {
    let task = |name: &str, network: Value| {
        json!({"Name": name, "Driver": "docker", "Config": {"image": "i"}, "Resources": {"Networks": [network]},
               "Services": [{"Name": name, "PortLabel": "http"}]})
    };
    let tasks = [
        task("a", json!({"DynamicPorts": [{"Label": "http"}]})),
        task("b", json!({"ReservedPorts": [{"Label": second, "Value": 80}]})),
    ];
    with("service", &[("g/Tasks", json!(tasks))])
}

#[test]
fn ports_of_tasks_are_assigned_by_the_group_and_read_back_as_they_were_sent() {
    let stored = canonical(with_task_ports("http"));
    let group = &stored.task_groups[0];
    let asked: Vec<_> = group.ask().unwrap().ports.into_iter().map(|port| (port.label, port.value)).collect();
    assert_eq!(asked, [("b.http".to_owned(), Some(80)), ("a.http".to_owned(), None)]);
    assert_eq!(group.tasks[1].services[0].port_label, "b.http");
    assert_eq!(group.tasks[1].config["ports"], json!(["http"]));
    assert_eq!(canonical(json!(stored)), stored);

    let shown = read_back(stored.clone());
    let group = &shown.task_groups[0];
    assert!(group.networks.is_empty() && !group.tasks[1].config.contains_key("ports"));
    assert_eq!(group.tasks[1].networks()[0].reserved_ports[0].label, "http");
    assert_eq!(group.tasks[1].services[0].port_label, "http");
    assert_eq!(canonical(json!(shown)), stored);
}

#[test]
fn ports_that_a_release_has_moved_to_the_group_are_no_change() {
    let mut stored = canonical(with_task_ports("admin"));
    move_task_ports(&mut stored, |_| true);
    assert_eq!(canonical(json!(read_back(stored.clone()))), stored);
    for (label, is_same) in [("admin", true), ("other", false)] {
        let mut sent = canonical(with_task_ports(label));
        keep_stored_forms(&mut sent, &stored);
        assert_eq!(same_spec(&stored, &sent), is_same);
        assert_eq!(sent.task_groups[0].task_ports().is_empty(), is_same);
    }
}

#[test]
fn the_port_of_a_sidecar_is_not_read_back() {
    let service = json!({"Name": "db", "PortLabel": "5432", "Connect": {"SidecarService": {}}});
    let stored =
        canonical(with("service", &[("g/Networks", json!([{"Mode": "bridge"}])), ("g/Services", json!([service]))]));
    let labels = |job: &Job| job.task_groups[0].networks[0].ports().map(|port| port.label.clone()).collect::<Vec<_>>();
    assert_eq!(labels(&stored), ["connect_5432"]);
    let shown = read_back(stored.clone());
    assert_eq!(labels(&shown), [""; 0]);
    assert_eq!(canonical(json!(shown)), stored);
}

#[test]
fn the_envoy_of_a_job_that_was_read_from_nomad_is_removed() {
    let service = json!({"Name": "db", "PortLabel": "5432", "Connect": {"SidecarService": {}}});
    let written = with("service", &[("g/Networks", json!([{"Mode": "bridge"}])), ("g/Services", json!([service]))]);
    let mut read = written.clone();
    let group = &mut read["TaskGroups"][0];
    group["Networks"][0]["DynamicPorts"] = json!([{"Label": "connect-proxy-db", "To": -1}]);
    let envoy = json!({"Name": "connect-proxy-db", "Kind": "connect-proxy:db", "Driver": "docker"});
    group["Tasks"].as_array_mut().unwrap().push(envoy);
    assert_eq!(canonical(read), canonical(written));
}
