//! WebAssembly components from real toolchains, run as tasks.
//!
//! `make test-system` runs those in Rust. `make test-wasm-toolchains` also runs `large`, which needs the toolchains of Python
//! and JavaScript, and `wasmtime serve`.

#![allow(clippy::unwrap_used, reason = "tests")]

mod comparison;
mod functions;
mod hosts;
mod probe;

mod needs_root {
    use crate::{comparison, functions, hosts};

    #[test]
    fn a_component_of_wasi_2_is_served_as_by_wasmtime_or_as_the_manual_says() {
        comparison::with_record("wasi2", &hosts::rust("wasi2"));
    }

    #[test]
    fn a_component_of_wasi_3_is_served_as_by_wasmtime_or_as_the_manual_says() {
        comparison::with_record("wasi3", &hosts::rust("wasi3"));
    }

    #[test]
    fn a_failed_body_breaks_off_through_the_ingress_and_the_mesh() {
        functions::break_off(&hosts::rust("wasi2"));
    }

    #[test]
    fn a_component_trusts_the_ca_of_its_task() {
        functions::trust_own_ca(&hosts::rust("wasi2"));
    }

    #[test]
    fn updates_to_a_new_and_to_a_broken_component_fail_no_request() {
        functions::update(&hosts::rust("example"), "Rust", "");
    }

    #[test]
    fn a_request_wakes_the_old_version_if_the_new_one_is_broken() {
        functions::wake_after_broken_update(&hosts::rust("example"), "Rust");
    }

    #[test]
    fn a_component_is_checked_ahead_although_its_artifact_waits_for_a_sticky_disk() {
        functions::update(&hosts::rust("example"), "Rust", "ephemeral_disk { sticky = true }");
    }
}

mod large {
    use crate::{comparison, functions, hosts};

    #[test]
    fn wasmtime_and_orch_serve_rust_as_recorded() {
        comparison::with_peer("wasi2", &hosts::rust("wasi2"));
        comparison::with_peer("wasi3", &hosts::rust("wasi3"));
    }

    #[test]
    fn wasmtime_and_orch_serve_python_as_recorded() {
        comparison::with_peer("python", &hosts::script("probe.py"));
    }

    #[test]
    fn wasmtime_and_orch_serve_javascript_as_recorded() {
        comparison::with_peer("javascript", &hosts::script("probe.js"));
    }

    #[test]
    fn updates_to_a_new_and_to_a_broken_python_component_fail_no_request() {
        functions::update(&hosts::script("app.py"), "Python", "");
    }

    #[test]
    fn a_python_program_gets_its_arguments_and_environment_and_completes() {
        functions::run_program(&hosts::script("command.py"));
    }

    #[test]
    fn a_python_service_has_its_settings_keys_and_temporary_files() {
        functions::use_data(&hosts::script("data.py"));
    }

    #[test]
    fn a_javascript_service_responds_with_and_without_its_agent() {
        functions::outlive_agent(&hosts::script("app.js"), "JavaScript");
    }
}
