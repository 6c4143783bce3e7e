//! The options of drivers and plugins, found in the errors of their parsers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use orch_driver::{ConfigReader, Driver as _, Error};
use orch_driver_docker::{DockerDriver, NodeIdentity};
use orch_driver_exec::JavaConfig;
use orch_supervisor::{HostPrograms, TaskPlanner as _};
use serde_json::{Value, json};

type Options = BTreeMap<String, Value>;
pub(crate) type Parser = fn(&Options) -> Result<(), Error>;

/// The parsers of a task's `config`, by driver.
pub(crate) const TASKS: [(&str, Parser); 9] = [
    // Its parser checks the signature. It has no nested blocks.
    ("agent_upgrade", |options| ConfigReader::new(options, orch_driver_upgrade::OPTIONS).finish(())),
    ("docker", |options| {
        let config = orch_driver_docker::Config { endpoint: "unix:///nowhere".into(), ..Default::default() };
        DockerDriver::new(config, NodeIdentity { node_id: String::new(), node_name: String::new(), dirs: None })
            .validate(options)
    }),
    ("exec", |options| orch_driver_exec::Config::default().validate(options)),
    ("mock_driver", |options| orch_driver_mock::MockDriver::new().validate(options)),
    ("java", |options| JavaConfig::default().validate(options)),
    ("podman", |options| {
        DockerDriver::new(orch_driver_docker::podman_config(&Options::new())?, NodeIdentity::default())
            .validate(options)
    }),
    ("qemu", |options| orch_driver_qemu::Config::default().validate(options)),
    ("raw_exec", |options| orch_driver_raw_exec::Config::default().validate(options)),
    // Its parser needs a supervisor. It has no nested blocks.
    ("wasm", |options| ConfigReader::new(options, orch_driver_wasm::OPTIONS).finish(())),
];

/// The parsers of a plugin's `config`. The only option of `mock_driver` is read by the agent.
pub(crate) const PLUGINS: [(&str, Parser); 9] = [
    ("plugin.agent_upgrade", |options| orch_driver_upgrade::Config::read(options).map(drop)),
    ("plugin.docker", |options| orch_driver_docker::Config::read(options).map(drop)),
    ("plugin.exec", |options| orch_driver_exec::Config::read(options, &BTreeMap::new()).map(drop)),
    ("plugin.nvidia-gpu", |options| orch_devices::NvidiaConfig::read(options).map(drop)),
    ("plugin.java", |options| {
        JavaConfig::read(options, &Options::new(), &BTreeMap::new(), HostPrograms::default()).map(drop)
    }),
    ("plugin.podman", |options| orch_driver_docker::podman_config(options).map(drop)),
    ("plugin.qemu", |options| orch_driver_qemu::Config::read(options, HostPrograms::default()).map(drop)),
    ("plugin.raw_exec", |options| orch_driver_raw_exec::Config::read(options).map(drop)),
    ("plugin.wasm", |options| orch_driver_wasm::Config::read(options).map(drop)),
];

/// The paths of all options. Of two blocks with the same keys, the second counts as one option.
pub(crate) fn keys(parsers: &[(&str, Parser)]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (prefix, parse) in parsers {
        let mut pending = vec![Vec::new()];
        let mut seen = BTreeSet::new();
        while let Some(path) = pending.pop() {
            match keys_of_block(*parse, &path).filter(|keys| seen.insert(keys.clone())) {
                Some(keys) => pending.extend(keys.into_iter().rev().map(|key| [path.clone(), vec![key]].concat())),
                None => drop(found.insert(format!("{prefix}.{}", path.join(".")))),
            }
        }
    }
    found
}

/// `None` if the option at `path` is not a block with fixed keys.
fn keys_of_block(parse: Parser, path: &[String]) -> Option<Vec<String>> {
    // The error for a key without a similar one lists all valid keys.
    let unknown = "?".repeat(80);
    let options = path.iter().rev().fold(json!({&unknown: null}), |inner, key| match key.strip_suffix("_options") {
        // Options of a mount are only read for their type.
        Some(kind) if path.len() > 1 => json!({key: inner, "type": kind}),
        _ => json!({key: inner}),
    });
    let message = parse(&serde_json::from_value(options).unwrap()).err()?.to_string();
    let (_, keys) = message.split_once(&format!("{unknown} is not a known key: there are "))?;
    Some(keys.split(';').next()?.split(", ").map(str::to_owned).collect())
}

/// Whether the option is refused with the value `true`; `None` if it is not one of these parsers.
pub(crate) fn is_refused(parsers: &[(&str, Parser)], key: &str) -> Option<bool> {
    let (prefix, name) = key.rsplit_once('.')?;
    let (_, parse) = parsers.iter().find(|(known, _)| *known == prefix)?;
    let message = parse(&[(name.to_owned(), json!(true))].into()).err().map(|error| error.to_string());
    Some(message.is_some_and(|message| {
        ["is not supported", "is only for"].iter().any(|why| message.contains(&format!("{name} {why}")))
    }))
}

#[test]
fn no_driver_is_missing() {
    let entries = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../drivers")).unwrap().map(Result::unwrap);
    for name in entries.filter(|entry| entry.path().join("src/driver.rs").exists()).map(|entry| entry.file_name()) {
        let name = name.to_str().unwrap();
        // The options of a plugin are its own.
        assert!(
            name == "external" || TASKS.iter().any(|(driver, _)| driver.contains(name)),
            "add {name} to TASKS and PLUGINS"
        );
    }
}
