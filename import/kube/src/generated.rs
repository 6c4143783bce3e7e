//! Keeps the values that a chart generates anew at each rendering, such as passwords.
//!
//! Under Helm, such a chart finds its earlier Secret with `lookup`, but `helm template` knows no cluster. So the chart is
//! rendered twice, and a key of a Secret that differs between the two renderings counts as generated.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_documents::tree::{Content, Node};

use crate::object::{Kind, Object, ObjectId, node_at, text_at};

const ENCODED: &str = "data";
const PLAIN: &str = "stringData";
/// A shorter value may occur in other texts by chance.
const MIN_COPY_BYTES: usize = 8;
/// The hexadecimal digits of MD5.
const MIN_CHECKSUM_DIGITS: usize = 32;

/// A generated key of a Secret that has got its stored value back.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeptKey {
    pub secret: ObjectId,
    pub key: String,
    /// Whether the chart has other text around the generated part than the stored value has. That change is lost.
    pub hides_change: bool,
}

/// Gives the generated keys of the Secrets in `given` their stored values, with their copies and checksums in other
/// objects. `repeated` are the objects of the second rendering. All objects are of one namespace.
pub fn keep_generated(given: &mut [Object], mut repeated: Vec<Object>, stored: &[&Object]) -> Vec<KeptKey> {
    let stored_twin = |id: &ObjectId| stored.iter().copied().find(|object| object.id == *id);
    // Only objects that differ between the renderings can have a generated value.
    let differs = |one: &Object, other: &Object| one.id == other.id && one.to_json() != other.to_json();
    let mut pairs: Vec<(&mut Object, Object)> = Vec::new();
    for object in given {
        if let Some(position) = repeated.iter().position(|other| differs(object, other)) {
            pairs.push((object, repeated.swap_remove(position)));
        }
    }

    // The shortest first: a password before the URL that contains it, which may then need no keeping.
    let mut candidates = Vec::new();
    for (position, (object, _)) in pairs.iter().enumerate().filter(|(_, (object, _))| object.id.kind == Kind::Secret) {
        let keys = [ENCODED, PLAIN].into_iter().filter_map(|field| entries_at(&object.node, field)).flatten();
        candidates.extend(keys.filter_map(|(key, _)| Some((value_of(object, key)?.len(), position, key.clone()))));
    }
    candidates.sort();

    let mut kept = Vec::new();
    for (_, position, key) in candidates {
        let (object, again) = &mut pairs[position];
        let Some(earlier) = stored_twin(&object.id) else { continue };
        let [Some(first), Some(second), Some(old)] = [&**object, &*again, earlier].map(|own| value_of(own, &key))
        else {
            continue;
        };
        if first == second || old.is_empty() {
            continue;
        }
        copy_key(earlier, object, &key);
        copy_key(earlier, again, &key);
        kept.push(KeptKey { secret: object.id.clone(), key, hides_change: !fits_frame(&old, &first, &second) });
        for (object, again) in &mut pairs {
            replace_copies(object, &first, &old);
            replace_copies(again, &second, &old);
        }
    }
    if kept.is_empty() {
        return kept;
    }
    for (object, again) in pairs {
        if let Some(earlier) = stored_twin(&object.id) {
            keep_checksums(Arc::make_mut(&mut object.node), &again.node, &earlier.node);
        }
    }
    kept.sort();
    kept
}

fn entries_at<'a>(node: &'a Node, field: &str) -> Option<&'a BTreeMap<String, Node>> {
    if let Content::Map(entries) = &node_at(node, &[field])?.content { Some(entries) } else { None }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.replace(['\n', '\r'], "")).ok()
}

fn value_of(secret: &Object, key: &str) -> Option<Vec<u8>> {
    match text_at(&secret.node, &[PLAIN, key]) {
        Some(text) => Some(text.into()),
        None => decode(text_at(&secret.node, &[ENCODED, key])?),
    }
}

/// Writes the key as `from` spells it, so that an unchanged Secret has the same JSON.
fn copy_key(from: &Object, to: &mut Object, key: &str) {
    let Content::Map(fields) = &mut Arc::make_mut(&mut to.node).content else { return };
    for field in [ENCODED, PLAIN] {
        let value = node_at(&from.node, &[field, key]);
        match (fields.get_mut(field).map(|node| &mut node.content), value) {
            (Some(Content::Map(entries)), Some(value)) => drop(entries.insert(key.to_owned(), value.clone())),
            (Some(Content::Map(entries)), None) => drop(entries.remove(key)),
            (_, Some(value)) => {
                let content = Content::Map([(key.to_owned(), value.clone())].into());
                fields.insert(field.to_owned(), Node { content, ..value.clone() });
            }
            (_, None) => {}
        }
    }
}

/// Whether `old` begins and ends with the words that the two renderings have in common.
fn fits_frame(old: &[u8], first: &[u8], second: &[u8]) -> bool {
    let words = |text| <[u8]>::split(text, |byte| byte.is_ascii_whitespace() || b":@\"".contains(byte));
    let [old, first, second]: [Vec<&[u8]>; 3] = [old, first, second].map(|text| words(text).collect());
    let head = first.iter().zip(&second).take_while(|(one, other)| one == other).count();
    let tail = first.iter().rev().zip(second.iter().rev()).take_while(|(one, other)| one == other).count();
    old.starts_with(&first[..head]) && old.ends_with(&first[first.len() - tail..])
}

/// Replaces `generated` wherever the chart has copied it to, such as a URL or a file of settings.
fn replace_copies(object: &mut Object, generated: &[u8], old: &[u8]) {
    let (Ok(generated), Ok(old)) = (str::from_utf8(generated), str::from_utf8(old)) else { return };
    if generated.len() < MIN_COPY_BYTES {
        return;
    }
    let is_secret = object.id.kind == Kind::Secret;
    let Content::Map(fields) = &mut Arc::make_mut(&mut object.node).content else { return };
    for (field, node) in fields.iter_mut().filter(|(field, _)| *field != "metadata") {
        if !is_secret || field != ENCODED {
            edit_texts(node, &|text| Some(text.replace(generated, old)));
            continue;
        }
        edit_texts(node, &|encoded| {
            let text = String::from_utf8(decode(encoded)?).ok()?;
            text.contains(generated).then(|| STANDARD.encode(text.replace(generated, old)))
        });
    }
}

/// `edit` returns `None` for a text that stays.
fn edit_texts(node: &mut Node, edit: &dyn Fn(&str) -> Option<String>) {
    match &mut node.content {
        Content::Text(text) => {
            if let Some(edited) = edit(text) {
                *text = edited;
            }
        }
        Content::Plain(_) => {}
        Content::List(nodes) => nodes.iter_mut().for_each(|node| edit_texts(node, edit)),
        Content::Map(entries) => entries.values_mut().for_each(|node| edit_texts(node, edit)),
    }
}

/// A checksum of a generated Secret would replace the pods at each `apply`. A real change of the Secret replaces them anyway.
///
/// Other random annotations stay random: with those, a chart asks for new pods at each upgrade.
fn keep_checksums(node: &mut Node, again: &Node, earlier: &Node) {
    let Content::Map(entries) = &mut node.content else { return };
    for (name, child) in entries {
        let (Some(again), Some(earlier)) = (node_at(again, &[name]), node_at(earlier, &[name])) else { continue };
        if name != "annotations" {
            keep_checksums(child, again, earlier);
            continue;
        }
        let Content::Map(annotations) = &mut child.content else { continue };
        for (name, annotation) in annotations {
            let Content::Text(value) = &mut annotation.content else { continue };
            let is_generated = text_at(again, &[name]).is_some_and(|second| second != value);
            if let Some(old) = text_at(earlier, &[name])
                && is_generated
                && is_checksum(name, value)
            {
                old.clone_into(value);
            }
        }
    }
}

fn is_checksum(name: &str, value: &str) -> bool {
    let is_digest = value.len() >= MIN_CHECKSUM_DIGITS && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest || name.contains("checksum") || name.contains("hash")
}
