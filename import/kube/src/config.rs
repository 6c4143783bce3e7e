//! ConfigMaps and Secrets.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::field::Field;
use crate::object::{Kind, Object, ObjectId};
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
