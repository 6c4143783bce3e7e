use super::*;
use crate::driver::{BUILT_IN, DOCKER, Description};

#[test]
fn unknown_driver_options_are_refused() {
    let described_drivers = &[Description { options: &["image", "command"], ..DOCKER }];
    let ctx = AdmissionContext { described_drivers, ..ctx() };
    let found = |driver: &str, config: Value| -> Vec<String> {
        let job = canonical(with("service", &[("t/Driver", json!(driver)), ("t/Config", config)]));
        validate(&job, None, &ctx).errors.iter().map(ToString::to_string).collect()
    };
    let path = "group \"g\" > task \"t\" > config: the driver docker has no option";
    assert_eq!(
        found("docker", json!({"imgae": "x", "zzzzzz": 1, "command": "c"})),
        [format!("{path} `imgae`: did you mean `image`?"), format!("{path} `zzzzzz`: its options are image, command")]
    );
    assert_eq!(found("raw_exec", json!({"imgae": "x"})), [""; 0]);
}

#[test]
fn a_missing_required_driver_option_is_an_error() {
    let ctx = AdmissionContext { described_drivers: BUILT_IN, drivers: &crate::driver::names(), ..ctx() };
    for (driver, config, expected) in [
        ("docker", json!({}), "the driver docker needs the option `image`"),
        ("podman", json!({}), "the driver podman needs the option `image`"),
        ("raw_exec", json!({"command": "", "args": ["x"]}), "the driver raw_exec needs the option `command`"),
        ("raw_exec", json!({"command": "x"}), ""),
        ("mock_driver", json!({}), ""),
    ] {
        let job = canonical(with("service", &[("t/Driver", json!(driver)), ("t/Config", config)]));
        let found: String = validate(&job, None, &ctx).errors.iter().map(ToString::to_string).collect();
        assert_eq!(found.trim_start_matches("group \"g\" > task \"t\" > config: "), expected);
    }
}

#[test]
fn a_variable_of_a_shell_in_the_arguments_causes_a_warning() {
    let is_warned = |argument: &str, env: Value| {
        let job = canonical(with("service", &[("t/Config", json!({"args": ["-c", argument]})), ("t/Env", env)]));
        validate(&job, None, &ctx()).warnings_text().contains("the task has no variable ${file}")
    };
    assert!(is_warned("gzip ${file}", json!({})));
    assert!(!is_warned("gzip ${file}", json!({"file": "a"})));
    assert!(!is_warned("gzip $${file} $file ${meta.file} ${FILE}", json!({})));
}

#[test]
fn the_options_of_a_container_are_checked_for_every_engine() {
    let ctx = AdmissionContext { drivers: &crate::driver::names(), ..ctx() };
    for driver in ["docker", "podman"] {
        let config = json!({"image": "i", "ports": ["8080:80"]});
        let job = canonical(with("service", &[("t/Driver", json!(driver)), ("t/Config", config)]));
        let report = validate(&job, None, &ctx).to_string();
        assert!(report.contains("`ports` takes labels"), "{driver}: {report}");
    }
}

#[test]
fn a_wasm_task_needs_a_port_and_a_module_that_a_node_can_find() {
    let ctx = AdmissionContext { drivers: &crate::driver::names(), ..ctx() };
    let mesh = json!([{"Mode": "mesh"}]);
    for (config, networks, expected) in [
        (json!({"port": "http"}), http_network(), None),
        (json!({"port": "${NOMAD_META_port}"}), http_network(), None),
        (json!({"port": 8000}), mesh.clone(), None),
        (json!({"port": "web"}), mesh, Some("no port \"web\"")),
        (json!({"port": "8000"}), http_network(), Some("static = 8000")),
        (json!({"module": "oci://example.com/app:1"}), json!([]), Some("not a URL")),
    ] {
        let settings = [("t/Driver", json!("wasm")), ("t/Config", config.clone()), ("g/Networks", networks)];
        let errors = validate(&canonical(with("service", &settings)), None, &ctx).errors;
        let error = errors.first().map(ToString::to_string);
        assert_eq!(error.is_some(), expected.is_some(), "{config}: {error:?}");
        assert!(error.unwrap_or_default().contains(expected.unwrap_or_default()), "{config}: {errors:?}");
    }
}
