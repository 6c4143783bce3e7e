//! The keys and values of Traefik's tags, which routers and middlewares are read from.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Settings by key, in lower case and without `traefik.`.
#[derive(Debug, Default)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, String>);

impl Settings {
    pub(crate) fn of_tags(tags: &[String]) -> Self {
        let setting = |tag: &String| {
            let (key, value) = tag.split_once('=')?;
            Some((key.trim().to_ascii_lowercase().strip_prefix("traefik.")?.to_owned(), value.trim().to_owned()))
        };
        Self(tags.iter().filter_map(setting).collect())
    }

    /// The settings of a middleware that the operator defines.
    pub(crate) fn of_middleware(name: &str, settings: &[String]) -> Self {
        let pair = |setting: &String| {
            let (key, value) = setting.split_once('=').unwrap_or((setting, "true"));
            let key = key.trim().to_ascii_lowercase();
            (format!("http.middlewares.{}.{key}", name.to_ascii_lowercase()), value.trim().to_owned())
        };
        Self(settings.iter().map(pair).collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The settings whose keys begin with `prefix`, without it.
    pub(crate) fn below<'s>(&'s self, prefix: &str) -> BTreeMap<&'s str, &'s str> {
        self.with_prefix(prefix).collect()
    }

    pub(crate) fn with_prefix<'s>(&'s self, prefix: &str) -> impl Iterator<Item = (&'s str, &'s str)> {
        let from_prefix = self.0.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix.map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
    }

    /// The names that follow `prefix`.
    pub(crate) fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.with_prefix(prefix).filter_map(|(key, _)| key.split('.').next()).map(str::to_owned).collect()
    }
}

/// The values of a list.
pub(crate) fn list(value: &str) -> impl Iterator<Item = String> {
    value.split(',').map(|part| part.trim().to_owned()).filter(|part| !part.is_empty())
}

/// A boolean, in the forms that Traefik reads.
pub(crate) fn boolean(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The name in a reference such as `web@consulcatalog`, unless another provider defines it.
pub(crate) fn own_name(reference: &str) -> Option<&str> {
    let (name, provider) = reference.split_once('@').unwrap_or((reference, "nomad"));
    ["nomad", "consulcatalog"].contains(&provider).then_some(name)
}
