//! Habits from Docker Compose.

use super::*;

fn container(config: Value) -> Value {
    let template = json!([{"DestPath": "conf/app.ini", "EmbeddedTmpl": "x"}]);
    with(
        "service",
        &[
            ("g/Networks", http_network()),
            ("t/Driver", json!("docker")),
            ("t/Config", config),
            ("t/Templates", template),
        ],
    )
}

#[test]
fn ports_and_volumes_as_in_compose_get_the_block_to_write() {
    let ports = |label: &str| container(json!({"ports": [label]}));
    let bridge = [("g/Networks", json!([{"Mode": "bridge"}])), ("t/Driver", json!("docker"))];
    let in_bridge = |label: &str| with("service", &[&bridge[..], &[("t/Config", json!({"ports": [label]}))]].concat());
    let volumes = |mount: &str| container(json!({"volumes": [mount]}));
    judge(vec![
        ("numbers", ports("8080:80"), Refused("`static = 8080` and `to = 80`")),
        ("address and protocol", ports("127.0.0.1:53:5353/udp"), Refused("53` and `to = 5353`, and that address as")),
        ("one port", ports("80"), Refused("which has `to = 80`")),
        ("a number", container(json!({"ports": [8080]})), Refused("which has `to = 8080`")),
        ("range", ports("8000-8010:9000-9010"), Refused("`static = 8000` and `to = 9000`; each further port")),
        ("ignored by the driver", in_bridge("8080:80"), Warned("`static = 8080` and `to = 80`")),
        ("misspelt", ports("htp"), Warned("has no such `port`: the task will not start")),
        ("misspelt and ignored", in_bridge("http-2"), Warned("nothing is published")),
        ("files", volumes("./site:/www:ro"), Warned("write the files to `local/site`")),
    ]);
}

#[test]
fn labels_and_directories_of_the_allocation_get_no_warning() {
    let volumes = ["local/a:/a", "./secrets:/b", "../alloc/data:/c", "/srv:/d", "conf:/e", "${NOMAD_META_dir}:/f"];
    for config in [
        json!({"ports": ["http", "${NOMAD_META_port}"], "volumes": volumes}),
        json!({"volumes": ["pgdata:/data"], "volume_driver": "local"}),
    ] {
        let report = rules(&canonical(container(config)), None, &AdmissionContext { servers_decide: true, ..ctx() });
        assert!(report.is_accepted() && report.warnings.is_empty(), "{report:?}");
    }
}

#[test]
fn options_that_the_network_of_the_group_overrides_are_warned_of() {
    let warnings = |mode: &str, config: Value| {
        let settings = [("g/Networks", json!([{"Mode": mode}])), ("t/Driver", json!("docker")), ("t/Config", config)];
        rules(&canonical(with("service", &settings)), None, &ctx()).warnings
    };
    for option in ["hostname", "mac_address"] {
        let found = warnings("bridge", json!({option: "a"}));
        assert!(found.len() == 1 && found[0].contains(&format!("`{option}` has no effect")), "{found:?}");
        assert_eq!(warnings("host", json!({option: "a"})), [""; 0]);
        assert_eq!(warnings("bridge", json!({option: "a", "network_mode": "shop"})), [""; 0]);
    }
}

#[test]
fn a_loss_of_data_is_a_warning_only_before_the_servers_have_seen_the_job() {
    let job = canonical(container(json!({"volumes": ["pgdata:/data:rw"]})));
    let warnings = |servers_decide| rules(&job, None, &AdmissionContext { servers_decide, ..ctx() }).warnings_text();
    assert!(warnings(true).contains("`destination = \"/data\"`"), "{}", warnings(true));
    assert_eq!(warnings(false), "");
}
