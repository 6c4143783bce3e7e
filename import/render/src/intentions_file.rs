//! Consul's `service-intentions` entry, as written for `consul config write` or printed by `consul config read`.
//!
//! Unknown and unsupported keys are errors, because ignoring one could allow more than the file does.

use anyhow::ensure;
use orch_api::mesh::{DestinationIntentions, Intention, IntentionAction, MeshName};
use orch_hcl::{Block, BodyReader, Source};

use crate::hcl1::decode_hcl;

const KIND: &str = "service-intentions";

/// `namespace` applies if the entry names none.
pub fn decode(source: Source, namespace: &str) -> anyhow::Result<DestinationIntentions> {
    decode_hcl(source, |body| {
        ensure!(text(body, "Kind") == KIND, "{} must have `Kind = \"{KIND}\"`", body.source().name());
        body.allow(&["Meta", "meta", "CreateIndex", "ModifyIndex", "Hash"]);
        refuse(body, "JWT", "the mesh checks no tokens");
        let destination = name(body, namespace, MeshName::destination);
        let key = spelling(body, "Sources");
        if !body.contains(&key) {
            body.error(body.span(), "`Sources` is missing; an empty list deletes the intentions of the destination");
        }
        let intentions = body.blocks(&key).iter().filter_map(|block| intention(block, &destination)).collect();
        Ok(DestinationIntentions { destination, intentions })
    })
}

fn intention(block: &Block<'_>, destination: &MeshName) -> Option<Intention> {
    let mut body = block.reader();
    body.allow(&["Type", "type", "Precedence", "precedence"]);
    body.allow(&["LegacyID", "LegacyMeta", "LegacyCreateTime", "LegacyUpdateTime"]);
    refuse(&mut body, "Permissions", "intentions decide about connections, not about HTTP requests");
    refuse(&mut body, "Peer", "the mesh ends at its region");
    refuse(&mut body, "SamenessGroup", "the mesh ends at its region");
    let description = text(&mut body, "Description");
    let action = match text(&mut body, "Action").as_str() {
        "allow" => Ok(IntentionAction::Allow),
        "deny" => Ok(IntentionAction::Deny),
        _ => Err("a source needs the `Action` \"allow\" or \"deny\"".to_owned()),
    };
    // Consul's intentions have no ports.
    let ports = body.opt_string_list(&spelling(&body, "Ports")).unwrap_or_default();
    // `canonical` refuses 0.
    let ports = ports.iter().map(|port| port.parse().unwrap_or(0)).collect();
    // In Consul, `*` stays within the namespace. Only a denial may mean more than that.
    let parse = if action == Ok(IntentionAction::Deny) { MeshName::source } else { within_namespace };
    let source = name(&mut body, &destination.namespace, parse);
    body.finish();
    let read =
        action.map(|action| Intention { description, ports, ..Intention::new(action, source, destination.clone()) });
    read.and_then(Intention::canonical).map_err(|problem| block.error(problem)).ok()
}

fn within_namespace(text: &str, namespace: &str) -> MeshName {
    if text == MeshName::ANY { MeshName::new(namespace, text) } else { MeshName::source(text, namespace) }
}

fn name(body: &mut BodyReader<'_>, default_namespace: &str, parse: fn(&str, &str) -> MeshName) -> MeshName {
    if !["", "default"].contains(&text(body, "Partition").as_str()) {
        refuse(body, "Partition", "a cluster has only the partition \"default\"");
    }
    let name = text(body, "Name");
    match text(body, "Namespace").as_str() {
        "" => parse(&name, default_namespace),
        namespace => MeshName::new(namespace, &name),
    }
}

/// Reports `key` unless it is empty, as programs write the keys that are not set.
fn refuse(body: &mut BodyReader<'_>, key: &str, reason: &str) {
    let key = spelling(body, key);
    if body.opt_value(&key).is_some_and(|value| !["\"\"", "[]", "{}"].contains(&value.to_json().to_string().as_str())) {
        body.error(body.place_of(&key), format!("`{key}` is not supported: {reason}"));
    }
}

fn text(body: &mut BodyReader<'_>, key: &str) -> String {
    let key = spelling(body, key);
    body.opt_string(&key).unwrap_or_default()
}

/// Consul also reads keys in lower case.
fn spelling(body: &BodyReader<'_>, key: &str) -> String {
    let lower = key.to_ascii_lowercase();
    if body.contains(&lower) { lower } else { key.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> anyhow::Result<Vec<String>> {
        Ok(decode(Source::new("db.hcl", text), "shop")?.intentions.iter().map(Intention::to_string).collect())
    }

    fn entry(rest: &str) -> anyhow::Result<Vec<String>> {
        read(&format!("Kind = \"{KIND}\"\nName = \"db\"\n{rest}"))
    }

    #[test]
    fn lists_blocks_and_exported_json_mean_the_same() {
        let list = entry(r#"Sources = [{ Name = "web", Action = "allow" }, { Name = "*", Action = "deny" },] # all"#);
        let blocks =
            entry("sources { name = \"web\" action = \"allow\" }\r\nsources { name = \"*\" action = \"deny\" }");
        let exported = r#"{"Kind": "service-intentions", "Name": "db", "Partition": "default", "Meta": {"a": "b"},
            "Sources": [{"Name": "web", "Action": "allow", "Precedence": 9, "Type": "consul", "LegacyMeta": {}},
                        {"Name": "*", "Action": "deny", "Peer": "", "Permissions": []}],
            "JWT": null, "CreateIndex": 7, "ModifyIndex": 8}"#;
        for read in [list, blocks, read(&format!("\u{feff}{exported}"))] {
            assert_eq!(read.unwrap(), ["shop/web => shop/db (allow)", "* => shop/db (deny)"]);
        }
        assert!(entry("Sources = []").unwrap().is_empty());
    }

    #[test]
    fn a_source_is_in_the_namespace_of_the_entry_unless_it_names_one() {
        let sources = r#"[{ Name = "web", Action = "allow" }, { Name = "*", Namespace = "lab", Action = "deny" }]"#;
        let read = entry(&format!("Namespace = \"bank\"\nSources = {sources}")).unwrap();
        assert_eq!(read, ["bank/web => bank/db (allow)", "lab/* => bank/db (deny)"]);
        assert_eq!(entry(r#"Sources = [{ Name = "*", Action = "allow" }]"#).unwrap(), ["shop/* => shop/db (allow)"]);
    }

    #[test]
    fn a_source_may_have_ports() {
        let source =
            |ports: &str| entry(&format!(r#"Sources = [{{ Name = "web", Action = "allow", Ports = [{ports}] }}]"#));
        assert!(source("5432").unwrap()[0].contains("5432"));
        assert!(source("70000").is_err());
    }

    #[test]
    fn a_key_that_could_restrict_a_source_is_refused_with_its_line() {
        let permissions = r#"Permissions = [{ Action = "deny" HTTP { PathPrefix = "/admin" } }]"#;
        for key in [permissions, "permissions { action = \"deny\" }", "Peer = \"b\"", "Partition = \"b\"", "Port = 1"] {
            let error = entry(&format!("Sources = [{{ Name = \"web\", Action = \"allow\"\n{key} }}]")).unwrap_err();
            assert!(error.to_string().contains("db.hcl:4"), "{error}");
        }
    }

    #[test]
    fn incomplete_and_other_entries_are_refused() {
        for (read, expected) in [
            (entry(""), "`Sources` is missing"),
            (entry("Sources = [{ Name = \"web\" }]"), "needs the `Action`"),
            (entry("Sources = [{ Action = \"allow\" }]"), "the source of an intention"),
            (entry("Sources = []\nJWT { Providers = [{ Name = \"a\" }] }"), "checks no tokens"),
            (read("Kind = \"service-defaults\""), KIND),
        ] {
            let error = read.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
