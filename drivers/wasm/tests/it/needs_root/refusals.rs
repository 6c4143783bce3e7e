//! Errors of tasks that cannot be started.

use orch_driver::{Driver, Error, ProgramCheck};
use orch_driver_wasm::Config;
use serde_json::{Value, json};

use crate::guests;
use crate::node::{Node, with_port};

/// Starts a task that must fail. Checks that nothing of it is left, and returns the error message.
async fn refusal(node: &Node, driver: &dyn Driver, config: Value) -> String {
    let (spec, _) = with_port(node.spec(config.clone()));
    let id = spec.id.clone();
    let started = driver.start(spec).await;
    let Err(Error::StartFailed { message, recoverable: false }) = started else { panic!("{config}: {started:?}") };
    assert!(matches!(driver.wait(&id).await, Err(Error::UnknownTask(_))), "the task of {config} is left");
    let runs = std::fs::read_dir(node.driver_dir().join("run")).map_or(0, Iterator::count);
    assert_eq!(runs, 0, "the run directory of {config} is left");
    message
}

#[tokio::test]
async fn link_errors_name_the_unknown_imports_or_the_missing_export() {
    let node = Node::new();
    let driver = node.driver().await;
    let imports = r#"(module (import "env" "one" (func)) (import "wasi_snapshot_preview1" "proc_exit" (func (param i32)))
        (import "other" "two" (global i32)) (func (export "_start")))"#;
    let foreign = r#"(component (import "acme:things/stuff@1.0.0" (instance (export "f" (func)))))"#;
    let candidate = r#"(component (import "wasi:cli/exit@0.3.0-rc-2026-03-15" (instance (export "f" (func async)))))"#;
    let nothing = r#"(module (memory (export "memory") 1))"#;
    for (config, parts) in [
        (json!({"module": guests::text("imports", imports)}), &["env.one", "other.two", "WASI preview 1"][..]),
        (json!({"module": guests::text("foreign", foreign)}), &["acme:things/stuff@1.0.0", "WASI 0.2"]),
        (json!({"module": guests::text("candidate", candidate)}), &["exit@0.3.0-rc-2026-03-15", "release candidates"]),
        (json!({"module": guests::text("no-start", nothing)}), &["exports no _start"]),
        (json!({"module": guests::text("empty", "(component)")}), &["exports no wasi:cli/run"]),
        (
            json!({"module": guests::text("served-empty", "(component)"), "port": "http"}),
            &["wasi:http/incoming-handler"],
        ),
        (json!({"module": guests::program(), "port": "http"}), &["port is set, but the module is not a component"]),
        (json!({"module": guests::service()}), &["exports no wasi:cli/run; to serve HTTP requests, set port"]),
    ] {
        let message = refusal(&node, &driver, config.clone()).await;
        for part in parts {
            assert!(message.contains(part), "{part:?} in {message:?} for {config}");
        }
        assert!(!message.contains("proc_exit"), "{message}");
        let ahead = driver.check_program(&node.spec(config)).await.unwrap_err();
        assert_eq!(ahead.to_string(), Error::permanent(message).to_string());
    }
    let check = async |config| driver.check_program(&node.spec(config)).await.unwrap();
    assert_eq!(check(json!({"module": guests::service(), "port": "http"})).await, ProgramCheck::Passed);
    for config in [json!({"module": "later.wasm"}), json!({"module": guests::program(), "ca_file": "later.pem"})] {
        assert!(matches!(check(config).await, ProgramCheck::Missing(_)));
    }
    node.close().await;
}

#[tokio::test]
async fn invalid_modules_and_used_ports_are_reported() {
    let node = Node::new();
    let driver = node.driver().await;
    let large = r#"(module (memory (export "memory") 1024) (func (export "_start")))"#;
    let invalid = r#"(module (func (export "_start") (result i32)))"#;
    for (module, part) in [
        (guests::text("script", "#!/bin/sh\n"), "neither WebAssembly nor its text form"),
        (guests::text("invalid", invalid), "not valid WebAssembly"),
        (guests::text("large", large), "needs 64 MiB of memory to start, but its resources allow 32 MiB"),
        ("/etc/passwd".into(), "outside the task's directories"),
        ("none.wasm".into(), "was not found in"),
    ] {
        let message = refusal(&node, &driver, json!({"module": module})).await;
        assert!(message.contains(part), "{part:?} in {message:?}");
    }
    let used = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut spec, _) = with_port(node.spec(json!({"module": guests::service(), "port": "http"})));
    spec.ports[0].host = used.local_addr().unwrap().port();
    let message = driver.start(spec).await.unwrap_err().to_string();
    assert!(message.contains("cannot listen on 127.0.0.1"), "{message}");
    let off = node.driver_with(Config { enabled: false, ..Config::default() }).await;
    let message = refusal(&node, &off, json!({"module": guests::program()})).await;
    assert!(message.contains("not enabled"), "{message}");
    node.close().await;
}
