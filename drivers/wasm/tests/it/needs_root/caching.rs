//! The cache of compiled modules.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use orch_driver::{Driver, Progress};
use orch_driver_wasm::Config;
use parking_lot::Mutex;
use serde_json::json;

use crate::guests;
use crate::node::Node;

/// Paths and inodes of the compiled modules in the cache.
fn compiled(node: &Node) -> Vec<(PathBuf, u64)> {
    compiled_in(&node.driver_dir().join("cache"))
}

fn compiled_in(cache: &Path) -> Vec<(PathBuf, u64)> {
    let files = std::fs::read_dir(cache).unwrap().map(|entry| entry.unwrap().path());
    let code = files.filter(|path| path.extension().is_some_and(|end| end == "cwasm"));
    code.map(|path| (path.clone(), path.metadata().unwrap().ino())).collect()
}

#[tokio::test]
async fn a_module_is_compiled_once_for_all_tasks_and_restarts_of_the_agent() {
    let node = Node::new();
    let driver = node.driver().await;
    // Compiling is the only step with a progress event.
    let events = Arc::new(Mutex::new(0));
    let progress = || {
        let events = Arc::clone(&events);
        Progress::new(move |_| *events.lock() += 1)
    };
    let spec = || {
        let mut spec = node.spec(json!({"module": guests::program(), "args": ["exit", "4"]}));
        spec.progress = progress();
        spec
    };
    for task in join_all((0..8).map(|_| node.run(&driver, spec()))).await {
        assert_eq!(task.status.code, Some(4));
    }
    let before = compiled(&node);
    assert_eq!((before.len(), *events.lock()), (1, 1));
    let restarted = node.driver().await;
    assert_eq!(node.run(&restarted, spec()).await.status.code, Some(4));
    assert_eq!((compiled(&node), *events.lock()), (before, 1));
    node.close().await;
}

#[tokio::test]
async fn a_damaged_module_in_the_cache_is_compiled_again() {
    let node = Node::new();
    let mut driver = node.driver().await;
    let spec = || node.spec(json!({"module": guests::program(), "args": ["exit", "4"]}));
    assert_eq!(node.run(&driver, spec()).await.status.code, Some(4));
    let [(file, _)] = &compiled(&node)[..] else { panic!("one is compiled") };
    let intact = std::fs::read(file).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    let truncated = intact[..intact.len() / 2].to_vec();
    for (damaged, restarts) in [(flipped, false), (truncated, true), (b"\x7fELF of another program".to_vec(), true)] {
        std::fs::write(file, damaged).unwrap();
        if restarts {
            driver = node.driver().await;
        }
        assert_eq!(node.run(&driver, spec()).await.status.code, Some(4));
        assert_eq!(std::fs::read(file).unwrap(), intact);
    }
    // With a matching entry, only the engine notices that this is not code.
    let invalid = b"not even code".to_vec();
    let entry = json!({"initial_memory": 0, "bytes": invalid.len(), "sha256": sha256(&invalid)});
    std::fs::write(file, invalid).unwrap();
    std::fs::write(file.with_extension("json"), entry.to_string()).unwrap();
    assert_eq!(node.run(&driver, spec()).await.status.code, Some(4));
    assert_eq!(std::fs::read(file).unwrap(), intact);
    node.close().await;
}

fn sha256(bytes: &[u8]) -> String {
    orch_host::checksum::sha256(&mut &bytes[..]).unwrap()
}

#[tokio::test]
async fn compiled_modules_of_tasks_have_to_be_allowed_by_the_node() {
    let node = Node::new();
    let driver = node.driver().await;
    let code = orch_driver_wasm::precompile(&mut std::fs::File::open(guests::program()).unwrap(), false).unwrap();
    let spec = || {
        let spec = node.spec(json!({"module": "app.cwasm", "args": ["exit", "4"]}));
        std::fs::write(spec.dirs.local.join("app.cwasm"), &code).unwrap();
        spec
    };
    let message = driver.start(spec()).await.unwrap_err().to_string();
    assert!(message.contains("allow_precompiled"), "{message}");
    let driver = node.driver_with(Config { allow_precompiled: true, ..Config::default() }).await;
    assert_eq!(node.run(&driver, spec()).await.status.code, Some(4));
    node.close().await;
}

#[tokio::test]
async fn the_cache_has_the_directory_and_size_of_the_configuration() {
    let node = Node::new();
    let module = guests::text("empty", r#"(module (memory (export "memory") 1) (func (export "_start")))"#);
    for (max_mib, expected) in [(3, 2), (1, 1)] {
        let dir = node.root.path().join(format!("cache-{max_mib}"));
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("old.json"), "").unwrap();
        std::fs::File::create(dir.join("old.cwasm")).unwrap().set_len(2 << 20).unwrap();
        let config = json!({"cache_dir": dir, "cache_max_mib": max_mib, "module_dirs": [guests::dir()]});
        let driver = node.driver_with(Config::read(&serde_json::from_value(config).unwrap()).unwrap()).await;
        assert_eq!(node.run(&driver, node.spec(json!({"module": module}))).await.status.code, Some(0));
        assert_eq!(compiled_in(&dir).len(), expected, "{max_mib} MiB");
    }
    node.close().await;
}
