//! Programs that run once, as opposed to servers.

use std::time::Duration;

use orch_driver::Driver;
use serde_json::json;

use crate::guests;
use crate::node::Node;

#[tokio::test]
async fn modules_and_components_get_only_their_own_arguments_and_environment() {
    let node = Node::new();
    let driver = node.driver().await;
    for module in [guests::program(), guests::component()] {
        let name = module.file_name().unwrap().to_str().unwrap().to_owned();
        let task = node.run(&driver, node.spec(json!({"module": module, "args": ["show", "a b"]}))).await;
        assert!(task.status.success(), "{:?} {}", task.status, task.stderr);
        assert_eq!(task.stdout, format!("arg {name}\narg show\narg a b\nenv GREETING=hello\n"));
    }
    node.close().await;
}

#[tokio::test]
async fn modules_can_be_text_files() {
    let node = Node::new();
    let driver = node.driver().await;
    let spec = node.spec(json!({"module": "exit.wat"}));
    let text = r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const 3))))"#;
    std::fs::write(spec.dirs.local.join("exit.wat"), text).unwrap();
    let task = node.run(&driver, spec).await;
    assert_eq!((task.status.code, task.status.message.as_str()), (Some(3), ""));
    node.close().await;
}

#[tokio::test]
async fn a_trap_is_reported_with_a_backtrace() {
    let node = Node::new();
    let driver = node.driver().await;
    let text = r#"(module (memory (export "memory") 1)
        (func $innermost unreachable) (func $outer (call $innermost)) (func (export "_start") (call $outer)))"#;
    for (module, frames) in [(guests::text("trap", text), &["innermost", "outer"][..]), (guests::component(), &[])] {
        let task = node.run(&driver, node.spec(json!({"module": module, "args": ["trap"]}))).await;
        assert_eq!(task.status.code, Some(134), "{:?}", task.status);
        assert!(!task.status.oom_killed);
        let message = &task.status.message;
        assert!(message.starts_with("trap: wasm trap: wasm `unreachable` instruction executed"), "{message}");
        assert!(message.contains("wasm backtrace:"), "{message}");
        for frame in frames {
            assert!(message.contains(frame), "{frame} in {message}");
        }
        assert!(task.stderr.contains("wasm backtrace:"), "{}", task.stderr);
    }
    node.close().await;
}

#[tokio::test]
async fn a_program_that_exceeds_its_memory_is_reported_as_oom_killed() {
    let node = Node::new();
    let driver = node.driver().await;
    for module in [guests::program(), guests::component()] {
        let task = node.run(&driver, node.spec(json!({"module": module, "args": ["hog"]}))).await;
        assert!(task.status.oom_killed, "{:?} {}", task.status, task.stderr);
        assert_eq!(task.status.code, Some(137));
        assert!(task.status.message.contains("out of memory: exceeded the 32 MiB"), "{:?}", task.status);
    }
    node.close().await;
}

#[tokio::test]
async fn timeout_and_fuel_stop_an_endless_program() {
    let node = Node::new();
    let driver = node.driver().await;
    let module = guests::program();
    for (config, code, part) in [
        (json!({"module": module, "args": ["spin"], "timeout": "50ms"}), 124, "timeout of 50ms"),
        (json!({"module": module, "args": ["forever"], "timeout": "50ms"}), 124, "timeout of 50ms"),
        (json!({"module": module, "args": ["spin"], "fuel": 1_000_000}), 134, "used up its fuel"),
    ] {
        let task = node.run(&driver, node.spec(config.clone())).await;
        assert_eq!(task.status.code, Some(code), "{config} {:?}", task.status);
        assert!(task.status.message.contains(part), "{config} {:?}", task.status);
    }
    let enough = json!({"module": module, "args": ["exit", "5"], "fuel": 100_000_000, "timeout": "20s"});
    assert_eq!(node.run(&driver, node.spec(enough)).await.status.code, Some(5));
    node.close().await;
}

#[tokio::test]
async fn a_stop_ends_a_program_and_exit_reasons_survive_a_restart_of_the_agent() {
    let node = Node::new();
    let driver = node.driver().await;
    let handle = driver.start(node.spec(json!({"module": guests::program(), "args": ["forever"]}))).await.unwrap();
    driver.stop(&handle.id, None, Duration::from_secs(20)).await.unwrap();
    assert_eq!(driver.wait(&handle.id).await.unwrap().signal, Some(15));
    let hog = driver.start(node.spec(json!({"module": guests::program(), "args": ["hog"]}))).await.unwrap();
    let before = driver.wait(&hog.id).await.unwrap();
    let driver = node.driver().await;
    driver.recover(&hog).await.unwrap();
    assert_eq!(driver.wait(&hog.id).await.unwrap(), before);
    for handle in [handle, hog] {
        driver.destroy(&handle.id).await.unwrap();
    }
    assert_eq!(std::fs::read_dir(node.driver_dir().join("run")).unwrap().count(), 0);
    node.close().await;
}

#[tokio::test]
async fn garbage_is_collected() {
    // A GiB of arrays, none of which is kept, in 32 MiB.
    let module = r#"(module (type $bytes (array (mut i8))) (memory (export "memory") 1)
        (func (export "_start") (local $round i32) (loop $again
            (drop (array.new_default $bytes (i32.const 1048576)))
            (br_if $again (i32.lt_u (local.tee $round (i32.add (local.get $round) (i32.const 1))) (i32.const 1024))))))"#;
    let node = Node::new();
    let task = node.run(&node.driver().await, node.spec(json!({"module": guests::text("garbage", module)}))).await;
    assert!(task.status.success(), "{:?}", task.status);
    node.close().await;
}
