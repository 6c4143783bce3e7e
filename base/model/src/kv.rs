//! Keys as Consul has them: one value under a name with slashes. Without Consul, each is stored as a variable.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::variable::Items;

/// The item that holds the value.
pub const VALUE: &str = "value";

/// An item that opens the variable to all tasks of its namespace. Secrets that merely lie below `kv/` lack it.
const MARK: &str = "orch-kv";

/// An item that says that the value is binary data in Base64.
const BASE64: &str = "orch-base64";

const ROOT: &str = "kv/";

/// Values by their whole keys.
pub type KeyValues = BTreeMap<String, Vec<u8>>;

/// One key, or all keys in a folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyQuery {
    /// A folder ends with a slash, unless it is the root.
    pub name: String,
    pub is_folder: bool,
    /// Consul's datacenter; empty for the datacenter of its agent.
    pub datacenter: String,
}

impl KeyQuery {
    /// Parses `key` or `key@datacenter`.
    pub fn key(text: &str) -> Self {
        let (name, datacenter) = text.split_once('@').unwrap_or((text, ""));
        Self { name: name.trim_start_matches('/').to_owned(), is_folder: false, datacenter: datacenter.to_owned() }
    }

    /// Parses the same form, for the keys below it.
    pub fn folder(text: &str) -> Self {
        let mut query = Self { is_folder: true, ..Self::key(text) };
        if !query.name.is_empty() && !query.name.ends_with('/') {
            query.name.push('/');
        }
        query
    }

    pub fn includes(&self, key: &str) -> bool {
        if self.is_folder { key.starts_with(&self.name) } else { key == self.name }
    }
}

/// The path of a key's variable. Bytes that a path may not have become `~2E` and the like.
pub fn path_of(key: &str) -> String {
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'-' | b'_' | b'/' => char::from(byte).to_string(),
        _ => format!("~{byte:02X}"),
    };
    key.trim_start_matches('/').bytes().map(escape).fold(ROOT.to_owned(), |path, part| path + &part)
}

/// The key whose variable has this path, if there is one.
pub fn key_of(path: &str) -> Option<String> {
    let mut parts = path.strip_prefix(ROOT)?.split('~');
    let mut key = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        key.push(u8::from_str_radix(digits, 16).ok()?);
        key.extend(plain.bytes());
    }
    // Otherwise `~61` would be a second path of `a`, which a policy for the key `a` does not cover.
    String::from_utf8(key).ok().filter(|key| path_of(key) == path)
}

/// The items of a key's variable.
pub fn items_of(value: String) -> Items {
    [(VALUE.to_owned(), value), (MARK.to_owned(), "true".to_owned())].into()
}

/// The value of a key that a task reads or writes while it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredValue {
    pub text: String,
    /// Whether `text` stands for bytes that are not UTF-8.
    pub is_base64: bool,
}

impl StoredValue {
    pub fn of(mut items: Items) -> Option<Self> {
        Some(Self { text: items.remove(VALUE)?, is_base64: items.contains_key(BASE64) })
    }

    pub fn into_items(self) -> Items {
        let mut items = items_of(self.text);
        if self.is_base64 {
            items.insert(BASE64.to_owned(), "true".to_owned());
        }
        items
    }
}

/// What a running task does to the keys of its namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyOperation {
    Get {
        key: String,
    },
    Set {
        key: String,
        value: StoredValue,
    },
    Delete {
        key: String,
    },
    /// Adds to a decimal number. A missing key counts as 0.
    Increment {
        key: String,
        delta: u64,
    },
    /// `folder` ends with a slash, unless it is the root.
    List {
        folder: String,
    },
}

/// The result of a [`KeyOperation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyAnswer {
    Done,
    Value(Option<StoredValue>),
    Number(u64),
    Keys(Vec<String>),
    /// The task lacks the right. The text says how to give it.
    Denied(String),
    /// The operation is invalid, or exceeds a limit.
    Refused(String),
}

/// Whether a variable was written as a key.
pub fn is_key(items: &Items) -> bool {
    items.contains_key(MARK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_exactly_one_path() {
        assert_eq!(path_of("/app/größe ~1.yml"), "kv/app/gr~C3~B6~C3~9Fe~20~7E1~2Eyml");
        assert_eq!(key_of(&path_of("app/größe ~1.yml")).unwrap(), "app/größe ~1.yml");
        for path in ["app", "kv/~61", "kv/~2e", "kv/a~", "kv/~FF", "kv//a"] {
            assert_eq!(key_of(path), None, "{path}");
        }
    }
}
