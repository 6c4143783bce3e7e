//! `docs/configuration.md`, written from the table of keys. `UPDATE_GOLDEN=1` writes the file instead of comparing it.

use std::fmt::Write as _;
use std::{env, fs};

use crate::keys::{self, BlockLabel, Key, Kind, Section, SectionContents, Support};
use crate::tests::ConfigFiles;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");

const INTRODUCTION: &str = r#"# Agent configuration

`orch agent -config=PATH` reads a file in HCL or JSON, or all `*.hcl` and `*.json` files of a directory. This configures one of three
servers, and a client, which also needs a [join token](security.md#joining) at its first start:

```hcl
data_dir  = "/var/lib/orch"
bind_addr = "10.0.0.1"

server {
  enabled          = true
  bootstrap_expect = 3
  # The same on all servers. Make your own with: openssl rand -base64 32
  encrypt = "UmVwbGFjZSB0aGlzIHdpdGggeW91ciBvd24ga2V5Li4="
  server_join {
    retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
  }
}
```

```hcl
data_dir  = "/var/lib/orch"
bind_addr = "{{ GetInterfaceIP \"eth0\" }}"

client {
  enabled = true
  servers = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}
```

- `-config` can be repeated. Files of a directory are read in alphabetical order. Later files override earlier ones, and flags
  (`orch agent -help`) override files. Lists and maps are merged instead.
- `plugin "NAME" { config { … } }` configures a task driver, whose options are listed in [drivers](drivers.md), or [NVIDIA GPUs](devices.md).
- Addresses, `network_interface` and the keys of `host_network` can be templates of go-sockaddr, such as `{{ GetPrivateIP }}` or
  `{{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}`.
- Durations are written as `"1h30m"`, sizes as `"10MB"` or `"10MiB"`.
- An unknown key is an error. The agent reports all errors with their lines, and does not start.
- On SIGHUP the agent reads the files again: `log_level`, `leave_on_interrupt`, `leave_on_terminate`, the certificates and settings of the `tls` block, and the
  `vault` blocks of clients change at once, other keys after a restart.

With a `drain_on_shutdown` block, a client that leaves the cluster (`leave_on_interrupt`, `leave_on_terminate`) first moves its allocations to
other nodes. Its node stays ineligible when the agent is started again: `orch node eligibility -enable NODE`.

A heading such as `server.server_join` stands for a nested block: `server { server_join { … } }`.

This page is generated: `UPDATE_GOLDEN=1 cargo test -p orch-config reference`.
"#;

const WITHOUT_EFFECT: &str = "
## Keys without effect

orch also reads files with these keys of Nomad. *Refused* ones keep the agent from starting, unless their value is `false`, `0` or empty, or their block has `enabled = false`.
*Ignored* ones cause a warning.

| keys and blocks | treatment |
|---|---|
";

fn document() -> String {
    let mut text = INTRODUCTION.to_owned();
    for section in keys::sections() {
        let SectionContents::Keys(keys) = section.contents else { continue };
        let rows: String = keys.iter().filter_map(supported_row).collect();
        if !rows.is_empty() {
            let _ = write!(text, "\n## {}\n\n| key | type | description |\n|---|---|---|\n{rows}", heading(section));
        }
    }
    text.push_str(WITHOUT_EFFECT);
    for (treatment, names) in without_effect() {
        let _ = writeln!(text, "| `{}` | {treatment} |", names.join("`, `"));
    }
    text
}

fn heading(section: &Section) -> String {
    match (section.path, section.label) {
        ("", _) => "Top level".to_owned(),
        (path, BlockLabel::Name) => format!("`{path} \"NAME\"`"),
        (path, BlockLabel::None | BlockLabel::OptionalName) => format!("`{path}`"),
    }
}

fn supported_row(key: &Key) -> Option<String> {
    let Support::Supported(about) = key.support else { return None };
    let kind = match key.kind {
        Kind::Bool => "bool",
        Kind::Int | Kind::Float => "number",
        Kind::Text => "string",
        Kind::Duration => "duration",
        Kind::Bytes => "size",
        Kind::List => "list",
        Kind::Map => "map",
    };
    Some(format!("| `{}` | {kind} | {about} |\n", key.name))
}

/// Keys and blocks without effect, grouped by their treatment. Refused ones come first.
fn without_effect() -> Vec<(String, Vec<String>)> {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    let mut add = |name: String, treatment: String| match groups.iter_mut().find(|(known, _)| *known == treatment) {
        Some((_, names)) => names.push(name),
        None => groups.push((treatment, vec![name])),
    };
    for section in keys::sections() {
        let keys = match section.contents {
            SectionContents::Keys(keys) => keys,
            SectionContents::Ignored(why, _) => {
                add(section.path.to_owned(), format!("ignored: {why}"));
                &[]
            }
            SectionContents::Refused(why) => {
                add(section.path.to_owned(), format!("refused: {why}"));
                &[]
            }
            SectionContents::Plugin => &[],
        };
        for key in keys {
            let path = format!("{}.{}", section.path, key.name).trim_start_matches('.').to_owned();
            match key.support {
                Support::Supported(_) => {}
                Support::Redundant => add(path, "accepted: nothing in orch depends on it".to_owned()),
                Support::Ignored(why) => add(path, format!("ignored: {why}")),
                Support::Refused(why) => add(path, format!("refused: {why}")),
            }
        }
    }
    groups.sort_by_key(|(treatment, _)| !treatment.starts_with("refused"));
    groups
}

#[test]
fn the_documentation_lists_every_key() {
    let written = document();
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(PATH, &written).unwrap();
    }
    let stored = fs::read_to_string(PATH).unwrap();
    assert!(stored == written, "docs/configuration.md is out of date: run this test with UPDATE_GOLDEN=1");
}

#[test]
fn the_examples_in_the_documentation_are_valid() {
    let examples: Vec<_> = INTRODUCTION.split("```hcl\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert_eq!(examples.len(), 2);
    for example in examples {
        ConfigFiles::new().with("example.hcl", example).load().unwrap();
    }
}
