//! The keys of an agent's configuration, and `configuration.txt`.

use std::collections::{BTreeMap, BTreeSet};

use orch_config::keys::{self, BlockLabel, Key, Kind, SectionContents, Support};
use orch_config::{Agent, Error, Host, Sources, load};

use crate::drivers::{self, PLUGINS};
use crate::list::{List, Status};

/// A valid configuration, with every block that other keys depend on.
const AGENT: &str = include_str!("agent.hcl");

/// The keys of the table by their path. A block that is ignored or refused as a whole has no [`Key`].
fn table() -> BTreeMap<String, Option<&'static Key>> {
    let mut found = BTreeMap::new();
    for section in keys::sections() {
        match section.contents {
            SectionContents::Keys(keys) => {
                let path = |key: &Key| format!("{}.{}", section.path, key.name).trim_start_matches('.').to_owned();
                found.extend(keys.iter().map(|key| (path(key), Some(key))));
            }
            SectionContents::Ignored(..) | SectionContents::Refused(_) => {
                found.insert(section.path.to_owned(), None);
            }
            SectionContents::Plugin => {}
        }
    }
    found
}

/// Loads [`AGENT`], and after it a file that sets the key at `path`, or has an empty block there.
fn load_with(path: &str, value: Option<&str>) -> Result<Agent, Error> {
    let (mut block, mut text) = match (value, path.rsplit_once('.')) {
        (None, _) => (path, String::new()),
        (Some(value), None) => ("", format!("{path} = {value}")),
        (Some(value), Some((block, name))) => (block, format!("{name} = {value}")),
    };
    while !block.is_empty() {
        let label = match keys::sections().find(|section| section.path == block).unwrap().label {
            BlockLabel::Name if block == "keyring" => "\"transit\"",
            BlockLabel::Name if block == "client.device" => "\"a/b/c\"",
            BlockLabel::Name => "\"x\"",
            BlockLabel::None | BlockLabel::OptionalName => "",
        };
        let (parent, name) = block.rsplit_once('.').unwrap_or(("", block));
        (block, text) = (parent, format!("{name} {label} {{\n{text}\n}}"));
    }
    let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
    let first = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
    std::fs::write(&first, AGENT).unwrap();
    std::fs::write(&file, text).unwrap();
    let host = Host {
        hostname: "box".into(),
        address: Some([10, 0, 0, 7].into()),
        interfaces: Vec::new(),
        cores: 4,
        version: "1.2.3".into(),
        env: BTreeMap::new(),
        scratch_dir: "/scratch".into(),
    };
    load(&Sources { files: vec![first.path().into(), file.path().into()], ..Sources::default() }, &host)
}

/// Values of a type. The first is not false, zero or empty.
const fn samples(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Bool => &["true", "false"],
        Kind::Int | Kind::Float => &["77", "177"],
        Kind::Text => &["\"10.0.0.9\"", "\"\""],
        Kind::Duration => &["\"7s\""],
        Kind::Bytes => &["\"7MB\""],
        Kind::List => &["[\"10.0.0.9\"]"],
        Kind::Map => &["{ \"env.denylist\" = \"b\" }"],
    }
}

#[test]
fn every_key_of_the_configuration_is_listed() {
    let mut keys: BTreeSet<String> = table().into_keys().chain(drivers::keys(&PLUGINS)).collect();
    keys.insert("plugin.mock_driver.enabled".to_owned());
    // The entries of this map are keys themselves, which only its description lists.
    assert!(keys.remove("client.options"));
    let Support::Supported(about) = keys::find("client.options").unwrap().support else { unreachable!() };
    let options = about.split("<br>`").skip(1).filter_map(|line| line.split('`').next());
    keys.extend(options.map(|option| format!("client.options.{option}")));
    List::read("configuration.txt").assert_has_exactly(&keys);
}

#[test]
fn keys_of_the_configuration_are_warned_of_or_refused_as_listed() {
    let list = List::read("configuration.txt");
    for (path, key) in table() {
        let name = path.rsplit('.').next().unwrap();
        let has = |messages: &[String], words: &str| {
            messages.iter().any(|message| message.contains(name) && message.contains(words))
        };
        let found = match load_with(&path, key.map(|key| samples(key.kind)[0])) {
            Err(error) if has(&error.problems, "is refused") => Some(Status::Refused),
            Ok(agent) if has(&agent.warnings, "has no effect") => Some(Status::Warned),
            Ok(_) if key.is_some_and(|key| key.support == Support::Redundant) => Some(Status::Redundant),
            Ok(_) | Err(_) => None,
        };
        let listed =
            list.status(&path).filter(|status| matches!(status, Status::Warned | Status::Refused | Status::Redundant));
        let is_supported = key.is_some_and(|key| matches!(key.support, Support::Supported(_)));
        assert!(if is_supported { listed.is_none() } else { listed.is_some() && listed == found }, "{path}: {found:?}");
    }
    for status in [Status::Warned, Status::Refused, Status::Redundant] {
        for (key, _) in list.section(status).filter(|(key, _)| key.starts_with("plugin.") || key.contains(".options."))
        {
            assert!(status == Status::Refused && drivers::is_refused(&PLUGINS, key) == Some(true), "{key}");
        }
    }
}

/// The tests in the list often begin at the structs that the files are read into. This one covers the way there.
#[test]
fn every_supported_key_changes_the_loaded_configuration_or_is_checked() {
    let settings = |agent: Agent| {
        let shown = serde_json::Value::Null;
        let files = Vec::new();
        let warnings = Vec::new();
        format!("{:?}", Agent { shown, files, warnings, ..agent })
    };
    let usual = load_with("", None).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(usual.warnings, [""; 0]);
    let usual = settings(usual);
    assert_eq!(settings(load_with("", None).unwrap()), usual);
    let mut unread = Vec::new();
    for (path, key) in table() {
        let Some(Key { kind, support: Support::Supported(_), .. }) = key else { continue };
        let is_read = |value: &&str| match load_with(&path, Some(value)) {
            Ok(agent) => !agent.warnings.is_empty() || settings(agent) != usual,
            Err(_) => true,
        };
        unread.extend((!samples(*kind).iter().any(is_read)).then_some(path));
    }
    assert_eq!(unread, [""; 0], "nothing reads these keys, or agent.hcl lacks a key that they depend on");
}
