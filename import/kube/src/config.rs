//! ConfigMaps and Secrets.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_documents::tree::{Content, Node};

use crate::field::Field;
use crate::object::{Kind, Object, ObjectId, node_at, text_at};
use crate::report::Report;

/// The value of a key.
#[derive(Clone)]
pub(crate) struct Datum {
    /// In base64 if it is binary, because jobs and variables hold only text.
    pub(crate) text: String,
    pub(crate) is_binary: bool,
}

pub(crate) type Data<'a> = BTreeMap<&'a str, Datum>;
pub(crate) type Configs<'a> = BTreeMap<ObjectId, Data<'a>>;

/// Who writes the values of Secrets to the variables of jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecretValues {
    /// `apply` does, from the objects.
    Given,
    /// A user does.
    External,
}

impl SecretValues {
    /// The name of a key in the variable of a job. `apply` knows its own items by their `/`, and leaves the others.
    pub(crate) fn item(self, secret: &str, key: &str) -> String {
        match self {
            Self::Given => format!("{secret}/{key}"),
            Self::External => format!("{secret}.{key}"),
        }
    }
}

/// Refuses the values of Secrets, and adds the keys that workloads need by name.
pub(crate) fn declare_external<'a>(objects: &[&'a Object], configs: &mut Configs<'a>, report: &Report) {
    for object in objects {
        if object.id.kind.is_workload() {
            declare_named_keys(&object.node, configs);
        } else if object.id.kind == Kind::Secret && configs[&object.id].values().any(|datum| !datum.text.is_empty()) {
            let root = Field::of(object, report);
            root.skip();
            root.fail("a repository must not have the values of a Secret: leave them empty, and write them with `orch var put`");
        }
    }
}

/// Looks for `secretKeyRef`, and for volumes of a Secret with `items`. An optional one stays missing unless it is declared.
fn declare_named_keys<'a>(node: &'a Node, configs: &mut Configs<'a>) {
    let entries = match &node.content {
        Content::Map(entries) => entries,
        Content::List(nodes) => return nodes.iter().for_each(|node| declare_named_keys(node, configs)),
        Content::Plain(_) | Content::Text(_) => return,
    };
    for (name, reference) in entries {
        let secret = text_at(reference, &["secretName"]).or_else(|| text_at(reference, &["name"]));
        let is_optional =
            node_at(reference, &["optional"]).is_some_and(|flag| flag.content == Content::Plain("true".to_owned()));
        let Some(secret) = secret.filter(|_| ["secretKeyRef", "secret"].contains(&name.as_str()) && !is_optional)
        else {
            declare_named_keys(reference, configs);
            continue;
        };
        let items = match node_at(reference, &["items"]).map(|items| &items.content) {
            Some(Content::List(items)) => items.as_slice(),
            _ => std::slice::from_ref(reference),
        };
        for key in items.iter().filter_map(|item| text_at(item, &["key"])) {
            let datum = Datum { text: String::new(), is_binary: false };
            configs.entry(ObjectId::new(Kind::Secret, secret)).or_default().insert(key, datum);
        }
    }
}

pub(crate) fn read<'a>(object: &'a Object, report: &'a Report) -> Data<'a> {
    let root = Field::of(object, report);
    root.skip_metadata();
    let is_secret = object.id.kind == Kind::Secret;
    let (encoded, plain) = if is_secret { ("data", "stringData") } else { ("binaryData", "data") };
    let mut data = Data::new();
    // `stringData` wins over `data`.
    for (name, is_encoded) in [(encoded, true), (plain, false)] {
        for (key, value) in root.get(name).entries() {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
            let text = value.text();
            if !key.bytes().all(is_allowed) || ["", "."].contains(&key) || key.starts_with("..") || key.len() > 253 {
                value.fail("a key takes letters, digits, `-`, `_` and `.`");
            } else if !is_encoded {
                data.insert(key, Datum { text: text.to_owned(), is_binary: false });
            } else if let Some(datum) = decode(text) {
                data.insert(key, datum);
            } else {
                value.fail(format!("it takes base64; text belongs in `{plain}`"));
            }
        }
    }
    data
}

fn decode(text: &str) -> Option<Datum> {
    let encoded = text.replace(['\n', '\r'], "");
    Some(match String::from_utf8(STANDARD.decode(&encoded).ok()?) {
        Ok(text) => Datum { text, is_binary: false },
        Err(_) => Datum { text: encoded, is_binary: true },
    })
}
